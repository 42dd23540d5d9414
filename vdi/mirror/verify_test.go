package mirror_test

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
	"github.com/sheepdog-go/sheepdog/vdi/mirror"
)

// falsify writes to a standby's copy, as no round would.
func (s *site) falsify(name string, at int64, data []byte) {
	s.Helper()
	id := s.m().Working(name).MirrorID
	clone := state.MirrorRepairName(set, id)
	s.do(state.Command{CloneVDI: &state.CloneVDI{Name: name, Snap: s.m().MirrorSet(set).Round, New: clone}})
	s.write(clone, at, data)
	s.w.Snapshot(clone, "")
	m := s.m()
	s.do(state.Command{MirrorRepair: &state.MirrorRepair{Set: set, ID: id, Origin: m.Holds(m.Working(name)), Staged: m.Working(clone).Identity()}})
	kept := s.tagged(name, state.RepairTagPrefix)[0].Tag
	s.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Snap: kept, Purge: true}})
}

// verify compares the set, and returns the first VDI's result and the bytes that this site
// received.
func (s *site) verify() (mirror.Comparison, int64) {
	s.Helper()
	v, before := s.service(), s.line.received.Load()
	defer v.kill()
	list, err := v.Verify(v.ctx, set, nil)
	s.ok(err)
	return list[0], s.line.received.Load() - before
}

func (s *site) repair(name string, from state.MirrorRole) (mirror.Repair, error) {
	v := s.service()
	defer v.kill()
	return v.Repair(v.ctx, set, name, from)
}

func TestVerifySendsLittleAndFindsOneBlock(t *testing.T) {
	small(t, func(a, b *site) {
		const data, at = 4 * object, 3*object + 5*4096
		a.create("db", 1<<30+512)
		a.write("db", 0, noise(1, data))
		a.write("db", 1<<30, noise(2, 512))
		a.write("db", 1<<29, make([]byte, 8192))
		b.pull(mirror.Updated)
		for _, s := range []*site{a, b} {
			sent := s.line.sent.Load()
			found, received := s.verify()
			if sent = s.line.sent.Load() - sent; found.Different > 0 || found.Uncopied || sent+received > data/1000 || s.status().Verified.IsZero() {
				a.Errorf("equal VDIs took %d bytes: %+v", sent+received, found)
			}
			a.Logf("%d bytes sent and %d received for %d", sent, received, data)
		}
		b.falsify("db", at+100, []byte{^noise(1, data)[at+100]})
		for _, s := range []*site{a, b} {
			if found, _ := s.verify(); !slices.Equal(found.Ranges, []manage.ByteRange{{Offset: at, Length: 4096}}) {
				a.Errorf("one changed byte gives %+v", found)
			}
			if text := s.finding(health.MirrorDiffers); !strings.Contains(text, "--repair-from") || s.status().Condition != manage.MirrorDiffers {
				a.Errorf("the set is %s, and the finding %q", s.status().Condition, text)
			}
		}
	})
}

func TestRepairOfTheStandby(t *testing.T) {
	for name, keys := range map[string]*crypt.DataKey{"plain": nil, "encrypted": crypt.NewDataKey()} {
		t.Run(name, func(t *testing.T) {
			small(t, func(a, b *site) {
				create := &state.CreateVDI{Name: "db", Size: 2*object + 512}
				if keys != nil {
					key, err := crypt.ParseKey(noise(9, 32))
					a.ok(err)
					create.Encryption, a.keys, b.keys = key.Wrap(keys), keys, keys
				}
				a.do(state.Command{CreateVDI: create})
				a.configure("db", state.MirrorSetting, set)
				a.write("db", object, noise(1, 1<<20))
				b.pull(mirror.Updated)
				b.falsify("db", object-8192, noise(2, 16384))
				b.falsify("db", 2*object, noise(3, 512))
				wrong := b.contents("db")
				if _, err := a.repair("db", state.MirrorPrimary); err == nil || !strings.Contains(err.Error(), "at the other site") {
					a.Errorf("a repair at the wrong site: %v", err)
				}
				if _, err := b.repair("d*", state.MirrorPrimary); err == nil || !bytes.Equal(b.contents("db"), wrong) {
					a.Errorf("a repair of a pattern: %v", err)
				}
				r, err := b.repair("db", state.MirrorPrimary)
				if b.ok(err); r.Repaired != 5*client.BlockSize || r.There.Zeros != 3*client.BlockSize || !bytes.Equal(b.contents(r.Kept), wrong) {
					a.Errorf("the repair: %+v", r)
				}
				b.equal("db")
				b.pull(mirror.Idle)
				for i := range byte(3) {
					a.write("db", 0, noise(i, 4096))
					if sent := b.pull(mirror.Updated); sent > overhead {
						a.Errorf("a later round took %d bytes", sent)
					}
				}
				if b.equal("db"); b.finding(health.MirrorDiffers) != "" || !bytes.Equal(b.contents(r.Kept), wrong) {
					a.Error("the finding is still there, or the snapshot is not")
				}
			})
		})
	}
}

