package wire

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// history applies commands to a map with three nodes, the tenant acme with its user ann, and the
// user bob, who may write acme.a* and read acme.b.
type history struct {
	m     *state.Map
	nodes []state.Member
}

func newHistory(t testing.TB, groups int) *history {
	h := &history{m: state.New()}
	var list []state.Command
	for i := range 3 {
		h.nodes = append(h.nodes, state.Member{Node: state.NodeID(i), Inc: 1})
		list = append(list, state.Command{Register: &state.Register{UUID: fmt.Sprint(i), VNodes: 64, Inc: 1, Boot: "b"}})
	}
	for _, c := range append(list, []state.Command{
		{InService: &state.InService{Members: h.nodes, Leased: h.nodes}},
		{Format: &state.Format{Cluster: "here", Copies: 3, PGs: groups, Level: state.NewestLevel}},
		{SetTenant: &state.SetTenant{Tenant: "acme", Create: true}},
		{SetUser: &state.SetUser{Name: "ann", Create: true, Tenant: "acme"}},
		{SetUser: &state.SetUser{Name: "bob", Create: true}},
		{SetGrants: &state.SetGrants{User: "bob", Grant: []state.Grant{{Pattern: "acme.a*", Write: true}, {Pattern: "acme.b"}}}},
	}...) {
		if res := h.apply(c); res.Err() != nil {
			t.Fatal(res.Err())
		}
	}
	return h
}

func (h *history) apply(c state.Command) (res state.Result) {
	h.m, res = h.m.Apply(h.m.Index+1, &c)
	return res
}

func (h *history) snapshot(name, tag string) {
	if res := h.apply(state.Command{CloseVDI: &state.CloseVDI{Name: name, Tag: tag}}); res.Err() == nil {
		f := &state.FreezeVDI{Vid: res.Vid, Closing: res.Index}
		for _, g := range h.m.PoolGroups(h.m.VDI(res.Vid).Pool) {
			f.Terms = append(f.Terms, g.Term)
		}
		h.apply(state.Command{FreezeVDI: f})
	}
}

func (h *history) step(r *rand.Rand) {
	pick := func(list ...string) string { return list[r.IntN(len(list))] }
	names, nobody := []string{"acme.a", "acme.a2", "acme.b", "other"}, state.Member{Node: state.NoNode}
	name, second, tag, client := pick(names...), pick(names...), pick("x", "y"), pick("ann/1", "ann/1+1", "ann/12", "bob/1")
	if name == "other" { // the gate lets neither user open it
		client = "root"
	}
	if r.IntN(5) == 0 {
		h.snapshot(name, tag)
		return
	}
	commands := []state.Command{
		{CreateVDI: &state.CreateVDI{Name: name, Size: 1 << 20}},
		{CloneVDI: &state.CloneVDI{Name: name, Snap: tag, New: second}},
		{RenameVDI: &state.RenameVDI{Name: name, New: second}},
		{Rollback: &state.Rollback{Name: name, Snap: tag}},
		{DeleteVDI: &state.DeleteVDI{Name: name, Snap: pick("", tag), Force: true, Purge: r.IntN(2) == 0}},
		{Undelete: &state.Undelete{Name: name, As: pick("", second)}},
		{OpenSess: &state.OpenSess{Name: name, Client: client, Holder: nobody}},
		{OpenRead: &state.OpenRead{Name: name, Snap: pick("", tag), Client: client, Holder: nobody}},
		{CloseSess: &state.CloseSess{ID: h.m.NextSess - 1 - r.Uint64N(2)}},
		{Unlock: &state.Unlock{Name: name}},
		{AddPool: &state.AddPool{Copies: 1 + r.IntN(2)}},
	}
	if r.IntN(100) == 0 {
		commands = []state.Command{{Ended: &state.Ended{Members: h.nodes[2:], Leased: h.nodes[:2]}}}
	}
	h.apply(commands[r.IntN(len(commands))])
}

