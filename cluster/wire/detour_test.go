package wire

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
)

func TestStarvedNodeSearchesForOneDetourAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pulse beat.Pulse
		var nodes []PathNode
		for i := range 30 {
			nodes = append(nodes, PathNode{UUID: fmt.Sprint(i), Addr: fmt.Sprint("n", i, ":7"), Up: true})
		}
		ps := NewPaths(PathsConfig{Pulse: &pulse})
		ps.Update(nil, nodes)
		searches := func() (n int) {
			for _, r := range ps.routes {
				if len(ps.candidates(r, time.Now())) == detoursMax {
					n++
				}
			}
			return n
		}
		starve := func(seconds int) {
			for range seconds {
				pulse.Sleeps(time.Millisecond)
				time.Sleep(time.Second)
				pulse.Woke()
			}
		}
		if n := searches(); n != len(nodes) {
			t.Errorf("with processors enough: %d searches", n)
		}
		starve(1)
		if n := searches(); n != len(nodes) {
			t.Errorf("after a single stop: %d searches", n)
		}
		for range 2 {
			starve(6)
			if n := searches(); n != 1 {
				t.Errorf("starved: %d searches", n)
			}
		}
		r := ps.routes["n0:7"]
		r.via = "n5:7"
		if got := ps.candidates(r, time.Now()); !slices.Equal(got, []string{r.via}) {
			t.Errorf("a route that has a detour tries %v", got)
		}
		time.Sleep(5 * time.Second)
		if n := searches(); n != len(nodes) {
			t.Errorf("after the shortage: %d searches", n)
		}
	})
}
