package mirror_test

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
	"github.com/sheepdog-go/sheepdog/vdi/mirror"
)

// overhead bounds what a run sends besides blocks.
const overhead = 16 << 10

func TestOnlyChangesCrossTheLine(t *testing.T) {
	small(t, func(a, b *site) {
		a.create("db", 2*object)
		a.create("log", object)
		a.write("db", 0, noise(1, 1<<20))
		a.write("log", 0, bytes.Repeat([]byte("text "), 200_000))
		if sent := b.pull(mirror.Updated); sent > 1<<20+overhead {
			a.Errorf("the first round took %d bytes: text is not compressed", sent)
		}
		for i := range 4 {
			a.write("db", object+int64(i)*4096, noise(2, 4096))
			if sent := b.pull(mirror.Updated); sent > overhead {
				a.Errorf("one block took %d bytes", sent)
			}
		}
		b.equal("db", "log")
		if here, there := len(a.m().Snapshots("db")), len(b.m().Snapshots("db")); here != 1 || there != 2 {
			a.Errorf("the primary site has %d snapshots, and the standby %d", here, there)
		}
		a.pull(mirror.Waiting)
	})
}

func TestIdleSetCostsNoCommand(t *testing.T) {
	twoSites(t, world.Options{}, world.Options{Nodes: 1}, func(a, b *site) {
		a.create("db", object)
		a.write("db", 0, noise(1, 4096))
		guest := a.open("db", false)
		defer guest.Close()
		defer a.serve(a.service(), func(mirror.Result) {}).kill()
		defer b.serve(b.service(), func(mirror.Result) {}).kill()
		time.Sleep(7 * time.Second)
		a.w.Snapshot("db", "mine")
		time.Sleep(75 * time.Second) // until the nodes' write counts cover the first round
		here, there := a.m().Index, b.m().Index
		time.Sleep(time.Minute)
		if a.m().Index != here || b.m().Index != there {
			a.Errorf("an idle minute took %d and %d commands", a.m().Index-here, b.m().Index-there)
		}
		for _, s := range []*site{a, b} {
			if st := s.status(); st.Condition != manage.MirrorOK || *st.Lag > 6 {
				a.Errorf("the %s is %s, with a lag of %s", st.Role, st.Condition, st.LagText())
			}
		}
	})
}

// A set is not idle just because the node with its changes is silent.
func TestSilentNodeHidesNoWrite(t *testing.T) {
	twoSites(t, world.Options{Groups: 16}, world.Options{Nodes: 1}, func(a, b *site) {
		a.create("db", 256*object) // so that every group has an object
		b.pull(mirror.Updated)
		m, leader := a.m(), a.w.Leader()
		for i := range uint32(256) {
			addr := m.Node(m.Group(m.GroupFor(m.Working("db"), i)).Primary.Node).Addr
			if addr != "n0"+world.Port && addr != leader.Host+world.Port {
				a.write("db", int64(i)*object, noise(1, 4096))
				a.w.Net.Block(addr) // its open connections go on
				a.w.Net.Reset("n0", strings.TrimSuffix(addr, world.Port))
				if r := b.try(); r.Outcome == mirror.Idle {
					a.Error("the set is idle after a write")
				}
				return
			}
		}
		a.Fatal("no other node is the primary of an object")
	})
}

func TestDescriptionFollows(t *testing.T) {
	small(t, func(a, b *site) {
		a.create("db", object)
		a.create("log", object)
		a.write("db", 0, noise(1, 1<<20))
		a.write("log", 0, noise(2, 1<<20))
		b.pull(mirror.Updated)
		owner := []byte("owner")
		for _, step := range []struct {
			name   string
			change func()
		}{
			{"a setting", func() { a.configure("db", "iops", "100000") }},
			{"no setting", func() { a.configure("db", "iops", "") }},
			{"an attribute", func() {
				a.do(state.Command{SetVDI: &state.SetVDI{Name: "db", Attributes: []state.Attribute{{Key: owner, Value: owner}}}})
			}},
			{"no attribute", func() { a.do(state.Command{SetVDI: &state.SetVDI{Name: "db", Remove: [][]byte{owner}}}) }},
			{"larger", func() { a.do(state.Command{ResizeVDI: &state.ResizeVDI{Name: "db", Size: 2*object + 512}}) }},
			{"smaller", func() { a.shrink("db", 300<<10+512) }},
			{"swapped names", func() { a.rename("db", "x"); a.rename("log", "db"); a.rename("x", "log") }},
		} {
			step.change()
			if sent := b.pull(mirror.Updated); sent > overhead {
				a.Errorf("%s took %d bytes", step.name, sent)
			}
			b.equal("db", "log")
			here, there := a.m().Working("db"), b.m().Working("db")
			if here.Settings["iops"] != there.Settings["iops"] || len(here.Attributes) != len(there.Attributes) {
				a.Errorf("%s: the original is %+v, and the copy %+v", step.name, here, there)
			}
			b.pull(mirror.Idle)
		}
	})
}

