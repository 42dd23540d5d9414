package node

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestLogNamesNodes(t *testing.T) {
	m := state.New()
	m.Nodes = []*state.Node{
		{ID: 0, Name: "a", Maintenance: new(state.Maintenance)},
		{ID: 1, Name: "b"},
		{ID: 2, Name: "c", Maintenance: new(state.Maintenance)},
	}
	for want, attrs := range map[string][]any{
		`WARN msg=x node=a`:                                 {"node", state.NodeID(0)},
		`WARN msg=x node=b next=start`:                      {"node", state.NodeID(1), "next", "start"},
		`INFO msg=x node=c maintenance=true`:                {"node", state.NodeID(2), "next", "start"},
		`WARN msg=x`:                                        {"node", state.NoNode},
		`WARN msg=x error="node b: node 1.2.3.4 or node 9"`: {"error", errors.New("node 1: node 1.2.3.4 or node 9")},
	} {
		r := slog.NewRecord(time.Time{}, slog.LevelWarn, "x", 0)
		r.Add(attrs...)
		var line strings.Builder
		slog.NewTextHandler(&line, nil).Handle(t.Context(), forPeople(r, m, 0))
		if line.String() != "level="+want+"\n" {
			t.Errorf("got %swant %s", &line, want)
		}
	}
}
