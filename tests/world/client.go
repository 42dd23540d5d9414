package world

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/quiesce"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// Program is a client beside the nodes, as sheep-nbd is one.
type Program struct {
	*client.Client
	Host string // its name in World.Net

	w       *World
	watcher *client.Watcher
	closing atomic.Bool
	closed  chan struct{}
}

// Program starts a client on a host of its own. It is told the address of every machine that there
// is.
func (w *World) Program(host string) *Program {
	w.T.Helper()
	return w.ProgramWith(host, nil)
}

// ProgramWith is Program with a client that is told what change says.
func (w *World) ProgramWith(host string, change func(*client.Config)) *Program {
	w.T.Helper()
	p, err := w.program(host, time.Minute, change)
	if err != nil {
		w.T.Fatal(err)
	}
	return p
}

// TryProgram is Program where it may be that no node answers in time.
func (w *World) TryProgram(host string, within time.Duration) (*Program, error) {
	return w.program(host, within, nil)
}

// TryProgramAt is TryProgram for a program that reads from the replicas near a place (R26). If
// disks are named, it follows only those, as sheep-nbd does.
func (w *World) TryProgramAt(host string, within time.Duration, place *client.Place, disks ...string) (*Program, error) {
	return w.program(host, within, func(c *client.Config) { c.Place = place }, disks...)
}

func (w *World) program(host string, within time.Duration, change func(*client.Config), disks ...string) (*Program, error) {
	ctx, cancel := context.WithTimeout(w.Ctx, within)
	defer cancel()
	var nodes []string
	for _, m := range w.Machines() {
		nodes = append(nodes, m.Host+Port)
	}
	net, log, id := w.network(host), w.log(host), host
	if user := w.asUser(net); user != nil {
		net, id = user, state.ClientOf(User, host)
	}
	p := &Program{Host: host, w: w, closed: make(chan struct{})}
	var err error
	if p.watcher, err = client.Watch(ctx, client.WatchConfig{Nodes: nodes, Net: net, ID: id, Logger: log, Disks: disks}); err != nil {
		return nil, err
	}
	cfg := client.Config{Maps: p.watcher, Net: net, Propose: p.watcher.Propose, Latest: p.watcher.Latest, ID: id, Logger: log}
	if change != nil {
		change(&cfg)
	}
	if p.Client, err = client.New(cfg); err != nil {
		p.watcher.Close()
		return nil, err
	}
	w.mu.Lock()
	w.programs = append(slices.DeleteFunc(w.programs, func(p *Program) bool { return isClosed(p.closed) }), p)
	w.mu.Unlock()
	return p, nil
}

// Network is the network of a host beside the nodes, for a command that makes its own client.
func (w *World) Network(host string) wire.Network { return w.network(host) }

// Agent returns what freezes guests for the program, as in sheep-nbd. The caller runs it.
func (p *Program) Agent(hook quiesce.Hook) *quiesce.Agent {
	return &quiesce.Agent{Maps: p.watcher, Propose: p.watcher.Propose, Client: p.ID(), Hook: hook, Log: p.w.log(p.Host)}
}

// Close ends the program in good order. It may be called more than once.
func (p *Program) Close() {
	if p.closing.Swap(true) {
		<-p.closed
		return
	}
	p.Client.Close()
	p.watcher.Close()
	close(p.closed)
}

// Kill ends the program's process: nothing of it gets out any more.
func (p *Program) Kill() {
	p.w.Net.Kill(p.Host)
	p.Close()
}

// Disk opens a VDI, or NAME:SNAPSHOT, as soon as it can be had.
func (p *Program) Disk(name string) *Disk { return p.w.Open(p.Client, name) }

// Disk opens a VDI, or NAME:SNAPSHOT, by the machine's gateway.
func (m *Machine) Disk(name string) *Disk { return m.w.Open(m.Gateway(), name) }

// patience is how long after its opening a disk answers at the latest: a test that waits for longer
// is stuck.
const patience = time.Hour

// Disk is an opened VDI. Stream reads and writes it as a file.
type Disk struct {
	*vdi.Stream
	*client.Disk
	w *World
}

// Open opens a VDI, or NAME:SNAPSHOT, as soon as the client can have it.
func (w *World) Open(c *client.Client, export string) *Disk {
	w.T.Helper()
	var d *Disk
	var err error
	for end := time.Now().Add(3 * time.Minute); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		if d, err = w.TryOpen(c, export); err == nil {
			return d
		}
	}
	w.T.Fatalf("%s does not get %s: %v", c.ID(), export, err)
	return nil
}

// TryOpen is Open where it may be that the client can't have it now.
func (w *World) TryOpen(c *client.Client, export string) (*Disk, error) {
	return w.TryOpenWith(c, export, client.OpenOptions{})
}

// TryOpenWith is TryOpen with options, such as the keys of an encrypted VDI.
func (w *World) TryOpenWith(c *client.Client, export string, o client.OpenOptions) (*Disk, error) {
	name, snap := vdi.SplitName(export)
	ctx, cancel := context.WithTimeout(w.Ctx, openTimeout)
	defer cancel()
	d, err := c.Open(ctx, name, snap, o)
	if err != nil {
		return nil, err
	}
	stuck, cancel := context.WithTimeout(w.Ctx, patience)
	context.AfterFunc(w.Ctx, cancel)
	return &Disk{vdi.NewStream(stuck, d), d, w}, nil
}

const (
	openTimeout  = 10 * time.Second
	closeTimeout = 20 * time.Second
)

// Size is the disk's, in bytes.
func (d *Disk) Size() int64 { return d.Stream.Size() }

// Flush makes everything written so far durable.
func (d *Disk) Flush() error { return d.Stream.Flush() }

// Close flushes and closes the disk.
func (d *Disk) Close() error {
	ctx, cancel := context.WithTimeout(d.w.Ctx, closeTimeout)
	defer cancel()
	return d.Disk.Close(ctx)
}

// Do has one operation done, and returns its error.
func (d *Disk) Do(op *client.Op) error {
	done := make(chan error, 1)
	op.Done = func(op *client.Op, _ *wire.Batch) { done <- op.Err }
	var b wire.Batch
	d.Submit(op, &b)
	b.End()
	return <-done
}