func (s *site) shrink(name string, size uint64) {
	d := s.open(name, false)
	s.ok(vdi.Shrink(s.w.Ctx, d.Disk, size, s.w.Machine(0).Node().Propose))
	s.ok(d.Close())
}

func TestDeletedOriginalKeepsItsCopy(t *testing.T) {
	small(t, func(a, b *site) {
		a.create("db", object)
		a.create("log", object)
		a.write("db", 0, noise(1, 4096))
		b.pull(mirror.Updated)
		old := a.contents("db")
		a.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "db", Snapshots: a.m().Index}})
		b.pull(mirror.Updated)
		b.pull(mirror.Idle)
		a.create("db", object)
		a.write("db", 4096, noise(2, 4096))
		b.pull(mirror.Updated)
		b.equal("db")
		if kept := b.status().Kept; len(kept) != 1 || !bytes.Equal(b.contents(kept[0]), old) {
			a.Errorf("the standby keeps %q", kept)
		}
	})
}

func TestJoinedVDIHasNoCopyYet(t *testing.T) {
	small(t, func(a, b *site) {
		for _, name := range []string{"db", "late"} {
			a.create(name, object)
			before := a.status().Condition
			b.pull(mirror.Updated)
			if after := a.status().Condition; before != manage.MirrorNoCopy || after != manage.MirrorOK {
				a.Errorf("the set is %s when %s has joined, and %s after a round", before, name, after)
			}
		}
	})
}

// Two VDIs swap their sets between two rounds. Then the last VDI of one set moves to the other.
func TestVDIsChangeTheirSets(t *testing.T) {
	small(t, func(a, b *site) {
		names := []string{"db", "log", "web"}
		for _, name := range names {
			a.create(name, object)
		}
		v := b.service()
		defer v.kill()
		move := func(seed byte, sets ...string) []mirror.Result {
			for i, name := range names {
				a.configure(name, state.MirrorSetting, sets[i])
				a.write(name, 0, noise(seed+byte(i), 4096))
			}
			results, err := v.Once(v.ctx)
			a.ok(err)
			a.ok(results[0].Err)
			b.equal(names...)
			return results
		}
		a.ok(move(10, set, set, "web")[1].Err)
		a.ok(move(20, "web", set, set)[1].Err)
		old := b.contents("db")
		if r := move(30, set, set, set)[1]; r.Err != nil || !strings.Contains(strings.Join(r.Warnings, ""), "sheep mirror end web") {
			a.Errorf("the emptied set reports %+v", r)
		}
		if kept := b.m().Members("web"); len(kept) != 2 || !bytes.Equal(b.contents(kept[0].Name), old) {
			a.Errorf("the emptied set has %d copies, or has lost the old one of db", len(kept))
		}
	})
}

// Rollbacks, resizes and writes in random order, plain and encrypted. Large data that never changes
// is never sent again.
func TestRollbacksSendOnlyDifferences(t *testing.T) {
	for name, keys := range map[string]*crypt.DataKey{"plain": nil, "encrypted": crypt.NewDataKey()} {
		t.Run(name, func(t *testing.T) {
			small(t, func(a, b *site) {
				create := &state.CreateVDI{Name: "db", Size: 2*object + 8192}
				if keys != nil {
					key, err := crypt.ParseKey(noise(9, 32))
					a.ok(err)
					create.Encryption, a.keys, b.keys = key.Wrap(keys), keys, keys
				}
				a.do(state.Command{CreateVDI: create})
				a.configure("db", state.MirrorSetting, set)
				a.write("db", 1<<20, noise(1, 1<<20))
				a.w.Snapshot("db", "t0")
				b.pull(mirror.Updated)
				r, tags := rand.New(rand.NewPCG(1, 2)), []string{"t0"}
				for i := range 14 {
					if i%2 == 1 {
						a.do(state.Command{Rollback: &state.Rollback{Name: "db", Snap: tags[r.IntN(len(tags))], Purge: i%4 == 1}})
					}
					a.disturb("db", r)
					tags = append(tags, "t"+string(rune('a'+i)))
					a.w.Snapshot("db", tags[i+1])
					if sent := b.pull(mirror.Updated); sent > 512<<10 {
						a.Errorf("round %d took %d bytes", i, sent)
					}
					b.equal("db")
				}
				if _, err := b.w.TryOpenWith(b.user.Client, "db", client.OpenOptions{ReadOnly: true}); (err != nil) != (keys != nil) {
					a.Errorf("opening the copy without a key: %v", err)
				}
			})
		})
	}
}

