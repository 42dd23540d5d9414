package world

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/consensus"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// stripes is one block in each object of a VDI, so that all groups have some of it.
type stripes [][]byte

const stripeCount = 32

func (w *World) createStriped(name string) { w.Create(name, stripeCount<<22) }

// writeStripes writes random stripes, and does not flush them.
func writeStripes(t *testing.T, d *Disk, seed byte) (s stripes) {
	t.Helper()
	r := rand.NewChaCha8([32]byte{seed})
	for i := range int64(stripeCount) {
		s = append(s, make([]byte, 4096))
		r.Read(s[i])
		if _, err := d.WriteAt(s[i], i<<22); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

// storeStripes opens a VDI through a machine, writes stripes, and closes it.
func storeStripes(t *testing.T, m *Machine, name string, seed byte) stripes {
	t.Helper()
	d := m.Disk(name)
	s := writeStripes(t, d, seed)
	if err := errors.Join(d.Flush(), d.Close()); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s stripes) areIn(d *Disk, when string) {
	d.w.T.Helper()
	for i, want := range s {
		d.Holds(want, int64(i)<<22, when)
	}
}

func (s stripes) areOn(m *Machine, export, when string) {
	m.w.T.Helper()
	d := m.Disk(export)
	defer d.Close()
	s.areIn(d, when)
}

// lose ends machines in one instant, and waits until the others have no lease.
func (w *World) lose(machines ...*Machine) {
	w.T.Helper()
	w.Pass(time.Second)
	w.Kill(Power, machines...)
	w.untilNoLease(w.Others(machines...)...)
}

func (w *World) untilNoLease(machines ...*Machine) {
	w.T.Helper()
	w.Until(time.Minute, "the leases have ended", func() bool {
		return !slices.ContainsFunc(machines, func(m *Machine) bool { _, serves := m.Serves(); return serves })
	})
}

func mustRescue(t *testing.T, m *Machine) rescue.Preview {
	t.Helper()
	p, err := m.Rescue()
	if err != nil {
		m.w.Dump()
		t.Fatalf("rescue on %s: %v", m.Host, err)
	}
	return p
}

func mustRejoin(t *testing.T, m *Machine) {
	t.Helper()
	time.Sleep(5 * time.Second)
	if !m.Superseded() {
		t.Fatalf("%s is not superseded (it ended with %v)", m.Host, m.Err())
	}
	if err := m.Rejoin(); err != nil {
		t.Fatalf("join of %s: %v", m.Host, err)
	}
}

func conditionOf(m *Machine) manage.Told {
	told, _ := m.Admin().Condition(m.w.Ctx)
	return told
}

func wantRefusal(t *testing.T, err error, words string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), words) {
		t.Errorf("got %v, want a refusal with %q", err, words)
	}
}

