package monitor

import (
	"fmt"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestLevelsOfNodesThatAreDown(t *testing.T) {
	answers := func(level int, heard ...manage.NodeLevel) *manage.Self {
		return &manage.Self{Version: "v", Level: level, Heard: heard}
	}
	for _, c := range []struct {
		name  string
		heard []manage.NodeLevel
		can   int
		words string
	}{
		{"nobody heard of it", nil, 1, "waits for node c:1 (it does not respond: start it; if it is permanently lost, remove it, which gives up its copies)"},
		{"another incarnation was heard of", []manage.NodeLevel{{Node: 2, Incarnation: 6, Level: state.NewestLevel}}, 1, "waits for node c:1"},
		{"it ran the last release", []manage.NodeLevel{{Node: 2, Incarnation: 7, Level: state.OldestLevel}}, state.OldestLevel, "waits for node c:1"},
		{"it ran this release", []manage.NodeLevel{{Node: 2, Incarnation: 7, Level: state.NewestLevel}}, state.NewestLevel, fmt.Sprint("all nodes and clients support level ", state.NewestLevel)},
	} {
		l := LevelsOf(&state.Map{Raised: state.OldestLevel}, []manage.Node{{ID: 0, Host: "a", Port: 1, Self: answers(state.NewestLevel)}, {ID: 1, Host: "b", Port: 1, Self: answers(state.NewestLevel, c.heard...)},
			{ID: 2, Host: "c", Port: 1, Incarnation: 7}})
		if l.Now != state.OldestLevel || l.Can != c.can || !strings.Contains(l.Words(), c.words) {
			t.Errorf("%s: %+v: %s", c.name, l, l.Words())
		}
	}
}

func TestAnOldClientCanBeFound(t *testing.T) {
	self := &manage.Self{Level: state.NewestLevel, Hostname: "host1", Clients: []manage.ClientLevel{{Addr: "10.0.0.1:40000", Level: 1}}}
	l := LevelsOf(state.New(), []manage.Node{{Host: "10.0.0.1", Port: 7000, Self: self}})
	if got := manage.BehindNames(l.Behind); !strings.Contains(got, "on host1; `ss -tp sport = :40000` there") {
		t.Error(got)
	}
}