// disturb writes, zeroes and resizes near the ends of a VDI's objects.
func (s *site) disturb(name string, r *rand.Rand) {
	near := func() int64 { return (1+r.Int64N(2))*object - 8192 + r.Int64N(32)*512 }
	if size := uint64(near()); r.IntN(2) == 0 && size < s.m().Working(name).Size {
		s.shrink(name, size)
	} else if size > s.m().Working(name).Size {
		s.do(state.Command{ResizeVDI: &state.ResizeVDI{Name: name, Size: size}})
	}
	d := s.open(name, false)
	_, err := d.WriteAt(noise(byte(r.Uint32()), 512), r.Int64N(64)*512)
	s.ok(err)
	for range 4 {
		if at := near(); at+4096 <= d.Size() && r.IntN(3) == 0 {
			s.ok(d.ZeroAt(at, 4096))
		} else if at+4096 <= d.Size() {
			_, err := d.WriteAt(noise(byte(r.Uint32()), 4096), at)
			s.ok(err)
		}
	}
	s.ok(d.Close())
}

// A drill writes to clones at the standby, and a clone at the primary site joins the set.
func TestClones(t *testing.T) {
	small(t, func(a, b *site) {
		a.create("db", object)
		a.write("db", 0, noise(1, 8192))
		b.pull(mirror.Updated)
		b.do(state.Command{CloneVDI: &state.CloneVDI{Name: "db", Snap: b.status().Round, New: "drill"}})
		b.write("drill", 4096, noise(2, 4096))
		drill := b.contents("drill")
		a.w.Snapshot("db", "gold")
		a.do(state.Command{CloneVDI: &state.CloneVDI{Name: "db", Snap: "gold", New: "web"}})
		a.configure("web", state.MirrorSetting, set)
		for i := range byte(4) {
			a.write("db", 0, noise(3+i, 4096))
			a.write("web", 8192, noise(7+i, 4096))
			b.pull(mirror.Updated)
		}
		time.Sleep(5 * time.Second)
		if b.equal("db", "web"); !bytes.Equal(b.contents("drill"), drill) {
			a.Error("rounds have changed the drill's clone")
		}
	})
}

func TestCopiesFollow(t *testing.T) {
	twoSites(t, world.Options{Copies: 1}, world.Options{Nodes: 2, Copies: 2}, func(a, b *site) {
		a.create("db", object)
		v := b.service()
		defer v.kill()
		for _, step := range []struct{ original, copy, warnings int }{{1, 1, 0}, {2, 2, 0}, {3, 2, 1}} {
			a.do(state.Command{AlterCopy: &state.AlterCopy{Name: "db", Copies: step.original}})
			for range 2 {
				a.write("db", 0, noise(byte(step.original), 4096))
				if r := v.once(); r.Err != nil || strings.Count(strings.Join(r.Warnings, ""), "cannot") != step.warnings {
					a.Fatalf("%d copies: %v, %q", step.original, r.Err, r.Warnings)
				}
			}
			await(b, "both have their redundancy", func() bool {
				a.ok(v.once().Err)
				here, there := a.m(), b.m()
				return here.Pool(here.Working("db").Pool).Copies == step.original && there.Pool(there.Working("db").Pool).Copies == step.copy
			})
			b.equal("db")
		}

		// The smaller site takes the set over, and the original keeps its three copies.
		insist(a, "demote", (*manage.Manager).DemoteMirror, request)
		a.ok(v.once().Err)
		insist(b, "promote", (*manage.Manager).PromoteMirror, manage.PromoteRequest{Set: set})
		a.pull(mirror.Updated)
		a.pull(mirror.Idle)
		if m := a.m(); m.Destination(m.Working("db")).Copies != 3 {
			a.Errorf("after a move the original has %d copies", m.Destination(m.Working("db")).Copies)
		}
	})
}