// TestRescueFromOneOfThree: a client's unflushed writes, a snapshot and its origin survive the loss
// of two nodes, and two new nodes make the cluster healthy again.
func TestRescueFromOneOfThree(t *testing.T) {
	for _, o := range []Options{{}, {Secure: true}, {Level: state.OldestLevel}} {
		t.Run(fmt.Sprintf("level %d, secure %v", o.Level, o.Secure), func(t *testing.T) {
			Run(t, o, func(t *testing.T, w *World) {
				survivor, lost := w.Machine(1), w.Others(w.Machine(1))
				w.createStriped("vm")
				monday := storeStripes(t, survivor, "vm", 1)
				vid := w.Snapshot("vm", "monday")
				guest := w.Program("guest").Disk("vm")
				unflushed := writeStripes(t, guest, 2)
				_, err := survivor.Rescue()
				wantRefusal(t, err, "has a quorum")

				w.lose(lost...)
				before := w.Map()
				w.Until(time.Minute, "the advice names the rescue", func() bool { return strings.Contains(conditionOf(survivor).Next, "sheep cluster rescue") })
				survivor.CutPower() // it forgets how much of its log is committed, and some unflushed writes
				survivor.Start()
				p := mustRescue(t, survivor)
				want := []rescue.VDI{{Name: "vm", Size: stripeCount << 22, Fate: rescue.Unconfirmed}, {Name: "vm:monday", Size: stripeCount << 22, Fate: rescue.Intact}}
				if len(p.Survivors) != 1 || len(p.Lost) != 2 || p.Groups.ReadOnly != 16 || !slices.Equal(p.VDIs, want) {
					t.Errorf("preview %+v", p)
				}
				m := w.Map()
				if !state.Related(m.Cluster, before.Cluster) || m.Level() != before.Level() || m.OriginOf(m.VDI(vid)) != before.OriginOf(before.VDI(vid)) {
					t.Errorf("cluster %s at level %d, origin %s; before %s", m.Cluster, m.Level(), m.OriginOf(m.VDI(vid)), before.Cluster)
				}
				monday.areOn(survivor, "vm:monday", "on the lone survivor")

				for _, m := range lost {
					m.Replace()
					m.Start()
				}
				unflushed.areIn(guest, "after the rescue")
				latest := writeStripes(t, guest, 3)
				for _, n := range p.Lost {
					w.Propose(&state.Command{NodeOut: &state.NodeOut{Node: n.ID, Remove: true}})
				}
				w.Until(time.Minute, "three nodes vote", func() bool { return len(survivor.Node().Voters()) == 3 })
				w.Whole()
				survivor.Scrap()
				latest.areIn(guest, "on the new nodes")
				monday.areOn(lost[0], "vm:monday", "on the new nodes")
			})
		})
	}
}

// TestN1NewestLogWins: the command is given on a survivor that has missed a snapshot.
func TestN1NewestLogWins(t *testing.T) {
	Run(t, Options{Nodes: 5, Copies: 5, MinCopies: 1}, func(t *testing.T, w *World) {
		behind, ahead := w.Machine(0), w.Machine(1)
		w.Until(time.Minute, "all vote", func() bool { return len(behind.Node().Voters()) == 5 })
		w.createStriped("vm")
		storeStripes(t, ahead, "vm", 1)
		behind.Kill()
		w.Snapshot("vm", "missed")
		latest := storeStripes(t, ahead, "vm", 2)
		w.lose(w.Others(behind, ahead)...)
		behind.Start()
		p := mustRescue(t, behind)
		if len(p.Survivors) != 2 || !slices.ContainsFunc(p.Survivors, func(n rescue.Node) bool { return n.Founder && n.Addr == ahead.Host+Port }) {
			t.Errorf("survivors %+v", p.Survivors)
		}
		latest.areOn(behind, "vm", "after the rescue")
		w.Whole()
	})
}

