package lead

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestOnlyTheSessionsOfSilentProgramsExpire(t *testing.T) {
	var list []*state.Session
	for id := range uint64(6) { // two for each of three clients, of which the last is a node's
		list = append(list, &state.Session{ID: id, Client: fmt.Sprint(id / 2), Holder: state.Member{Node: state.NoNode}})
	}
	list[4].Holder.Node, list[5].Holder.Node = 1, 1
	p, now := newPrograms(), time.Now()
	expect := func(after time.Duration, want ...uint64) {
		t.Helper()
		now = now.Add(after)
		if p.follow(list, now); !slices.Equal(p.expired(now), want) {
			t.Fatalf("expired: %v, want %v", p.expired(now), want)
		}
	}
	expect(0)
	expect(sessionTimeout / 2)
	p.keep("0", 6, now)
	list = slices.Clone(list)
	list[2] = new(*list[2]) // a snapshot moves a session, which is no sign of life
	expect(sessionTimeout / 2)
	expect(time.Millisecond, 2, 3)
	list = slices.Delete(slices.Clone(list), 2, 4)
	expect(0)
	expect(sessionTimeout/2, 0, 1)
	list = nil
	if expect(0); len(p.kept)+len(p.byClient) > 0 {
		t.Errorf("ended sessions are remembered: %+v", p)
	}
}