// A standby with too few nodes for an erasure code keeps copies. Compression follows.
func TestCodesFollow(t *testing.T) {
	twoSites(t, world.Options{Copies: 1}, world.Options{Nodes: 1}, func(a, b *site) {
		compressed := state.Coding{Data: 1, Compress: true}
		for name, code := range map[string]state.Coding{"db": compressed, "log": {Data: 2, Parity: 1, Compress: true}} {
			a.w.CreateCoded(name, object, code)
			a.configure(name, state.MirrorSetting, set)
			a.write(name, 0, noise(1, 64<<10))
		}
		if r := b.try(); r.Err != nil || len(r.Warnings) != 1 || !strings.Contains(r.Warnings[0], "log cannot") {
			a.Fatalf("%v, %q", r.Err, r.Warnings)
		}
		b.equal("db", "log")
		if m := b.m(); m.Pool(m.Working("db").Pool).Code != compressed || m.Pool(m.Working("log").Pool).Code.Encodes() {
			a.Errorf("the copies are in the pools %+v and %+v", m.Pool(m.Working("db").Pool), m.Pool(m.Working("log").Pool))
		}
	})
}

// fill gives a VDI 1 MiB in each of its objects.
func (s *site) fill(name string, objects int) {
	s.create(name, uint64(objects)*object)
	for i := range objects {
		s.write(name, int64(i)*object, noise(byte(i), 1<<20))
	}
}

func TestFirstCopyContinuesOverABreakingLine(t *testing.T) {
	small(t, func(a, b *site) {
		a.fill("db", 8)
		var broken atomic.Int64
		b.line.on(func() error {
			if n := b.line.received.Load() / (1300 << 10); broken.Swap(n) != n {
				return syscall.ECONNRESET
			}
			return nil
		})
		if sent := b.pull(mirror.Updated); sent > 12<<20 || broken.Load() < 6 {
			a.Errorf("8 MiB took %d bytes, with %d breaks", sent, broken.Load())
		}
		b.equal("db")
	})
}

// The killed run's round is older than the next run, so that has to take a second one. A VDI that
// joins meanwhile costs the others no progress.
func TestKilledRunIsContinued(t *testing.T) {
	small(t, func(a, b *site) {
		a.fill("db", 8)
		v, began := b.service(), time.Now()
		v.Bandwidth = 128 << 10
		b.serve(v, func(mirror.Result) {})
		time.Sleep(52 * time.Second)
		v.kill()
		if rate := float64(b.line.received.Load()) / time.Since(began).Seconds(); rate < 115<<10 || rate > 135<<10 {
			a.Errorf("%.0f bytes a second crossed the line", rate)
		}
		if b.m().Working("db") != nil {
			a.Error("an incomplete copy has its name")
		}
		a.write("db", 0, noise(9, 4096))
		a.create("late", object)
		if sent := b.pull(mirror.Updated); sent > 4<<20 {
			a.Errorf("the rest took %d bytes", sent)
		}
		if b.equal("db", "late"); len(b.m().MirrorStaging(set)) > 0 {
			a.Error("a staging VDI is left")
		}
	})
}

func TestAnotherNodeTakesOver(t *testing.T) {
	twoSites(t, world.Options{}, world.Options{Nodes: 1}, func(a, b *site) {
		a.fill("db", 4)
		v := b.service()
		defer v.kill()
		v.Bandwidth = 1 << 20
		time.AfterFunc(2500*time.Millisecond, func() { a.w.Machine(0).Pause() })
		r := v.once()
		a.w.Machine(0).Resume()
		a.ok(r.Err)
		b.equal("db")
	})
}

func TestTwoServicesAtOnce(t *testing.T) {
	small(t, func(a, b *site) {
		a.create("db", object)
		a.create("log", object)
		services := []*service{b.service(), b.service()}
		for i := range byte(6) {
			a.write("db", 0, noise(i, 64<<10))
			a.write("log", int64(i)*4096, noise(i, 4096))
			var running sync.WaitGroup
			for n, v := range services {
				running.Go(func() {
					time.Sleep(time.Duration(n) * time.Duration(i) * 2 * time.Millisecond)
					if r := v.once(); r.Err != nil {
						a.Errorf("round %d: %v", i, r.Err)
					}
				})
			}
			running.Wait()
			b.equal("db", "log")
		}
		services[0].kill()
		services[1].kill()
	})
}

