package simulation

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

const healTime = 90 * time.Second

// conclude checks, with everything mended, that nothing is stuck, lost, different or left behind.
func (w *sim) conclude() {
	quiet := make(chan struct{})
	watched := make(chan struct{})
	go func() { defer close(watched); w.watch(quiet) }()
	defer func() { close(quiet); <-watched }()
	if !w.until(healTime, "every group is whole", w.WholeNow) {
		return
	}
	w.addNodesForTransfers()
	if !w.until(healTime, "every disk has its copies", func() bool { return len(w.Map().Transfers) == 0 }) {
		return
	}
	close(w.stop)
	done := make(chan struct{})
	go func() { w.wg.Wait(); close(done) }()
	select {
	case <-done:
	case <-time.After(healTime):
		w.Dump()
		w.t.Errorf("a request is not answered though nothing is wrong any more: %v", w.unanswered())
		return
	}
	var exported contents
	if w.rng.IntN(3) == 0 { // once more, when nobody is there to send anything again
		w.event("the last power cut")
		w.end(world.Power, w.machines...)
		exported = w.export()
		for _, m := range w.machines {
			if !m.gone {
				m.run()
			}
		}
		if !w.until(healTime, "every group is whole after the last power cut", w.WholeNow) {
			return
		}
	}
	if exported == nil {
		exported = w.export()
	}
	if !w.until(healTime, "the level can be raised", func() bool { return w.upgrade(w.rng) == nil && w.Map().AtLevel(state.NewestLevel) }) {
		return
	}
	for _, v := range w.volumes {
		w.until(healTime, "no host has "+v.name, func() bool { return w.revokeHosts(v.name) })
	}
	read := w.finalReads()
	w.compareExport(exported, read)
	w.compareSites(read)
	w.judgeImports()
	w.equal()
	w.stripesMatch()
	w.agree()
	w.collected()
	w.stripesMatch()
}

// unanswered names the clients that still run.
func (w *sim) unanswered() (clients []string) {
	for _, s := range w.slots {
		if s.mu.Lock(); s.p != nil && !s.p.dead.Load() {
			clients = append(clients, s.p.host+" of "+s.v.name)
		}
		s.mu.Unlock()
	}
	return clients
}

// finalReads looks at every volume and snapshot once more.
func (w *sim) finalReads() contents {
	read := contents{}
	for _, v := range w.volumes {
		if v.closed {
			continue
		}
		e := &event{kind: wire.KindRead, first: 0, last: len(v.regs), call: w.seq.Add(1), what: "at the end"}
		got, ok := w.read(v, v.name, "", 60*time.Second)
		if !ok {
			w.t.Errorf("%s cannot be read at the end", v.name)
			continue
		}
		e.got, e.ret = got, w.seq.Add(1)
		v.begin(e)
		read[v.name] = got
	}
	for _, s := range w.snapshots {
		if !w.hold(s, 60*time.Second) {
			w.t.Errorf("snapshot %s of %s cannot be read at the end", s.tag, s.v.name)
		}
		read[s.export()] = s.got
	}
	for _, s := range append(w.old, w.snapshots...) {
		if s.got != nil {
			s.v.begin(s.e)
		}
	}
	return read
}

// equal compares all replicas byte by byte (invariant 11).
func (w *sim) equal() {
	for _, m := range w.machines {
		n := m.Node()
		if n == nil {
			continue
		}
		err := n.Engine().Check(context.Background(), nil, func(p replica.CheckProgress) {
			for _, f := range p.Findings {
				w.t.Errorf("%s finds: %s", m.Host, f)
			}
		})
		if err != nil {
			w.t.Errorf("compare replicas on %s: %v", m.Host, err)
		}
	}
}

// scrub has all disks read through from their beginning, now and fast.
func (w *sim) scrub() {
	was := map[*objstore.Store]int64{}
	for range 400 {
		again := false
		for _, m := range w.machines {
			n := m.Node()
			if n == nil {
				continue
			}
			for _, st := range n.Stores() {
				rounds := st.Scrub().Rounds
				if _, known := was[st]; !known {
					was[st] = rounds
				}
				// the first one may have been under way
				if rounds < was[st]+2 && st.Err() == nil && len(held(st)) > 0 {
					st.SetScrubRate(1 << 40) // until the daemon looks again
					st.SetScrubPeriod(0)
					again = true
				}
			}
		}
		if !again {
			return
		}
		time.Sleep(50 * time.Millisecond)
	}
	w.t.Error("the disks were not scrubbed")
}

