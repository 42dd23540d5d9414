package simulation

import (
	"fmt"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// work is what the whole process does: nodes, clients and the simulated network. A send is one
// write to a connection, with one message or several.
type work struct{ sends, bytes, commands, allocations uint64 }

func (w work) String() string {
	return fmt.Sprintf("%d sends, %d bytes, %d commands, %d allocations", w.sends, w.bytes, w.commands, w.allocations)
}

func (w work) since(before work) work {
	return work{w.sends - before.sends, w.bytes - before.bytes, w.commands - before.commands, w.allocations - before.allocations}
}

// exceeds reports whether any count is more than so many times that of base.
func (w work) exceeds(times uint64, base work) bool {
	return w.sends > times*base.sends || w.bytes > times*base.bytes || w.commands > times*base.commands || w.allocations > times*base.allocations
}

// workMeter counts the traffic of all hosts. Its wire is a world.Options.Wire.
type workMeter struct{ sends, bytes atomic.Uint64 }

func (m *workMeter) wire(_ string, n wire.Network) wire.Network { return meteredNetwork{n, m} }

// of returns the work that is done while f runs.
func (m *workMeter) of(w *world.World, f func()) work {
	total := func() work {
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		return work{m.sends.Load(), m.bytes.Load(), w.Map().Index, stats.Mallocs}
	}
	before := total()
	f()
	return total().since(before)
}

type meteredNetwork struct {
	wire.Network
	meter *workMeter
}

func (n meteredNetwork) Dial(addr string, timeout time.Duration) (net.Conn, error) {
	c, err := n.Network.Dial(addr, timeout)
	if err != nil {
		return nil, err
	}
	return meteredConn{c, n.meter}, nil
}

func (n meteredNetwork) Listen(addr string) (net.Listener, error) {
	l, err := n.Network.Listen(addr)
	if err != nil {
		return nil, err
	}
	return meteredListener{l, n.meter}, nil
}

type meteredListener struct {
	net.Listener
	meter *workMeter
}

func (l meteredListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return meteredConn{c, l.meter}, nil
}

type meteredConn struct {
	net.Conn
	meter *workMeter
}

func (c meteredConn) Write(b []byte) (int, error) {
	c.meter.sends.Add(1)
	c.meter.bytes.Add(uint64(len(b)))
	return c.Conn.Write(b)
}

// fleet is many disks. Each is attached by a program of its own, as sheep-nbd is one.
type fleet struct {
	t        *testing.T
	w        *world.World
	names    []string
	programs []*world.Program
	disks    []*world.Disk
	nextSess uint64 // after the boot
}

func newFleet(t *testing.T, w *world.World, count int) *fleet {
	f := &fleet{t: t, w: w, programs: make([]*world.Program, count), disks: make([]*world.Disk, count)}
	for i := range count {
		f.names = append(f.names, fmt.Sprint("vm", i))
		w.Create(f.names[i], 64<<20)
	}
	return f
}

// each does something to all disks at once.
func (f *fleet) each(what string, do func(i int) error) {
	var wg sync.WaitGroup
	for i, name := range f.names {
		wg.Go(func() {
			if err := do(i); err != nil {
				f.t.Errorf("%s %s: %v", what, name, err)
			}
		})
	}
	if wg.Wait(); f.t.Failed() {
		f.t.FailNow()
	}
}

func (f *fleet) boot() {
	f.each("attach", func(i int) (err error) {
		if f.programs[i], err = f.w.TryProgramAt(fmt.Sprint("host", i), time.Minute, nil, f.names[i]); err == nil {
			f.disks[i], err = f.w.TryOpen(f.programs[i].Client, f.names[i])
		}
		return err
	})
	f.write()
	f.nextSess = f.w.Map().NextSess
}

func (f *fleet) write() {
	f.each("write", func(i int) error {
		if _, err := f.disks[i].WriteAt([]byte{1}, 0); err != nil {
			return err
		}
		return f.disks[i].Flush()
	})
}

func (f *fleet) restart(m *world.Machine) {
	if err := m.Stop(); err != nil {
		f.t.Fatal(err)
	}
	m.Start()
	f.w.Until(2*time.Minute, m.Host+" is back", func() bool { return f.w.AllServe() && f.w.WholeNow() })
}

// checkSessions fails the test if a session has expired since the boot.
func (f *fleet) checkSessions() {
	if m := f.w.Map(); m.NextSess != f.nextSess || len(m.Sessions) != len(f.names) {
		f.t.Errorf("%d of %d sessions are left, and %d were opened again", len(m.Sessions), len(f.names), m.NextSess-f.nextSess)
	}
}
