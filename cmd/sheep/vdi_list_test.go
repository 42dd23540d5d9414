package main

import (
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// TestHeldBeneath: chains meet, and each sum is that of the whole chain.
func TestHeldBeneath(t *testing.T) {
	m := state.New()
	do := func(cmd state.Command) {
		t.Helper()
		next, r := m.Apply(m.Index+1, &cmd)
		if err := r.Err(); err != nil {
			t.Fatal(err)
		}
		m = next
	}
	all := []state.Member{{Node: 0, Inc: 1}}
	do(state.Command{Register: &state.Register{UUID: "a", Inc: 1, VNodes: 64, Boot: "b"}})
	do(state.Command{InService: &state.InService{Members: all, Leased: all}})
	do(state.Command{Format: &state.Format{Cluster: "c", Copies: 1, PGs: 1}})
	snapshot := func(name, tag string) {
		t.Helper()
		do(state.Command{CloseVDI: &state.CloseVDI{Name: name, Tag: tag}})
		do(state.Command{FreezeVDI: &state.FreezeVDI{Vid: m.Working(name).Vid, Closing: m.Index, Terms: []uint64{m.Groups[0].Term}}})
	}
	do(state.Command{Time: time.Unix(1, 0), CreateVDI: &state.CreateVDI{Name: "a", Size: 1 << 30}})
	snapshot("a", "x")
	snapshot("a", "y")
	do(state.Command{CloneVDI: &state.CloneVDI{Name: "a", Snap: "x", New: "b"}})
	snapshot("b", "z")
	usage := manage.Usage{}
	for i, v := range m.VDIs {
		usage[v.Vid] = 1 << i
	}
	beneath := heldBeneath(m, usage)
	for _, v := range m.VDIs {
		var want uint64
		for _, above := range m.Chain(v.Vid)[1:] {
			want += usage[above.Vid]
		}
		if got := beneath(v); got != want {
			t.Errorf("%s: %b beneath it, not %b", v.Address(), got, want)
		}
	}
	if len(m.VDIs) != 5 {
		t.Errorf("%d VDIs", len(m.VDIs))
	}
}

// TestListShowsBothLayouts: code 2:1 keeps two copies of new data, which a VDI on its way there
// from three copies never had as its layout.
func TestListShowsBothLayouts(t *testing.T) {
	m := state.New()
	do := func(cmd state.Command) {
		t.Helper()
		next, r := m.Apply(m.Index+1, &cmd)
		if err := r.Err(); err != nil {
			t.Fatal(err)
		}
		m = next
	}
	var all []state.Member
	for i, uuid := range []string{"a", "b", "c"} {
		do(state.Command{Register: &state.Register{UUID: uuid, Addr: uuid + ":7000", Inc: 1, VNodes: 64, Boot: uuid}})
		all = append(all, state.Member{Node: state.NodeID(i), Inc: 1})
	}
	do(state.Command{InService: &state.InService{Members: all, Leased: all}})
	do(state.Command{Format: &state.Format{Cluster: "c", Copies: 3, PGs: 1, Level: state.OldestLevel}})
	for _, name := range []string{"coded", "plain"} {
		do(state.Command{CreateVDI: &state.CreateVDI{Name: name, Size: 1 << 30}})
	}
	code, _ := manage.CodingOf(0, "2:1", nil)
	do(state.Command{AlterCopy: &state.AlterCopy{Name: "coded", Code: code}})
	rows := vdiRows(m, nil, nil, nil, "")
	if coded, plain := rows[0].layout(), rows[1].layout(); coded != "3 -> 2:1" || plain != "3" {
		t.Errorf("the column Copies has %q and %q", coded, plain)
	}
}