// noteScrubs notes a periodic scrub that has come round.
func (w *sim) noteScrubs() {
	for _, m := range w.Machines() {
		if n := m.Node(); n != nil && slices.ContainsFunc(n.Stores(), func(st *objstore.Store) bool { return st.Scrub().Rounds > 0 }) {
			w.uses(scrubbing)
		}
	}
}

// held are the objects that a store holds.
func held(st *objstore.Store) (list []objstore.Key) {
	for _, id := range st.Groups() {
		st.Group(id).Objects(0, func(o objstore.ObjectInfo) bool {
			list = append(list, o.Key)
			return true
		})
	}
	return list
}

// agree has all nodes at the same index with the same state.
func (w *sim) agree() {
	same := func() bool {
		m := w.Map()
		for _, x := range w.machines {
			if n := x.Node(); n != nil && n.Map().Index != m.Index {
				return false
			}
		}
		return true
	}
	if !w.until(10*time.Second, "all nodes have the newest map", same) {
		return
	}
	var want []byte
	for _, x := range w.machines {
		n := x.Node()
		if n == nil {
			continue
		}
		got, err := state.EncodeMap(n.Map())
		if err != nil {
			w.t.Error(err)
		}
		if want == nil {
			want = got
		} else if !bytes.Equal(got, want) {
			w.t.Errorf("%s has another map at the same index", x.Host)
		}
	}
}

// collected deletes everything and waits until nothing is left of it on any disk.
func (w *sim) collected() {
	w.NoTrash()
	for _, d := range w.Map().VDIs {
		if d.State == state.Deleted || d.Name == "" {
			continue
		}
		snap := ""
		if d.State == state.Frozen {
			snap = fmt.Sprint(d.SnapID)
		}
		res, err := w.Try(20*time.Second, &state.Command{DeleteVDI: &state.DeleteVDI{Name: d.Name, Snap: snap, Force: true}})
		if err != nil && (res.Code != state.Missing || d.Mirror == "") { // a mirror deletes its own snapshots too
			w.t.Errorf("delete %s:%s: %v", d.Name, snap, err)
		}
	}
	left := func() (list []string) {
		for _, v := range w.Map().VDIs {
			list = append(list, fmt.Sprintf("vid %06x (%s) in the directory", v.Vid, v.Name))
		}
		for _, m := range w.machines {
			n := m.Node()
			if n == nil {
				continue
			}
			for _, st := range n.Stores() {
				for _, id := range st.Groups() {
					st.Group(id).Objects(0, func(o objstore.ObjectInfo) bool {
						list = append(list, fmt.Sprintf("object %v in group %d on %s", o.Key, id, m.Host))
						return true
					})
				}
			}
		}
		return list
	}
	if !w.until(healTime, "what is deleted is collected", func() bool { return len(left()) == 0 }) {
		for _, l := range left() {
			w.t.Log(l)
		}
	}
}

// endAll stops everything that runs.
func (w *sim) endAll() {
	select {
	case <-w.stop:
	default:
		close(w.stop)
	}
	w.ended = w.Now().Round(time.Millisecond)
	w.Net.HealAll()
	for _, s := range w.slots {
		s.mu.Lock()
		if s.p != nil {
			s.p.kill()
		}
		s.mu.Unlock()
	}
	w.End()
	if w.standby != nil {
		w.standby.End()
	}
	w.wg.Wait()
}

// badSnapshots are those that hold no single point in time: a write is in one, and one that was
// answered before it began is not.
func (w *sim) badSnapshots() (bad []string) {
	for _, s := range append(w.old, w.snapshots...) {
		if s.got == nil || len(w.losses) > 0 {
			continue
		}
		v := s.v
		by := map[uint64]*event{}
		for _, e := range v.events {
			if e.kind == wire.KindWrite {
				by[e.value] = e
			}
		}
		for i := range v.regs {
			b := by[s.got[i]]
			if b == nil {
				continue
			}
			for j := range v.regs {
				in := by[s.got[j]]
				if in == nil || in.ret == 0 {
					continue
				}
				for _, a := range v.events {
					if a.writes() && a.first <= j && j < a.last && a.ret != 0 && a.ret < b.call && in.ret < a.call && a.value != in.value {
						bad = append(bad, fmt.Sprintf("snapshot %s of %s: has %d at %d, but at %d %d instead of %d, which was answered before %d was asked for", s.tag, v.name,
							b.value, v.regs[i].off, v.regs[j].off, in.value, a.value, b.value))
					}
				}
			}
		}
	}
	return bad
}
