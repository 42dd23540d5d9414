package portal

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/block"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// retryPause is between two attempts to open a session, or to send a report.
const retryPause = 100 * time.Millisecond

// session is one opening of an exported VDI. A session that has lapsed is never renewed: the next
// one has its own barrier.
//
//	opening ──▶ barrier ──▶ ready ──(end)──▶ its volumes drain ──▶ closed
type session struct {
	ctx context.Context
	end context.CancelFunc

	// Portal.mu guards these two, which do not change once ready is set.
	disk  *client.Disk // nil: it is being opened
	ready bool         // it has passed the barrier

	volumes sync.WaitGroup
}

// lost reports whether the cluster has ended the session. The client renews that of a snapshot.
func (s *session) lost(m *state.Map) bool {
	return s.disk != nil && (s.disk.Err() != nil || !s.disk.ReadOnly() && m.Session(s.disk.Session()) == nil)
}

// open begins a session.
func (e *export) open(v *state.VDI) {
	p, s := e.p, new(session)
	s.ctx, s.end = context.WithCancel(p.ctx)
	e.session, e.outdone = s, time.Time{}
	o := client.OpenOptions{Identity: v.Identity(), Keys: e.cipher}
	p.wg.Go(func() {
		err := p.hold(s, v, o)
		if err != nil && s.ctx.Err() == nil {
			p.log.Debug("cannot open an export yet", "vdi", v.Address(), "err", err)
		}
		s.end()
		p.mu.Lock()
		if e.session = nil; err != nil {
			e.retryAt = time.Now().Add(retryPause)
		}
		p.mu.Unlock()
		p.poke()
	})
}

// hold opens a session, keeps it until it is ended, and closes it when its requests are done.
func (p *Portal) hold(s *session, v *state.VDI, o client.OpenOptions) error {
	snap := ""
	if v.State == state.Frozen {
		snap = strconv.FormatUint(uint64(v.SnapID), 10)
	}
	disk, err := p.Client().Open(s.ctx, v.Name, snap, o)
	if err != nil {
		return err
	}
	defer disk.Close(p.ctx) // every change was durable, and the client ends the session by itself
	p.mu.Lock()
	s.disk = disk
	p.mu.Unlock()
	if err := barrier(s.ctx, disk); err != nil {
		return err
	}
	p.mu.Lock()
	s.ready = true
	p.mu.Unlock()
	p.poke()
	<-s.ctx.Done()
	p.mu.Lock() // reconcile gives no volume after this
	closed := p.ctx.Err() != nil
	p.mu.Unlock()
	if !closed {
		s.volumes.Wait()
	}
	return nil
}

// barrier returns nil once every primary refuses the requests of earlier sessions (NV2).
func barrier(ctx context.Context, disk *client.Disk) error {
	for !disk.ReadOnly() {
		err := disk.Barrier(ctx)
		if err == nil || disk.Err() != nil {
			return err
		}
		if err := wait.Sleep(ctx, retryPause); err != nil {
			return err
		}
	}
	return nil
}

var errNoLease = errors.New("this node has no lease")

// volume is one turn of a controller in a session.
type volume struct {
	ctx context.Context
	end context.CancelFunc
	a   *attachment
	s   *session
}

func (v *volume) Device() block.Device  { return vdi.NewBlockDevice(v.s.disk) }
func (v *volume) Done() <-chan struct{} { return v.ctx.Done() }

// Err tells the failures that another path may not have from those of the VDI (NV6).
func (v *volume) Err() error {
	if !v.a.e.p.cfg.Node.Leased() {
		return errNoLease
	}
	return errors.Join(v.ctx.Err(), v.s.disk.Err())
}

func (v *volume) Close() {
	v.end()
	p := v.a.e.p
	p.mu.Lock()
	v.a.volume = nil
	p.mu.Unlock()
	v.s.volumes.Done()
}