// TestN2N3OldMajorityKeepsRunning: a minority is rescued while the majority writes on. The
// majority is switched off, and stays out of service when the network is back. Nothing of its
// history crosses, and its nodes can join.
func TestN2N3OldMajorityKeepsRunning(t *testing.T) {
	for _, secure := range []bool{false, true} {
		t.Run(fmt.Sprint("secure ", secure), func(t *testing.T) {
			Run(t, Options{Secure: secure, MinCopies: 1}, func(t *testing.T, w *World) {
				alone, old := w.Machine(0), w.Others(w.Machine(0))
				w.createStriped("vm")
				storeStripes(t, alone, "vm", 1)
				vid := w.Map().Working("vm").Vid
				alone.Isolate()
				w.Net.Cut("guest", alone.Host)
				w.untilNoLease(alone)
				guest := w.Program("guest").Disk("vm")
				writeStripes(t, guest, 2)
				w.Snapshot("vm", "monday")
				w.Create("theirs", 1<<20)
				theirs := w.Map()

				mustRescue(t, alone)
				ours := storeStripes(t, alone, "vm", 3)
				if _, err := alone.Node().Propose(w.Ctx, &state.Command{Time: time.Now(), CloseVDI: &state.CloseVDI{Name: "vm", Tag: "monday"}}); err != nil {
					t.Fatal(err)
				}
				writeStripes(t, guest, 4)
				time.Sleep(time.Second)
				if m := w.Map(); m.VDI(vid).State != state.Frozen || m.OriginOf(m.VDI(vid)) == theirs.OriginOf(theirs.VDI(vid)) {
					t.Errorf("two different snapshots have the origin %s", m.OriginOf(m.VDI(vid)))
				}

				w.Kill(Power, old...)
				w.Net.HealAll()
				for _, m := range old {
					m.Start()
				}
				time.Sleep(10 * time.Second)
				if _, err := guest.WriteAt(make([]byte, 4096), 0); !errors.Is(err, syscall.EIO) || !strings.Contains(err.Error(), "was rescued") {
					t.Errorf("a client of the lost history writes: %v", err)
				}
				for _, m := range old {
					m.CutPower() // it stays superseded
					m.Start()
					w.Pass(3 * time.Second)
					if _, serves := m.Serves(); serves || conditionOf(m).Is != manage.Superseded || !m.Node().RescuePending().Successor.Diverged {
						t.Fatalf("%s: serves %v, %+v", m.Host, serves, conditionOf(m))
					}
					_, err := m.Rescue()
					wantRefusal(t, err, "--join")
					_, err = m.Admin().RescueCancel(w.Ctx)
					wantRefusal(t, err, "the rescue is complete")
				}
				for _, m := range old {
					mustRejoin(t, m)
				}
				w.Whole()
				w.Until(time.Minute, "three nodes vote", func() bool { return len(alone.Node().Voters()) == 3 })
				alone.Scrap()
				ours.areOn(old[0], "vm", "on the nodes that joined")
				ours.areOn(old[1], "vm:monday", "on the nodes that joined")
				if w.Map().Working("theirs") != nil {
					t.Error("a VDI of the lost history is in the rescued cluster")
				}
			})
		})
	}
}

// TestN3TermsRiseAboveTheLostSide: the rescued cluster uses no term that the old majority has used.
func TestN3TermsRiseAboveTheLostSide(t *testing.T) {
	Run(t, Options{MinCopies: 1}, func(t *testing.T, w *World) {
		before := w.Map()
		alone := w.Machine(0)
		alone.Isolate()
		w.untilNoLease(alone)
		for range 3 { // each restart uses up terms
			w.Machine(1).Kill()
			w.Machine(1).Start()
			w.Until(time.Minute, "the majority serves", func() bool { return w.AllServe(w.Others(alone)...) && w.Served() })
		}
		theirs := w.Map()
		mustRescue(t, alone)
		for i, g := range w.Map().Groups {
			if g.Term <= theirs.Groups[i].Term || theirs.Groups[i].Term == before.Groups[i].Term {
				t.Errorf("group %d: term %d; the lost side went from %d to %d", i, g.Term, before.Groups[i].Term, theirs.Groups[i].Term)
			}
		}
		w.Kill(Vanish, w.Others(alone)...)
	})
}

