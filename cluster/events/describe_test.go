package events

import (
	"reflect"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Each command that people give has a sentence, and not the name that it has in raft's log.
func TestEveryCommandHasASentence(t *testing.T) {
	m, _ := state.New().Apply(1, &state.Command{Register: &state.Register{UUID: "a", Addr: "a:1", Inc: 1, VNodes: 128}})
	all := []state.Member{{Inc: 1}}
	m, _ = m.Apply(2, &state.Command{InService: &state.InService{Members: all, Leased: all}})
	m, _ = m.Apply(3, &state.Command{Format: &state.Format{Cluster: "c", Copies: 1, PGs: 1}})
	tried := 0
	for field := range reflect.TypeFor[state.Command]().Fields() {
		if field.Type.Kind() != reflect.Pointer {
			continue
		}
		c := new(state.Command)
		reflect.ValueOf(c).Elem().FieldByIndex(field.Index).Set(reflect.New(field.Type.Elem()))
		if c.SetTenant != nil || c.MirrorRepair != nil { // their sentences need what they have changed
			continue
		}
		kind, _ := c.Kind()
		for _, e := range Describe(m, m, c) {
			if tried++; strings.Contains(e.Text, "command "+kind.Name) {
				t.Errorf("describe.go needs a sentence in place of %q", e.Text)
			}
		}
	}
	if tried < 30 {
		t.Errorf("only %d commands have an entry", tried)
	}
}

func TestAPlannedStopIsNoWarning(t *testing.T) {
	for _, planned := range []*state.Maintenance{nil, {}} {
		d := description{before: state.New(), after: state.New()}
		d.before.Nodes, d.after.Nodes = []*state.Node{{Up: true, Maintenance: planned}}, []*state.Node{{Maintenance: planned}}
		if d.nodes(new(state.Command)); len(d.list) != 1 || d.list[0].Warning != (planned == nil) {
			t.Errorf("with the maintenance %v: %+v", planned, d.list)
		}
	}
}
