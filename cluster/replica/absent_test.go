package replica_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// absences take the copy on a away, and return what brings it back.
var absences = map[string]func(p *pair) (end func()){
	"it stops":        func(p *pair) func() { p.a.Stop(); return p.a.Start },
	"it is killed":    func(p *pair) func() { p.a.Kill(); return p.a.Start },
	"it loses power":  func(p *pair) func() { p.a.CutPower(); return p.a.Start },
	"its drive fails": func(p *pair) func() { return outage(p.a) },
	"its drive fails, and a takeover follows": func(p *pair) func() {
		end := outage(p.a)
		p.b.Kill()
		p.b.Start()
		return end
	},
	"its drive fails, and it restarts": func(p *pair) func() {
		end := outage(p.a)
		p.Pass(10 * time.Second)
		p.a.Kill()
		p.a.Start()
		return end
	},
}

// keepOneDrive moves a machine's data out of its first directory.
func keepOneDrive(w *world.World, m *world.Machine) {
	w.T.Helper()
	if err := m.Admin().RemoveDisk(w.Ctx, m.Dirs()[0]); err != nil {
		w.T.Fatal(err)
	}
	w.Until(time.Minute, "one drive is left", func() bool { return len(m.Node().Stores()) == 1 })
}

// outage has that drive fail, and its node notice.
func outage(m *world.Machine) (end func()) {
	trouble := world.NewTrouble(world.Outage, m.Dirs()[1])
	m.Disturb(trouble.Call)
	m.Node().Stores()[0].SetMeta("probe", []byte("fails"))
	return trouble.End
}

// withStrictPair has a pair whose writes need both copies. a has only one data drive.
func withStrictPair(t *testing.T, aLeads bool, f func(t *testing.T, p *pair)) {
	withPair(t, world.Options{MinCopies: 2}, aLeads, func(t *testing.T, p *pair) {
		keepOneDrive(p.World, p.a)
		p.complete()
		f(t, p)
	})
}

// reading begins a read of the first block. Its result arrives on the channel.
func (p *pair) reading() <-chan error {
	result := make(chan error, 1)
	go func() {
		got := fill(0)
		_, err := p.disk.ReadAt(got, 0)
		if err == nil && !bytes.Equal(got, twin(1)) {
			err = errors.New("wrong data")
		}
		result <- err
	}()
	return result
}

// While writes wait for a missing copy, a read of a bad block waits for it too.
func TestR34ReadWaitsForAMissingCopy(t *testing.T) {
	tier.Long(t)
	for name, begin := range absences {
		for _, aLeads := range []bool{false, true} {
			for _, tables := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s/it leads %v/tables %v", name, aLeads, tables), func(t *testing.T) {
					withStrictPair(t, aLeads, func(t *testing.T, p *pair) {
						end := begin(p)
						p.Pass(10 * time.Second)
						if tables {
							p.b.Stop()
							p.spoilTables(p.b)
							p.b.Start()
						} else {
							p.spoil(twin(1))(p.b)
						}
						read := p.reading()
						p.Pass(time.Minute)
						end()
						p.Until(10*time.Minute, "the read is answered", func() bool { return len(read) > 0 })
						if err := <-read; err != nil {
							t.Fatalf("the read failed: %v", err)
						}
						p.put(9, fill(9))
						scrubbing(p.World, "1T") // a may have served the read from its own copy
						p.Pass(time.Minute)
						p.Whole()
					})
				})
			}
		}
	}
}

// A read that waits rarely goes to the drive with the last copy. It ends when a copy can repair its
// block, also if the group still has too few.
func TestR34WaitingReadSparesTheDrive(t *testing.T) {
	scrubbedWith(t, world.Options{Nodes: 5, Groups: 32, MinCopies: 3}, func(t *testing.T, r *one, want []byte) {
		r.when(func(m *world.Message) world.Fate { // no other node may replace a member
			if m.Kind == wire.KindSyncStart && !m.Answer && m.To != r.others[0].Host {
				return m.Refuse(wire.StatusBusy)
			}
			return world.Arrives
		})
		if err := r.disk.Flush(); err != nil {
			t.Fatal(err)
		}
		r.Kill(world.Kill, r.others...)
		r.Pass(10 * time.Second)
		r.rot(r.primary)
		var reads atomic.Int64
		file := r.file(r.primary)
		r.primary.Disturb(func(op, name string) error {
			if op == "read" && name == file {
				reads.Add(1)
			}
			return nil
		})
		got, result := make([]byte, len(want)), make(chan error, 1)
		go func() {
			_, err := r.disk.ReadAt(got, r.off(0))
			result <- err
		}()
		r.Pass(500 * time.Millisecond)
		first := reads.Load()
		r.Pass(time.Minute)
		if n := reads.Load(); first == 0 || n > 8*first || len(result) > 0 {
			t.Fatalf("the first try read the drive %d times, and all tries %d times; %d answers", first, n, len(result))
		}
		r.others[0].Start()
		r.Until(3*time.Minute, "the read is answered", func() bool { return len(result) > 0 })
		if err := <-result; err != nil || !bytes.Equal(got, want) {
			t.Errorf("the read failed, or is wrong: %v", err)
		}
		r.when(nil)
		r.others[1].Start()
		r.Whole()
	})
}