// TestN5LateNodeBringsItsCopies: groups that no survivor has wait. A node that returns with the
// same history serves them again; one that has seen more serves them only by force.
func TestN5LateNodeBringsItsCopies(t *testing.T) {
	for _, diverged := range []bool{false, true} {
		t.Run(fmt.Sprint("diverged ", diverged), func(t *testing.T) {
			Run(t, Options{Copies: 1}, func(t *testing.T, w *World) {
				survivor, late := w.Machine(0), w.Others(w.Machine(0))
				w.createStriped("vm")
				data := storeStripes(t, survivor, "vm", 1)
				w.Pass(time.Second)
				if diverged {
					survivor.Isolate()
					w.untilNoLease(survivor) // as the leader it would take the command into its log
					w.Create("theirs", 1<<20)
				}
				w.lose(late...)
				w.Net.HealAll()
				p := mustRescue(t, survivor)
				if v := p.VDIs[0]; v.Fate != rescue.Missing || v.MissingBytes == 0 || v.MissingBytes >= v.Size || p.Groups.Missing == 0 {
					t.Errorf("preview %+v", p)
				}
				for _, m := range late {
					m.Start()
					mustRejoin(t, m)
				}
				w.Pass(time.Minute)
				var waiting []state.GroupTerm
				for _, g := range w.Map().Groups {
					if g.Lost() {
						waiting = append(waiting, state.GroupTerm{Group: g.ID, Term: g.Term})
					}
				}
				if diverged && len(waiting) != p.Groups.Missing || !diverged && len(waiting) > 0 {
					t.Fatalf("%d groups wait for force; the survivor lacked %d", len(waiting), p.Groups.Missing)
				}
				if diverged {
					w.Propose(&state.Command{Force: &state.Force{Groups: waiting}})
				}
				data.areOn(survivor, "vm", "with the late nodes")
				w.Whole()
				w.Pass(5 * time.Second)
				for _, m := range w.Machines() {
					if names, _ := m.FS().ReadDir("/disk0/epoch"); slices.Contains(names, "rescue.json") {
						t.Errorf("%s still has a rescue file", m.Host)
					}
				}
			})
		})
	}
}

// TestN5UnknownLayersAreKept: a replica of release 0.2 may have data that is ahead of its log.
func TestN5UnknownLayersAreKept(t *testing.T) {
	Run(t, Options{MinCopies: 1}, func(t *testing.T, w *World) {
		survivor := w.Machine(0)
		w.createStriped("vm")
		storeStripes(t, survivor, "vm", 1)
		w.Pass(time.Second)
		stored, err := consensus.ReadMedium(survivor.Log())
		if err != nil {
			t.Fatal(err)
		}
		w.Snapshot("vm", "monday")
		unknown := w.Map().Working("vm")
		storeStripes(t, survivor, "vm", 2)
		w.Kill(Power)
		if err := survivor.Log().CutAfter(stored.Index); err != nil {
			t.Fatal(err)
		}
		survivor.FS().Remove("/disk0/epoch/applied.json")
		survivor.DropSavedMaps()
		survivor.Start()
		w.Pass(time.Second)

		want := []state.Layer{{Vid: unknown.Vid, Gen: unknown.Gen, Bytes: stripeCount * 4096}}
		if p := mustRescue(t, survivor); !slices.Equal(p.Layers, want) {
			t.Fatalf("layers %+v, want %+v", p.Layers, want)
		}
		w.Until(time.Minute, "the groups are served", w.Served)
		w.Snapshot("vm", "tuesday") // would get the unknown layer's vid
		storeStripes(t, survivor, "vm", 3).areOn(survivor, "vm", "beside the unknown layer")
		w.Add().Start()
		w.Until(time.Minute, "a new node serves", func() bool { return w.AllServe(survivor, w.Machine(3)) })
		w.Whole()
		w.Pass(10 * time.Second)
		if usage, err := survivor.Admin().Usage(w.Ctx, true); err != nil || usage[unknown.Vid] != want[0].Bytes {
			t.Errorf("the unknown layer has %d bytes left (%v)", usage[unknown.Vid], err)
		}
	})
}

