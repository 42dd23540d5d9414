// Package nvmetest is a disk in memory that several NVMe servers offer, for tests.
package nvmetest

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"sync"

	"github.com/sheepdog-go/sheepdog/internal/block"
	"github.com/sheepdog-go/sheepdog/internal/nvme"
)

// Disk is one subsystem. One of its portals, the holder, does the I/O.
type Disk struct {
	NQN string

	mu        sync.Mutex
	state     State
	data      []byte
	changed   chan struct{}
	volumes   map[*volume]bool
	attached  int
	shutdowns int
}

// State is what a test may change.
type State struct {
	Size     uint64
	ReadOnly bool
	Hosts    []string
	Secrets  []nvme.Secrets
	Paths    []nvme.Path
	Holder   int   // the slot that may do I/O
	Err      error // of Lookup and Discover
	Lost     error // of Volume.Err

	// Intercept, if not nil, gets each request instead of the disk. It may call Disk.Serve.
	Intercept func(r *block.Request)
}

var uuid = [16]byte{0x5e, 0xe9, 0xd0, 0x06, 6: 0x40, 8: 0x80, 15: 1}

// NewDisk returns a disk of zeros.
func NewDisk(s State) *Disk {
	return &Disk{NQN: nvme.UUIDName(uuid), state: s, data: make([]byte, s.Size), changed: make(chan struct{}), volumes: map[*volume]bool{}}
}

// Change changes the state. The caller refreshes the servers.
func (d *Disk) Change(f func(*State)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f(&d.state)
	d.data = append(d.data, make([]byte, max(0, int(d.state.Size)-len(d.data)))...)
	for v := range d.volumes {
		if v.slot != d.state.Holder {
			v.cancel()
		}
	}
	d.wakeLocked()
}

func (d *Disk) wakeLocked() {
	close(d.changed)
	d.changed = make(chan struct{})
}

// Bytes returns a copy of a range.
func (d *Disk) Bytes(off, n int) []byte {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.data[off : off+n])
}

// Open returns how many attachments and volumes are open.
func (d *Disk) Open() (attachments, volumes int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.attached, len(d.volumes)
}

// Shutdowns returns how many controllers their hosts have shut down.
func (d *Disk) Shutdowns() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.shutdowns
}

// Serve carries out a request and answers it.
func (d *Disk) Serve(r *block.Request) block.Flusher {
	d.mu.Lock()
	switch part := d.data[r.Offset:][:r.Length]; r.Op {
	case block.Read:
		copy(r.Data, part)
	case block.Write:
		copy(part, r.Data)
	case block.Trim, block.Zero:
		clear(part)
	}
	d.mu.Unlock()
	return r.From.Queue(nil)
}

// Portal returns the Backend of the server with a slot.
func (d *Disk) Portal(slot int) nvme.Backend { return portal{d, slot} }

type portal struct {
	d    *Disk
	slot int
}

func (p portal) Lookup(subsystem, host string) (nvme.Subsystem, error) {
	p.d.mu.Lock()
	defer p.d.mu.Unlock()
	s := &p.d.state
	switch {
	case s.Err != nil:
		return nvme.Subsystem{}, s.Err
	case subsystem != p.d.NQN:
		return nvme.Subsystem{}, fs.ErrNotExist
	case !slices.Contains(s.Hosts, host):
		return nvme.Subsystem{}, fs.ErrPermission
	}
	return nvme.Subsystem{UUID: uuid, Size: s.Size, ReadOnly: s.ReadOnly, Slot: p.slot, Secrets: s.Secrets}, nil
}

func (p portal) Discover(host string) ([]nvme.Path, error) {
	p.d.mu.Lock()
	defer p.d.mu.Unlock()
	if !slices.Contains(p.d.state.Hosts, host) {
		return nil, p.d.state.Err
	}
	return p.d.state.Paths, p.d.state.Err
}

func (p portal) Attach(nvme.Controller) (nvme.Attachment, error) {
	p.d.mu.Lock()
	defer p.d.mu.Unlock()
	p.d.attached++
	return p, nil
}

func (p portal) Standby() <-chan struct{} {
	p.d.mu.Lock()
	defer p.d.mu.Unlock()
	standby := make(chan struct{})
	if p.d.state.Holder != p.slot || p.d.state.Lost != nil {
		close(standby)
	}
	return standby
}

func (p portal) Reauthenticated(uint64) {}

func (p portal) Detach(shutDown bool) {
	p.d.mu.Lock()
	defer p.d.mu.Unlock()
	if p.d.attached--; shutDown {
		p.d.shutdowns++
	}
}

// Acquire waits until this portal is the holder, and the others have closed their volumes.
func (p portal) Acquire(ctx context.Context) (nvme.Volume, error) {
	for d := p.d; ctx.Err() == nil; {
		d.mu.Lock()
		free, changed := d.state.Holder == p.slot && d.state.Lost == nil, d.changed
		for v := range d.volumes {
			free = free && v.slot == p.slot
		}
		if free {
			v := &volume{portal: p}
			v.ctx, v.cancel = context.WithCancel(context.Background())
			d.volumes[v] = true
			d.mu.Unlock()
			return v, nil
		}
		d.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	return nil, ctx.Err()
}

type volume struct {
	portal
	ctx    context.Context
	cancel context.CancelFunc
}

func (v *volume) Device() block.Device  { return v }
func (v *volume) Done() <-chan struct{} { return v.ctx.Done() }
func (v *volume) Push()                 {}

func (v *volume) Err() error {
	v.d.mu.Lock()
	defer v.d.mu.Unlock()
	return errors.Join(v.ctx.Err(), v.d.state.Lost)
}

func (v *volume) Close() {
	v.d.mu.Lock()
	defer v.d.mu.Unlock()
	v.cancel()
	delete(v.d.volumes, v)
	v.d.wakeLocked()
}

func (v *volume) Submit(r *block.Request) {
	v.d.mu.Lock()
	open, intercept := v.d.volumes[v], v.d.state.Intercept
	v.d.mu.Unlock()
	switch {
	case !open:
		panic("nvmetest: a request on a closed volume")
	case intercept != nil:
		intercept(r)
	default:
		v.d.Serve(r)
	}
}