// A set that fails at the standby leaves one more snapshot at its source, and a warning. Other sets
// go on.
func TestFailingSetStaysByItself(t *testing.T) {
	small(t, func(a, b *site) {
		a.create("db", object)
		a.w.Create("web", object)
		a.configure("web", state.MirrorSetting, "web")
		b.w.Create("db", object)
		defer b.serve(b.service(), func(mirror.Result) {}).kill()
		for i := range byte(6) {
			a.write("db", 0, noise(i, 4096))
			a.write("web", 0, noise(i, 4096))
			time.Sleep(6 * time.Second)
			b.equal("web")
		}
		if st := a.status(); !strings.Contains(st.Error, "another VDI of that name") || len(a.m().Snapshots("db")) != 1 {
			a.Errorf("the error is %q, and there are %d snapshots", st.Error, len(a.m().Snapshots("db")))
		}
		b.rename("db", "mine")
		time.Sleep(6 * time.Second)
		b.equal("db")

		b.line.down.Store(true)
		time.Sleep(6 * time.Second)
		if st := b.status(); !strings.Contains(st.Error, "the other site is unavailable") {
			a.Errorf("with the line down, the error is %q", st.Error)
		}
	})
}

func TestFullStandby(t *testing.T) {
	small(t, func(a, b *site) {
		a.create("db", 8*object)
		b.pull(mirror.Updated)
		drive := b.w.Machine(0).FS()
		drive.SetCapacity(12<<20, 1<<20)
		a.write("db", 0, noise(1, 4*object))
		for i := range byte(3) {
			a.write("db", 0, noise(i, 4096))
			if r := b.try(); !errors.Is(r.Err, syscall.ENOSPC) {
				a.Fatalf("a round to a full standby: %v", r.Err)
			}
		}
		if st := a.status(); !strings.Contains(st.Error, "the standby is full") || len(a.m().Snapshots("db")) != 2 {
			a.Errorf("the error is %q, and there are %d snapshots", st.Error, len(a.m().Snapshots("db")))
		}
		drive.SetCapacity(1<<30, 1<<20)
		time.Sleep(10 * time.Second)
		b.pull(mirror.Updated)
		b.equal("db")
	})
}

func TestDeletedCommonSnapshot(t *testing.T) {
	small(t, func(a, b *site) {
		a.create("db", object)
		a.write("db", 0, noise(1, 8192))
		b.pull(mirror.Updated)
		a.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "db", Snap: a.status().Round, Force: true}})
		d := a.open("db", false)
		a.ok(errors.Join(d.ZeroAt(0, 4096), d.Close()))
		for i := range byte(3) {
			a.write("db", 8192, noise(i, 4096))
			b.pull(mirror.Updated)
			b.equal("db")
		}
	})
}

// The rounds of a site whose clock jumps by years are neither skipped nor kept.
func TestWrongClock(t *testing.T) {
	small(t, func(a, b *site) {
		a.create("db", object)
		for i, years := range []int{5, -5, 0} {
			a.write("db", 0, noise(byte(i), 4096))
			a.do(state.Command{Time: time.Now().AddDate(years, 0, 0), MirrorSnapshot: &state.MirrorSnapshot{Set: set, Peer: b.m().Site()}})
			time.Sleep(time.Second)
			a.write("db", 4096, noise(byte(i), 4096))
			b.pull(mirror.Updated)
			b.equal("db")
			time.Sleep(time.Minute)
			if st := b.status(); *st.Lag < 60 || *st.Lag > 62 || len(a.m().Snapshots("db")) != 1 {
				a.Errorf("%d years off: the lag is %s, and there are %d snapshots", years, st.LagText(), len(a.m().Snapshots("db")))
			}
		}
	})
}