// TestRescueOfTwoNodes: the survivor has every entry, so a client continues even if the survivor
// does not know how much was committed.
func TestRescueOfTwoNodes(t *testing.T) {
	Run(t, Options{Nodes: 2}, func(t *testing.T, w *World) {
		survivor, partner := w.Machine(0), w.Machine(1)
		w.createStriped("vm")
		guest := w.Program("guest").Disk("vm")
		data := writeStripes(t, guest, 1)
		w.Kill(Power)
		survivor.Start()
		if p := mustRescue(t, survivor); !p.Complete || p.Groups.ReadOnly != 0 {
			t.Errorf("preview %+v", p)
		}
		data.areIn(guest, "after the rescue")
		data = writeStripes(t, guest, 2)
		partner.Start()
		mustRejoin(t, partner)
		w.Whole()

		// Once more, the other way round.
		w.Until(time.Minute, "both vote", func() bool { return len(partner.Node().Voters()) == 2 })
		w.lose(survivor)
		mustRescue(t, partner)
		data.areIn(guest, "after the second rescue")
		survivor.Start()
		mustRejoin(t, survivor)
		w.Whole()
	})
}

// TestRescueKeepsTrashAndTransfers: the quorum is lost while a VDI changes its number of copies,
// and another is in the trash.
func TestRescueKeepsTrashAndTransfers(t *testing.T) {
	// From 4 copies to 3, on three nodes: the survivor is in every group of both pools.
	Run(t, Options{Trash: true, Copies: 4}, func(t *testing.T, w *World) {
		survivor, lost := w.Machine(0), w.Others(w.Machine(0))
		w.createStriped("moving")
		w.createStriped("deleted")
		moving, deleted := storeStripes(t, survivor, "moving", 1), storeStripes(t, survivor, "deleted", 2)
		w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "deleted"}})
		w.Propose(&state.Command{AlterCopy: &state.AlterCopy{Name: "moving", Copies: 3}})
		w.Kill(Power, lost...)
		w.untilNoLease(survivor)
		mustRescue(t, survivor)
		if len(w.Map().Transfers) == 0 {
			t.Fatal("the transfer ended before the nodes were lost")
		}
		for _, m := range lost {
			m.Replace()
			m.Start()
		}
		w.Until(5*time.Minute, "the transfer ends", func() bool { return len(w.Map().Transfers) == 0 })
		w.Propose(&state.Command{Undelete: &state.Undelete{Name: "deleted"}})
		moving.areOn(survivor, "moving", "after its transfer")
		deleted.areOn(survivor, "deleted", "back from the trash")
		w.Whole()
	})
}

// TestMalformedRescueRequests: they are refused, and the node keeps serving.
func TestMalformedRescueRequests(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		n, callers := w.Machine(0).Node(), wire.NewCallers(w.Net.Host("test"))
		defer callers.Close()
		ours := fmt.Sprintf(`"cluster":%q`, n.Cluster())
		for request, want := range map[string]string{
			`{"op":`:                     "unexpected end",
			`{"op":"cancel"}`:            "belongs to cluster",
			`{"op":"fly",` + ours + `}`:  "no rescue request",
			`{"op":"plan",` + ours + `}`: "does not name",
			`{"op":"plan",` + ours + `,"plan":{"survivors":[{"uuid":"` + n.UUID() + `"}]}}`: "has a quorum",
		} {
			_, answer, err := callers.Do(w.Ctx, n.Addr(), wire.Header{Kind: wire.KindRescue}, []byte(request))
			if err != nil || !strings.Contains(string(answer), want) {
				t.Errorf("%s: %s, %v; want %q", request, answer, err, want)
			}
		}
		if w.Pass(time.Second); w.Machine(0).Node() != n || !w.AllServe() {
			t.Error("the node restarted, or does not serve")
		}
	})
}

// twoOfFive runs f on a cluster of five nodes, of which two are left.
func twoOfFive(t *testing.T, f func(t *testing.T, w *World, a, b *Machine, data stripes)) {
	Run(t, Options{Nodes: 5, Copies: 5, Groups: 2}, func(t *testing.T, w *World) {
		a, b := w.Machine(0), w.Machine(1)
		w.Until(time.Minute, "all vote", func() bool { return len(a.Node().Voters()) == 5 })
		w.createStriped("vm")
		data := storeStripes(t, a, "vm", 1)
		w.lose(w.Others(a, b)...)
		w.Pass(3 * time.Second)
		f(t, w, a, b, data)
	})
}