// The primary site loses a node with the only copies. The standby has the blocks, except those that
// the guest has written since its last round, which must stay (M11).
func TestRepairAfterAForcedRecovery(t *testing.T) {
	twoSites(t, world.Options{Copies: 1, Groups: 8}, world.Options{Nodes: 1}, func(a, b *site) {
		const objects = 12
		a.create("db", objects*object)
		for i := range int64(objects) {
			a.write("db", i*object, noise(byte(i), 8192))
		}
		b.pull(mirror.Updated)
		want := a.contents("db")
		a.loseNode()
		lost, _ := a.verify()
		if lost.Different == 0 || lost.Here.Zeros+lost.Here.Unreadable != lost.Different || lost.There != (mirror.Blanks{}) {
			a.Fatalf("after the loss: %+v", lost)
		}
		newer := lost.Ranges[0].Offset
		a.write("db", int64(newer), noise(99, 4096))
		copy(want[newer:], noise(99, 4096))

		guest := a.open("db", false)
		if _, err := a.repair("db", state.MirrorStandby); !errors.Is(err, syscall.EBUSY) {
			a.Errorf("a repair beside a guest: %v", err)
		}
		a.ok(guest.Close())
		r, err := a.repair("db", state.MirrorStandby)
		if a.ok(err); r.Newer != 4096 || r.Repaired != lost.Different-4096 || len(a.tagged("db", state.RepairTagPrefix)) != 1 {
			a.Errorf("the repair: %+v", r)
		}
		b.pull(mirror.Updated)
		if found, _ := a.verify(); found.Different > 0 || a.finding(health.MirrorDiffers) != "" || !bytes.Equal(a.contents("db"), want) {
			a.Errorf("after the repair: %+v", found)
		}
	})
}

// A block of the only copy has rotted, at either site.
func TestRepairOfAnUnreadableBlock(t *testing.T) {
	for _, from := range []state.MirrorRole{state.MirrorPrimary, state.MirrorStandby} {
		t.Run(string(from), func(t *testing.T) {
			small(t, func(a, b *site) {
				data := noise(1, 4*4096)
				a.create("db", object)
				a.write("db", 0, data)
				b.pull(mirror.Updated)
				at := map[state.MirrorRole]*site{state.MirrorPrimary: b, state.MirrorStandby: a}[from]
				at.spoil(data[4096:8192])
				if found, _ := at.other.verify(); found.Different != 4096 || found.There.Unreadable != 4096 {
					a.Fatalf("the other site finds %+v", found)
				}
				if r, err := at.other.repair("db", at.status().Role); err != nil || r.Repaired > 0 || r.Kept != "" {
					a.Errorf("a repair in the wrong direction: %+v, %v", r, err)
				}
				if r, err := at.repair("db", from); err != nil || r.Repaired != 4096 || r.Here.Unreadable != 4096 {
					a.Fatalf("the repair: %+v, %v", r, err)
				}
				b.ok(b.try().Err)
				if found, _ := at.verify(); found.Different > 0 || !bytes.HasPrefix(at.contents("db"), data) {
					a.Errorf("after the repair: %+v", found)
				}
			})
		})
	}
}

// spoil flips a bit wherever the first node has stored a block.
func (s *site) spoil(block []byte) {
	node := s.w.Machine(0)
	node.Stop()
	for name, size := range node.FS().Files() {
		f, err := node.FS().Open(name)
		s.ok(err)
		content := make([]byte, min(size, 2*object))
		f.ReadAt(content, 0)
		f.Close()
		if at := bytes.Index(content, block); at >= 0 {
			s.ok(node.FS().Flip(name, 8*int64(at)))
		}
	}
	restart(s, s.w.Machines())
}

func TestVerifyBeforeTheFirstRound(t *testing.T) {
	small(t, func(a, b *site) {
		a.create("db", object)
		_, err := a.admin().MirrorSnapshot(a.w.Ctx, set, b.m().Site())
		a.ok(err)
		b.do(state.Command{MirrorFollow: &state.MirrorFollow{Set: set, Peer: a.m().Site()}})
		v := b.service()
		defer v.kill()
		if list, err := v.Verify(v.ctx, set, nil); err == nil || !strings.Contains(err.Error(), "no complete copy") {
			a.Errorf("the standby finds %+v, %v", list, err)
		}
		if found, _ := a.verify(); !found.Uncopied {
			a.Errorf("the primary site finds %+v", found)
		}
	})
}

func (s *site) loseNode() {
	gone := s.w.Machine(2)
	id := gone.Node().Self().Node
	gone.Kill()
	await(s, "the node is down", func() bool { return !s.m().Node(id).Up })
	s.do(state.Command{NodeOut: &state.NodeOut{Node: id, Out: true}})
	_, err := s.operator().ForceRecovery(s.w.Ctx, manage.ForceRequest{})
	s.ok(err)
	s.hasSaid("`sheep mirror verify shop`")
	time.Sleep(5 * time.Second)
}

// Rounds go on during a slow repair's comparison, wait while it writes, and continue if it is
// killed.
func TestRepairBesideRounds(t *testing.T) {
	small(t, func(a, b *site) {
		for _, name := range counted {
			a.create(name, 3*object)
		}
		b.pull(mirror.Updated)
		for i := range int64(3) {
			b.falsify("db", i*object+1<<20, noise(1, 4096))
		}
		guest := startGuest(a, 0)
		defer guest.stop()
		defer b.serve(b.service(), func(mirror.Result) {}).kill()
		killed := b.service()
		killed.Progress = func(string, uint64, uint64) {
			if killed.Client.Map().Repairing(set) != nil {
				killed.kill()
			}
		}
		if _, err := killed.Repair(killed.ctx, set, "db", state.MirrorPrimary); err == nil {
			a.Fatal("the repair was not killed")
		}
		round := b.status().Round
		await(b, "rounds continue", func() bool { return b.status().Round != round })
		slow := b.service()
		defer slow.kill()
		slow.Progress = func(string, uint64, uint64) { time.Sleep(12 * time.Second) }
		r, err := slow.Repair(slow.ctx, set, "db", state.MirrorPrimary)
		if b.ok(err); r.Repaired != 3*4096 {
			a.Errorf("the repair: %+v", r)
		}
		guest.stop()
		time.Sleep(12 * time.Second)
		b.equal("db", "log")
	})
}