// The survivor of a rescue has an unconfirmed round, and has missed two later ones (M5).
func TestRescuedSiteDiscardsNothing(t *testing.T) {
	twoSites(t, world.Options{MinCopies: 1}, world.Options{Nodes: 1}, func(a, b *site) {
		rounds := func(first byte) {
			for i := range byte(3) {
				a.write("db", 0, noise(first+i, 4096))
				b.pull(mirror.Updated)
			}
		}
		a.create("db", object)
		b.pull(mirror.Updated)
		a.write("db", 0, noise(1, 4096))
		a.do(state.Command{MirrorSnapshot: &state.MirrorSnapshot{Set: set, Peer: b.m().Site()}})
		time.Sleep(5 * time.Second)
		survivor := a.w.Machine(2)
		survivor.Kill()
		time.Sleep(10 * time.Second)
		rounds(2)
		lost := a.contents("db")
		a.user.Close()
		a.w.Kill(world.Kill, a.w.Others(survivor)...)
		survivor.Start()
		await(a, "the site is rescued", func() bool { _, err := survivor.Rescue(); return err == nil })
		a.user, b.line.first = a.w.Program("later"), survivor.Host
		rounds(5)
		b.equal("db")
		if kept := b.tagged("db", "before-rescue-"); len(kept) != 1 || !bytes.Equal(b.contents(kept[0].Address()), lost) {
			a.Errorf("the standby keeps %d snapshots from before the rescue, and not the lost writes alone", len(kept))
		}
	})
}

// One round takes a cancelled move back, even if nothing was written.
func TestMoveAfterACancelledOne(t *testing.T) {
	small(t, func(a, b *site) {
		a.create("db", object)
		b.pull(mirror.Updated)
		insist(a, "demote", (*manage.Manager).DemoteMirror, request)
		b.pull(mirror.Updated)
		insist(a, "cancel", (*manage.Manager).PromoteMirror, manage.PromoteRequest{Set: set, Force: true})
		if _, err := a.admin().DemoteMirror(a.w.Ctx, request); err == nil {
			a.Fatalf("the set was demoted again, and the standby is %s", b.status().Condition)
		}
		b.pull(mirror.Updated)
		a.write("db", 0, noise(1, 4096))
		insist(a, "demote again", (*manage.Manager).DemoteMirror, request)
		b.pull(mirror.Updated)
		insist(b, "promote", (*manage.Manager).PromoteMirror, manage.PromoteRequest{Set: set})
		b.equal("db")
	})
}

// The round after a yield renames one VDI, and moves another one aside.
func TestStatusFindsDivergedSnapshots(t *testing.T) {
	small(t, func(a, b *site) {
		a.create("db", object)
		a.create("www", object)
		b.pull(mirror.Updated)
		insist(b, "promote", (*manage.Manager).PromoteMirror, manage.PromoteRequest{Set: set, Force: true})
		b.rename("www", "web")
		b.configure("db", state.MirrorSetting, "")
		b.configure("db", state.MirrorSetting, set)
		a.ok(a.admin().Call(a.w.Ctx, "POST", "/v1/mirrors/shop/yield?force=1", nil, nil))
		a.pull(mirror.Updated)
		st := a.status()
		if len(st.Yielded) != 2 || !strings.HasPrefix(st.Yielded[0], "db-left-") || !strings.HasPrefix(st.Yielded[1], "web:diverged-") {
			a.Fatalf("the status lists %q", st.Yielded)
		}
		if _, next := st.KeptAdvice(); !strings.Contains(next, st.Yielded[0]) || strings.Contains(next, st.Yielded[1]) {
			a.Errorf("the advice for the old copy is %q", next)
		}
	})
}

// aborting is a cluster that aborts every snapshot.
type aborting struct {
	manage.Cluster
	tries *int
}

func (c aborting) Propose(context.Context, *state.Command) (state.Result, error) {
	*c.tries++
	return state.Result{}, manage.Refuse(syscall.EBUSY, manage.SnapshotAborted, "aborted")
}

func TestAbortedRoundIsNotRepeatedAtOnce(t *testing.T) {
	small(t, func(a, b *site) {
		a.create("db", object)
		source, tries := mirror.NewSource(nil), 0
		r := manage.OfferRequest{Set: set, Peer: b.m().Site(), Standby: state.MirrorSet{Role: state.MirrorStandby}}
		for range 15 {
			source.Offer(a.w.Ctx, manage.PullSite{Cluster: aborting{a.admin(), &tries}}, r)
			time.Sleep(5 * time.Second)
		}
		if tries != 2 {
			a.Errorf("%d snapshots were begun in 75 s", tries)
		}
	})
}