// oneRescue checks that both survivors end up in one cluster, which was rescued once.
func oneRescue(t *testing.T, w *World, a, b *Machine, data stripes) {
	t.Helper()
	w.Until(time.Minute, "both survivors serve", func() bool { return w.AllServe(a, b) })
	if x, y := a.Node().Map(), b.Node().Map(); x.Cluster != y.Cluster || len(x.Rescues) != 1 || len(x.Rescues[0].Survivors) != 2 {
		t.Fatalf("clusters %s and %s, rescues %+v", x.Cluster, y.Cluster, x.Rescues)
	}
	data.areOn(b, "vm", "after the rescue")
	w.Whole()
}

// TestN4PowerCutDuringRescue cuts the power of each survivor at every call that changes the files
// of a rescue. The same command, or nothing at all, completes it.
func TestN4PowerCutDuringRescue(t *testing.T) {
	tier.Long(t)
	for victim := range 2 {
		for cutAt, reached := int64(1), true; reached; cutAt++ {
			twoOfFive(t, func(t *testing.T, w *World, a, b *Machine, data stripes) {
				if reached = rescueWithCut(w, a, w.Machine(victim), cutAt); !reached && cutAt < 10 {
					t.Errorf("a rescue makes only %d calls", cutAt)
				}
				w.Pass(5 * time.Second)
				if !state.Related(a.Node().Cluster(), state.BaseIdentity(a.Node().Cluster())) {
					mustRescue(t, a)
				}
				oneRescue(t, w, a, b, data)
			})
			if t.Failed() {
				t.Fatalf("with a power cut of n%d at call %d", victim, cutAt)
			}
		}
	}
}

// rescueWithCut begins a rescue, and reports whether the victim got as far as that call.
func rescueWithCut(w *World, asked, victim *Machine, cutAt int64) (reached bool) {
	var calls atomic.Int64
	victim.Disturb(func(op, name string) error {
		changes := slices.Contains([]string{"write", "datasync", "rename", "exchange", "remove", "syncdir"}, op)
		ours := strings.HasSuffix(name, "/epoch") || strings.Contains(name, "rescue.json") || strings.Contains(name, "node.json")
		if calls.Load() >= cutAt || changes && ours && calls.Add(1) == cutAt {
			return syscall.EIO // nothing more reaches the drive until the power is cut
		}
		return nil
	})
	defer victim.Disturb(nil)
	if p, err := asked.Admin().RescuePreview(w.Ctx); err == nil {
		asked.Admin().Rescue(w.Ctx, p)
	}
	w.Until(time.Minute, "the call, or the rescue's end", func() bool {
		return calls.Load() >= cutAt || len(w.Map().Rescues) > 0 && w.AllServe(w.Machine(0), w.Machine(1))
	})
	if calls.Load() < cutAt {
		return false
	}
	victim.CutPower()
	victim.Disturb(nil)
	victim.Start()
	return true
}

// TestTwoRescuesAtOnce gives the command on both survivors, at several distances in time.
func TestTwoRescuesAtOnce(t *testing.T) {
	for delay := time.Duration(0); delay < time.Second; delay += 125 * time.Millisecond {
		twoOfFive(t, func(t *testing.T, w *World, a, b *Machine, data stripes) {
			var errs [2]error
			var wg sync.WaitGroup
			wg.Go(func() { _, errs[0] = a.Rescue() })
			time.Sleep(delay)
			_, errs[1] = b.Rescue()
			if wg.Wait(); errs[0] != nil && errs[1] != nil {
				t.Fatalf("after %v both fail: %v", delay, errs)
			}
			oneRescue(t, w, a, b, data)
		})
	}
}

