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
	for _, level := range []int{state.OldestLevel, state.NewestLevel} {
		world.Run(t, world.Options{Level: level}, func(t *testing.T, w *world.World) {
			if got := w.Map().Level(); got != level {
				t.Errorf("nodes of level %d have formatted level %d", level, got)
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

// TestProgramsBelowTheLevelAreRefused: nodes and clients of the last release are admitted until the
// level is raised. From then on they are refused in words.
func TestProgramsBelowTheLevelAreRefused(t *testing.T) {
	world.Run(t, world.Options{Level: state.OldestLevel}, func(t *testing.T, w *world.World) {
		const old = state.OldestLevel
		register := func(uuid string) (r state.Result) {
			b, err := state.EncodeCommand(&state.Command{ID: uuid, Time: time.Now(), Register: &state.Register{UUID: uuid, Addr: uuid + ":7000", Inc: 7, Boot: "b"}})
			if err != nil {
				t.Fatal(err)
			}
			ans, m := ask(w, w.Leader(), wire.Header{Kind: wire.KindPropose, Flags: wire.FlagPassedOn}.WithLevel(old), b)
			if ans.Status != wire.StatusOK {
				t.Fatalf("register: %s %s", ans.Status, m)
			}
			if err := json.Unmarshal(m, &r); err != nil {
				t.Fatal(err)
			}
			return r
		}
		join := func(uuid string) (wire.Status, string) {
			who := wire.Who{UUID: uuid, Addr: uuid + ":7000", Cluster: w.Map().Cluster, Level: old}
			ans, m := ask(w, w.Leader(), wire.Header{Kind: wire.KindJoin}, who.Append(nil))
			return ans.Status, string(m)
		}
		n := w.Machine(1).Node()
		if r := register("old1"); r.Code != state.OK {
			t.Errorf("register before the raise: %+v", r)
		}
		if s, m := join("old2"); s != wire.StatusOK {
			t.Errorf("join before the raise: %s %s", s, m)
		}
		f, _ := frames(w, w.Machine(1), old)
		w.Pass(time.Second)
		if f.maps != 1 || len(n.Clients()) != 1 || n.Clients()[0].Level != old {
			t.Errorf("watch before the raise: %d maps, clients %+v", f.maps, n.Clients())
		}
		up := raise(w, state.NewestLevel)
		w.Create("a", 4096)
		w.Propose(&state.Command{OpenSess: &state.OpenSess{Name: "a", Client: "old", Owner: "sheep-nbd 7 on far", Holder: state.Member{Node: state.NoNode}}})
		keep := func(level uint64) {
			if ans, m := ask(w, w.Machine(0), wire.Header{Kind: wire.KindKeep, Term: level}, []byte("old")); ans.Status != wire.StatusOK {
				t.Errorf("keep: %s %s", ans.Status, m)
			}
		}
		keep(old)
		if r, err := w.Try(5*time.Second, up); r.Code != state.Busy || !strings.Contains(r.Error, "client sheep-nbd 7 on far uses VDI a and supports only level 11") {
			t.Errorf("raise over a client: %+v, %v", r, err)
		}
		keep(state.NewestLevel)
		up.ID = ""
		w.Propose(up)
		const words = "the cluster is at level 12, the program of"
		if r := register("old3"); r.Code != state.Wrong || !strings.Contains(r.Error, words) {
			t.Errorf("register after the raise: %+v", r)
		}
		if s, m := join("old4"); s != wire.StatusInvalid || !strings.Contains(m, words) {
			t.Errorf("join after the raise: %s %s", s, m)
		}
		f, c := frames(w, w.Machine(1), old)
		w.Pass(time.Second)
		if f.maps != 0 || !strings.Contains(f.refused, words) {
			t.Errorf("watch after the raise: %d maps, %q", f.maps, f.refused)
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
