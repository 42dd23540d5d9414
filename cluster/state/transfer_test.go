package state

import "testing"

func alter(name string, copies int) Command {
	return Command{AlterCopy: &AlterCopy{Name: name, Copies: copies}}
}

// stepped applies one step, and passes the map through its encoding.
func stepped(t *testing.T, m *Map, s TransferStep) *Map {
	t.Helper()
	m, _ = must(t, m, Command{Transferred: &Transferred{Steps: []TransferStep{s}}})
	b, err := EncodeMap(m)
	if err == nil {
		m, err = DecodeMap(b)
	}
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// twoNodes is a story in a cluster with one copy and one group, which can hold two copies.
func twoNodes(t *testing.T, lines ...string) *Map {
	m := story(t, 2, lines...)
	other := *m.Nodes[0]
	other.ID, other.UUID, other.Up, m.Nodes[0].Up = 1, "other", true, true
	m.Nodes, m.NextNode = append(m.Nodes, &other), 2
	return m
}

func TestR25StepsOfATransfer(t *testing.T) {
	m := twoNodes(t, "create a", "snapshot a x", "create b")
	refused(t, m, alter("none", 2), Missing, textNoVDI)
	refused(t, m, alter("a", 0), Invalid, "Invalid copies")
	m, res := must(t, m, alter("a", 2))
	refused(t, m, alter("a", 3), Busy, "from 1 to 2 copies")
	m, _ = must(t, m, alter("a", 2)) // changes nothing
	home := func(m *Map) uint16 { return m.GroupFor(m.Working("a"), 0).Pool() }
	good := TransferStep{Transfer: res.Index, FromTerm: 1, ToTerm: 1}
	for _, spoil := range []func(*TransferStep){
		func(s *TransferStep) { s.Transfer++ }, func(s *TransferStep) { s.FromTerm++ }, func(s *TransferStep) { s.ToTerm++ },
		func(s *TransferStep) { s.Index++ }, func(s *TransferStep) { s.Index-- }, func(s *TransferStep) { s.Freed = true },
	} {
		s := good
		if spoil(&s); home(stepped(t, m, s)) != 0 {
			t.Errorf("%+v switches the group", s)
		}
	}
	if m = stepped(t, m, good); home(m) != 1 || m.Groups[0].Term != 2 {
		t.Fatalf("after the switch: pool %d, the old group at term %d", home(m), m.Groups[0].Term)
	}
	freed := TransferStep{Transfer: res.Index, Freed: true}
	back, _ := must(t, m, alter("a", 1))
	if back = stepped(t, back, freed); home(back) != 1 || len(back.Transfers) != 1 || back.Transfers[0].To != 0 {
		t.Errorf("turned back: pool %d, %+v", home(back), back.Transfers)
	}
	m = stepped(t, m, freed)
	for _, v := range m.VDIs {
		if want := map[string]int{"a": 2, "b": 1}[v.Name]; m.CopiesOf(v) != want {
			t.Errorf("%s has %d copies, want %d", v.Address(), m.CopiesOf(v), want)
		}
	}
}

func TestDefaultCopiesAreForNewDisks(t *testing.T) {
	m, _ := must(t, twoNodes(t, "create old"), Command{DefaultCopies: &DefaultCopies{Copies: 2}})
	m, _ = must(t, m, Command{CreateVDI: &CreateVDI{Name: "new", Size: 512}})
	m, _ = must(t, m, Command{CreateVDI: &CreateVDI{Name: "own", Size: 512, Copies: 1}})
	for name, want := range map[string]int{"old": 1, "new": 2, "own": 1} {
		if got := m.CopiesOf(m.Working(name)); got != want {
			t.Errorf("%s has %d copies, want %d", name, got, want)
		}
	}
}