// TestN4WaitingSurvivorDoesNotVote: a survivor has the plan when the command is interrupted, and
// restarts. It stays out of the old raft until the rescue is cancelled.
func TestN4WaitingSurvivorDoesNotVote(t *testing.T) {
	twoOfFive(t, func(t *testing.T, w *World, a, b *Machine, data stripes) {
		p, err := a.Admin().RescuePreview(w.Ctx)
		if err != nil {
			t.Fatal(err)
		}
		first, second := a, b
		if p.Survivors[0].Addr != a.Host+Port {
			first, second = b, a
		}
		second.Disturb(func(op, name string) error {
			if op == "write" && strings.Contains(name, "rescue.json") {
				return syscall.ENOSPC
			}
			return nil
		})
		wantRefusal(t, first.Admin().Rescue(w.Ctx, p), "the rescue is interrupted")
		second.Disturb(nil)
		first.CutPower()
		first.Start()
		second.Kill()
		_, err = first.Rescue()
		wantRefusal(t, err, "Start the missing nodes")

		second.Start()
		w.Machine(2).Start()
		w.Pass(20 * time.Second)
		if w.Leader() != nil || conditionOf(first).Is != manage.Rescuing {
			t.Fatalf("a leader was elected with the vote of a node that waits for a rescue; %+v", conditionOf(first))
		}
		if r, err := second.Admin().RescueCancel(w.Ctx); err != nil || !slices.Equal(r.Nodes, []string{first.Host + Port}) {
			t.Fatalf("cancel: %+v, %v", r, err)
		}
		w.Until(time.Minute, "the old cluster serves", func() bool { return w.AllServe(a, b, w.Machine(2)) })
		if data.areOn(first, "vm", "in the old cluster"); len(w.Map().Rescues) > 0 {
			t.Error("the cluster was rescued")
		}
	})
}

// TestRescueWithASurvivorThatHasNoLog: its data counts, and its log does not.
func TestRescueWithASurvivorThatHasNoLog(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		a, b := w.Machine(0), w.Machine(1)
		w.createStriped("vm")
		data := storeStripes(t, a, "vm", 1)
		w.Pass(time.Second)
		w.Kill(Power)
		a.Log().Lose()
		a.Start()
		_, err := a.Rescue()
		wantRefusal(t, err, "sheep disk export")
		b.Start()
		w.Pass(5 * time.Second)
		if p := mustRescue(t, a); !slices.ContainsFunc(p.Survivors, func(n rescue.Node) bool { return n.NoLog && n.Addr == a.Host+Port }) {
			t.Errorf("survivors %+v", p.Survivors)
		}
		oneRescue(t, w, a, b, data)
	})
}

// TestRescueGivesUpANodeAheadOfAllLogs: a node has merged a snapshot away, and then lost the log
// that said so. Its copies must not replace those of the survivor whose map still has the snapshot.
func TestRescueGivesUpANodeAheadOfAllLogs(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		behind, ahead := w.Machine(0), w.Machine(1)
		w.createStriped("vm")
		monday := storeStripes(t, ahead, "vm", 1)
		w.Snapshot("vm", "monday")
		storeStripes(t, ahead, "vm", 2)
		w.Pass(time.Second)
		behind.Kill()
		w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm", Snap: "monday"}})
		w.Until(time.Minute, "the snapshot is merged", func() bool { return len(w.Map().VDIs) == 1 })
		w.Pass(5 * time.Second)
		w.Kill(Power, ahead, w.Machine(2))
		ahead.Log().Lose()
		ahead.Start()
		behind.Start()
		w.Pass(5 * time.Second)
		if p := mustRescue(t, behind); len(p.Survivors) != 1 {
			t.Errorf("survivors %+v", p.Survivors)
		}
		mustRejoin(t, ahead)
		w.Pass(time.Minute)
		monday.areOn(ahead, "vm:monday", "after the rescue")
	})
}
