package node_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

func TestNewClusterBeginsAtTheNewestLevelOfAll(t *testing.T) {
	for _, old := range []bool{false, true} {
		world.Run(t, world.Options{LevelOne: old}, func(t *testing.T, w *world.World) {
			if got := w.Map().AtLevel(state.NewestLevel); got == old {
				t.Errorf("nodes of the first release: %v; level %d", old, w.Map().Level())
			}
		})
	}
}

// raise makes the command that raises the cluster's level.
func raise(w *world.World, level int) *state.Command {
	r := &state.Raise{Level: level}
	for _, n := range w.Map().Nodes {
		r.Members = append(r.Members, state.Member{Node: n.ID, Inc: n.Inc})
	}
	return &state.Command{Raise: r}
}

// TestProgramsBelowTheLevelAreRefused: while the cluster is at level 1, nodes and clients of the
// first release come as they always did. From then on they are refused in words.
func TestProgramsBelowTheLevelAreRefused(t *testing.T) {
	world.Run(t, world.Options{LevelOne: true}, func(t *testing.T, w *world.World) {
		// These are sent as the first release does, which says no level.
		register := func(uuid string) (r state.Result) {
			b, err := state.EncodeCommand(&state.Command{ID: uuid, Time: time.Now(), Register: &state.Register{UUID: uuid, Addr: uuid + ":7000", Inc: 7, Boot: "b"}})
			if err != nil {
				t.Fatal(err)
			}
			ans, m := ask(w, w.Leader(), wire.Header{Kind: wire.KindPropose, Flags: wire.FlagPassedOn}, b)
			if ans.Status != wire.StatusOK {
				t.Fatalf("register: %s %s", ans.Status, m)
			}
			if err := json.Unmarshal(m, &r); err != nil {
				t.Fatal(err)
			}
			return r
		}
		join := func(uuid string) (wire.Status, string) {
			who := wire.Who{UUID: uuid, Addr: uuid + ":7000", Cluster: w.Map().Cluster}
			ans, m := ask(w, w.Leader(), wire.Header{Kind: wire.KindJoin}, who.Append(nil))
			return ans.Status, string(m)
		}
		n := w.Machine(1).Node()
		if r := register("old1"); r.Code != state.OK {
			t.Errorf("register at level 1: %+v", r)
		}
		if s, m := join("old2"); s != wire.StatusOK {
			t.Errorf("join at level 1: %s %s", s, m)
		}
		f, _ := frames(w, w.Machine(1), 0)
		w.Pass(time.Second)
		if f.maps != 1 || len(n.Clients()) != 1 || n.Clients()[0].Level != 1 {
			t.Errorf("watch at level 1: %d maps, clients %+v", f.maps, n.Clients())
		}
		up := raise(w, 2)
		w.Create("a", 4096)
		w.Propose(&state.Command{OpenSess: &state.OpenSess{Name: "a", Client: "old", Owner: "sheep-nbd 7 on far", Holder: state.Member{Node: state.NoNode}}})
		keep := func(level uint64) {
			if ans, m := ask(w, w.Machine(0), wire.Header{Kind: wire.KindKeep, Term: level}, []byte("old")); ans.Status != wire.StatusOK {
				t.Errorf("keep: %s %s", ans.Status, m)
			}
		}
		keep(0)
		if r, err := w.Try(5*time.Second, up); r.Code != state.Busy || !strings.Contains(r.Error, "client sheep-nbd 7 on far uses VDI a and supports only level 1") {
			t.Errorf("raise over a client: %+v, %v", r, err)
		}
		keep(2)
		up.ID = ""
		w.Propose(up)
		const words = "the cluster is at level 2, the program of"
		if r := register("old3"); r.Code != state.Wrong || !strings.Contains(r.Error, words) {
			t.Errorf("register at level 2: %+v", r)
		}
		if s, m := join("old4"); s != wire.StatusInvalid || !strings.Contains(m, words) {
			t.Errorf("join at level 2: %s %s", s, m)
		}
		f, c := frames(w, w.Machine(1), 0)
		w.Pass(time.Second)
		if f.maps != 0 || !strings.Contains(f.refused, words) {
			t.Errorf("watch at level 2: %d maps, %q", f.maps, f.refused)
		}
		c.Close(nil)
		w.Until(10*time.Second, "all serve", func() bool { return w.AllServe() })
		w.Until(10*time.Second, "all have one map", w.Agree)
	})
}

// TestNodesEndWhereTheClusterIsBeyondThem: this program meets one of a release to come. It serves
// no more, and says what to do.
func TestNodesEndWhereTheClusterIsBeyondThem(t *testing.T) {
	run(t, 3, func(t *testing.T, w *world.World) {
		ctx, cancel := context.WithTimeout(w.Ctx, 2*time.Second)
		defer cancel()
		w.Machine(0).Node().Propose(ctx, raise(w, state.NewestLevel+1))
		gaveUp := func() (n int) {
			for _, m := range w.Machines() {
				if err := m.Err(); err == nil {
					continue
				} else if n++; !strings.Contains(err.Error(), fmt.Sprintf("raised to level %d, but this program supports up to %d: install a newer release", state.NewestLevel+1, state.NewestLevel)) {
					t.Errorf("%s says %v", m.Host, err)
				}
			}
			return n
		}
		// from whom the last one could hear of it
		w.Until(10*time.Second, "a majority has ended", func() bool { return gaveUp() >= 2 })
		w.Pass(5 * time.Second)
		for _, m := range w.Machines() {
			if self, serves := m.Serves(); serves {
				t.Errorf("%s serves as %+v", m.Host, self)
			}
		}
	})
}
