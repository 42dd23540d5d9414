package vdi_test

import (
	"errors"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// writersWorld has a disk that guests on hosts of their own use through one node.
type writersWorld struct {
	*world.World
	t *testing.T
}

func oneNode(t *testing.T, f func(w writersWorld)) {
	world.Run(t, world.Options{}, func(t *testing.T, w *world.World) {
		w.Create("vm", 16<<20)
		f(writersWorld{w, t})
	})
}

func (w writersWorld) attach(host, disk string) *world.NBD {
	w.t.Helper()
	g, err := w.Machine(0).Attach(host, disk)
	if err != nil {
		w.t.Fatal(err)
	}
	return g
}

// change writes, and says how long that took.
func (w writersWorld) change(g *world.NBD, kind wire.Kind) (time.Duration, error) {
	began := w.Now()
	op := &client.Op{Kind: kind, Len: 4096}
	switch kind {
	case wire.KindWrite:
		op.Data = make([]byte, 4096)
	case wire.KindFlush:
		op.Len = 0
	}
	err := g.Do(op)
	return w.Now() - began, err
}

// changes expects a change to be done at once.
func (w writersWorld) changes(g *world.NBD) {
	w.t.Helper()
	if took, err := w.change(g, wire.KindWrite); err != nil || took > time.Second {
		w.t.Errorf("%s writes: %v, after %v", g.Host, err, took)
	}
}

// refused expects a change to be refused after a time.
func (w writersWorld) refused(g *world.NBD, kind wire.Kind, after time.Duration) {
	w.t.Helper()
	took, err := w.change(g, kind)
	if !errors.Is(err, syscall.ENOSPC) || took < after || took > after+time.Second {
		w.t.Errorf("%s: %v: %v, after %v", g.Host, kind, err, took)
	}
}

// TestSecondGuestAtOneNodeIsRefused: a guest is started twice. The second one may read and flush,
// and its changes are refused, also when the first has ended: what it read is out of date.
func TestSecondGuestAtOneNodeIsRefused(t *testing.T) {
	oneNode(t, func(w writersWorld) {
		first := w.attach("first", "vm")
		w.changes(first)
		second := w.attach("second", "vm")
		if err := second.Do(&client.Op{Kind: wire.KindRead, Len: 4096, Data: make([]byte, 4096)}); err != nil {
			t.Error(err)
		}
		if took, err := w.change(second, wire.KindFlush); err != nil || took > time.Second {
			t.Errorf("a flush: %v, after %v", err, took)
		}
		w.refused(second, wire.KindWrite, 10*time.Second)
		w.refused(second, wire.KindZero, 0)
		w.refused(second, wire.KindTrim, 0)
		w.changes(first)
		first.Close()
		w.refused(second, wire.KindWrite, 0)
		second.Close()
		w.changes(w.attach("second", "vm"))
	})
}

// TestGuestMigratesThroughOneNode: the target has the disk open and reads it while the source
// writes. Its first write waits until the source has ended, killed or in good order.
func TestGuestMigratesThroughOneNode(t *testing.T) {
	oneNode(t, func(w writersWorld) {
		source := w.attach("source", "vm")
		for _, end := range []func(*world.NBD){func(g *world.NBD) { g.Close() }, (*world.NBD).Kill} {
			w.changes(source)
			target := w.attach("target of "+source.Host, "vm")
			go func() { time.Sleep(5 * time.Second); end(source) }()
			if took, err := w.change(target, wire.KindWrite); err != nil || took < 4*time.Second || took > 7*time.Second {
				t.Errorf("the target's first write: %v, after %v", err, took)
			}
			w.changes(target)
			source = target
		}
	})
}

// TestSlowMigrationGoesOn: the source of a migration stays, and changes nothing any more. The
// target is refused, and goes on once the source has left.
func TestSlowMigrationGoesOn(t *testing.T) {
	oneNode(t, func(w writersWorld) {
		source, target := w.attach("source", "vm"), w.attach("target", "vm")
		w.changes(source)
		w.refused(target, wire.KindWrite, 10*time.Second)
		source.Close()
		w.changes(target)
	})
}

// TestTwoProgramsOfOneHostAreTwoWriters: the node sees only their address.
func TestTwoProgramsOfOneHostAreTwoWriters(t *testing.T) {
	oneNode(t, func(w writersWorld) {
		a, b := w.attach("host", "vm"), w.attach("host", "vm")
		w.changes(a)
		w.refused(b, wire.KindWrite, 10*time.Second)
		w.changes(a)
		a.Close()
		w.refused(b, wire.KindWrite, 0)
		w.changes(w.attach("host", "vm"))
	})
}

// TestReconnectDuringAnOutageWaits: the node learns of the end of the old connection only when its
// writes are done. A program on another host is refused as ever.
func TestReconnectDuringAnOutageWaits(t *testing.T) {
	oneNode(t, func(w writersWorld) {
		old, again, other := w.attach("host", "vm"), w.attach("host", "vm"), w.attach("other", "vm")
		w.changes(old)
		w.Machine(1).Kill()
		w.Machine(2).Kill()
		go func() {
			w.change(old, wire.KindWrite)
			old.Close()
		}()
		time.Sleep(time.Second)
		written := make(chan error)
		go func() {
			_, err := w.change(again, wire.KindWrite)
			written <- err
		}()
		w.refused(other, wire.KindWrite, 10*time.Second)
		time.Sleep(15 * time.Second)
		w.Machine(1).Start()
		w.Machine(2).Start()
		if err := <-written; err != nil {
			w.t.Errorf("the write on the new connection: %v", err)
		}
	})
}

// TestReaderKeepsNobodyFromWriting: a program that only reads may stay for as long as it likes.
func TestReaderKeepsNobodyFromWriting(t *testing.T) {
	oneNode(t, func(w writersWorld) {
		reader := w.attach("reader", "vm")
		if err := reader.Do(&client.Op{Kind: wire.KindRead, Len: 4096, Data: make([]byte, 4096)}); err != nil {
			t.Error(err)
		}
		w.changes(w.attach("guest", "vm"))
	})
}

// TestSharedDiskHasManyWriters: at one node, too.
func TestSharedDiskHasManyWriters(t *testing.T) {
	oneNode(t, func(w writersWorld) {
		w.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: "both", Size: 16 << 20, Shared: true}})
		a, b := w.attach("a", "both"), w.attach("b", "both")
		w.changes(a)
		w.changes(b)
		w.changes(w.attach("b", "both"))
		w.changes(a)
	})
}

// TestWaitingWriterLeaves: a client ends while its first write waits. The writer does not notice,
// and the next client's write waits in its place.
func TestWaitingWriterLeaves(t *testing.T) {
	oneNode(t, func(w writersWorld) {
		first, second := w.attach("first", "vm"), w.attach("second", "vm")
		w.changes(first)
		go func() { time.Sleep(3 * time.Second); second.Kill() }()
		if _, err := w.change(second, wire.KindWrite); err != world.ErrDisconnected {
			t.Error(err)
		}
		w.changes(first)
		third := w.attach("third", "vm")
		go func() { time.Sleep(3 * time.Second); first.Close() }()
		if _, err := w.change(third, wire.KindWrite); err != nil {
			t.Error(err)
		}
	})
}