func written(t testing.TB, m *state.Map) []byte {
	b, err := state.EncodeMap(m)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// A followed view equals a new one, is a part of what its user may see, and has what the client
// asks a whole map for. Now and then the client misses some maps, or reconnects.
func TestFollowedViewsEqualNewOnes(t *testing.T) {
	for seed := range uint64(6) {
		r, h := rand.New(rand.NewPCG(seed, 0)), newHistory(t, 4)
		user := []string{"ann", "bob", ""}[seed%3]
		own := state.Scope{Names: []string{"acme.a"}, Client: user + "/1"}
		var encoder ViewEncoder
		var nodes state.Scope
		var last, sent, has *state.Map
		for step := range 120 {
			for range 1 + r.IntN(3) {
				h.step(r)
			}
			m := h.m
			if last == nil || r.IntN(10) == 0 {
				asked, err := ParseScope(AppendScope(nil, own))
				if err != nil {
					t.Fatal(err)
				}
				nodes, sent, has = asked.With(m, m.VDIs), nil, nil
			} else {
				nodes = nodes.With(m, slices.DeleteFunc(slices.Clone(m.VDIs), func(v *state.VDI) bool { return v == last.VDI(v.Vid) }))
			}
			u := m.Access.User(user)
			view := m.DiskView(u, nodes)
			change, err := encoder.Encode(sent, view)
			if err == nil {
				has, err = ApplyView(has, change, own)
			}
			if err != nil {
				t.Fatalf("seed %d, step %d: %v", seed, step, err)
			}
			if got, want := written(t, has), written(t, view); !bytes.Equal(got, want) {
				t.Fatalf("seed %d, step %d: the client has\n%s in place of\n%s", seed, step, got, want)
			}
			if last, sent, own = m, view, own.With(has, has.VDIs); u != nil {
				m = m.View(u)
			}
			if wrong := compareViews(m, has, own); wrong != "" {
				t.Fatalf("seed %d, step %d: %s", seed, step, wrong)
			}
		}
	}
}

func compareViews(whole, part *state.Map, scope state.Scope) string {
	for _, v := range part.VDIs {
		if !reflect.DeepEqual(v, whole.VDI(v.Vid)) {
			return fmt.Sprintf("the view has %+v in place of %+v", v, whole.VDI(v.Vid))
		}
	}
	for _, v := range whole.VDIs {
		if v.State <= state.Closing && scope.Covers(v) && part.VDI(v.Vid) == nil {
			return fmt.Sprintf("the view lacks %+v", v)
		}
	}
	for _, name := range scope.Names {
		if !reflect.DeepEqual(part.Snapshots(name), whole.Snapshots(name)) {
			return "the view has other snapshots of " + name
		}
	}
	for _, s := range whole.Sessions {
		if scope.CoversSession(whole, s) && part.Session(s.ID) == nil {
			return fmt.Sprintf("the view lacks %+v", s)
		}
	}
	for _, s := range part.Sessions {
		if whole.Session(s.ID) == nil {
			return fmt.Sprintf("the view has %+v", s)
		}
	}
	return ""
}

func TestADisksViewCostsTheSameBesideManyDisks(t *testing.T) {
	type cost struct {
		whole, change int
		allocations   float64
	}
	measure := func(others int) (c cost) {
		h := newHistory(t, 2048)
		for i := range others + 1 {
			name := fmt.Sprint("acme.vm", i)
			h.apply(state.Command{CreateVDI: &state.CreateVDI{Name: name, Size: 1 << 30}})
			h.apply(state.Command{OpenSess: &state.OpenSess{Name: name, Client: fmt.Sprint("ann/", i), Holder: state.Member{Node: state.NoNode}}})
		}
		scope := state.Scope{Names: []string{"acme.vm0"}, Client: "ann/0"}.With(h.m, h.m.VDIs)
		var encoder ViewEncoder
		sent := h.m.DiskView(h.m.Access.User("ann"), scope)
		whole, _ := encoder.Encode(nil, sent)
		has, _ := ApplyView(nil, whole, scope)
		h.snapshot("acme.vm1", "unrelated")
		c.allocations = testing.AllocsPerRun(5, func() {
			change, _ := encoder.Encode(sent, h.m.DiskView(h.m.Access.User("ann"), scope))
			if next, err := ApplyView(has, change, scope); err != nil || next.Index != h.m.Index {
				t.Fatal(err)
			}
			c.whole, c.change = len(whole), len(change)
		})
		return c
	}
	few, many := measure(100), measure(1000)
	t.Logf("beside 100 disks %+v, beside 1000 %+v", few, many)
	if many.whole > few.whole+16 || many.whole > 40<<10 || many.change > 64 || many.allocations > few.allocations+10 {
		t.Error("the cost depends on other disks")
	}
}

func TestAChangeMustLeaveAllGroupsValid(t *testing.T) {
	scope := state.Scope{Names: []string{"acme.a"}}
	sent := newHistory(t, 4).m.DiskView(nil, scope)
	for name, damage := range map[string]func(*state.Map){
		"a member is unknown": func(m *state.Map) { m.Nodes, m.NextNode = m.Nodes[:2], 2 },
		"a set is empty":      func(m *state.Map) { m.Groups[3] = &state.Group{ID: m.Groups[3].ID, Term: 1} },
	} {
		next := *sent
		next.Groups = slices.Clone(sent.Groups)
		damage(&next)
		change, _ := new(ViewEncoder).Encode(sent, &next)
		if _, err := ApplyView(sent, change, scope); err == nil || !strings.Contains(err.Error(), "group") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func FuzzApplyView(f *testing.F) {
	h, r := newHistory(f, 2), rand.New(rand.NewPCG(1, 1))
	scope := state.Scope{Names: []string{"acme.a"}}
	var encoder ViewEncoder
	first := h.m.DiskView(nil, scope)
	for range 60 {
		h.step(r)
	}
	for _, old := range []*state.Map{nil, first} {
		b, _ := encoder.Encode(old, h.m.DiskView(nil, scope))
		f.Add(b)
		for range 50 {
			damaged := slices.Clone(b)
			damaged[r.IntN(len(b))] = byte(r.Uint32())
			f.Add(damaged)
		}
	}
	f.Add(AppendScope(nil, scope))
	before := written(f, first)
	f.Fuzz(func(t *testing.T, b []byte) {
		ParseScope(b)
		for _, old := range []*state.Map{nil, first} {
			if m, err := ApplyView(old, b, scope); err == nil && !m.IsDiskView() {
				t.Error("the result is no view")
			}
		}
		if !bytes.Equal(written(t, first), before) {
			t.Fatal("the old view was changed")
		}
	})
}