// An error of the drive that passes ends the wait, although the missing copy does not return.
func TestR34WaitingReadOutlastsAPassingError(t *testing.T) {
	withStrictPair(t, false, func(t *testing.T, p *pair) {
		p.a.Kill()
		p.Pass(10 * time.Second)
		p.holds(1, twin(2))
		file, _ := find(p.b, twin(1))
		end := time.Now().Add(3 * time.Second)
		p.b.Disturb(func(op, name string) error {
			if op == "read" && name == file && time.Now().Before(end) {
				return syscall.EIO
			}
			return nil
		})
		read := p.reading()
		waited := p.Until(10*time.Second, "the read is answered", func() bool { return len(read) > 0 })
		if err := <-read; err != nil || waited < 3*time.Second {
			t.Errorf("the read returned %v after %v; want data when the errors have ended", err, waited)
		}
		p.a.Start()
		p.Whole()
	})
}

// The decision that lets writes continue without the missing copy also ends the wait of reads.
func TestR34ReadFailsWhenTheMissingCopyIsNotAwaited(t *testing.T) {
	tier.Long(t)
	for name, begin := range absences {
		t.Run(name, func(t *testing.T) {
			withStrictPair(t, false, func(t *testing.T, p *pair) {
				end := begin(p)
				p.Pass(10 * time.Second)
				p.spoil(twin(1))(p.b)
				read := p.reading()
				p.Pass(time.Minute)
				p.holds(1, twin(2))
				if len(read) > 0 {
					t.Fatalf("the read did not wait: %v", <-read)
				}
				p.Propose(&state.Command{Set: &state.Set{Key: "min-copies", Value: "1"}})
				p.Until(time.Minute, "the read is answered", func() bool { return len(read) > 0 })
				if err := <-read; !errors.Is(err, syscall.EIO) {
					t.Errorf("the read returned %v; want EIO", err)
				}
				end()
			})
		})
	}
}

// All three copies fail. The primary is lost, the next one has lost the tables of an object, and
// the third loses its drive for a while, and its last write with its power. Nothing shows which of
// its blocks are current, so they are set aside, and a person can recover them.
func TestR34FlushedBlocksOutlastFaultsOfAllCopies(t *testing.T) {
	o := world.Options{Nodes: 3, Groups: 8, Disks: 2, LoseUnsynced: true, Setup: cold}
	scrubbedWith(t, o, func(t *testing.T, r *one, want []byte) {
		heir, member := r.others[0], r.others[1]
		keepOneDrive(r.World, heir)
		keepOneDrive(r.World, member)
		_, err := r.disk.WriteAt(fill(1), int64(r.sibling())*objstore.ObjectSize)
		if err = errors.Join(err, r.disk.Flush()); err != nil {
			t.Fatal(err)
		}
		r.write(100, 2)
		r.checkpoint(heir)
		r.lookAt(heir)
		for side := range int64(2) {
			flip(r.World, heir, r.file(heir), tableAt+side*3*objstore.BlockSize+200)
		}
		end := outage(member)
		r.primary.Kill()
		r.Pass(10 * time.Second)
		member.CutPower()
		end()
		member.Start()
		r.Until(10*time.Minute, "the member has been resynced", func() bool {
			return slices.Contains(r.group().InSync, member.Node().Self()) && r.AllServe(heir, member)
		})
		if len(r.lost(want)) == 0 {
			t.Fatal("no block is bad")
		}
		heir.RecoverAside(r.disk)
		r.disk.Holds(want, r.off(0), "after the recovery")
		r.primary.Start()
	})
}
