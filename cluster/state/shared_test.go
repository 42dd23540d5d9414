package state

import "testing"

func openBy(name, client string) Command {
	return Command{OpenSess: &OpenSess{Name: name, Client: client, Owner: client, Holder: Member{Node: NoNode}}}
}

func TestSetShared(t *testing.T) {
	share, unshare := Command{SetShared: &SetShared{Name: "a", Shared: true}}, Command{SetShared: &SetShared{Name: "a"}}
	m := story(t, 3, "create a")
	refused(t, m, Command{SetShared: &SetShared{Name: "none"}}, Missing, textNoVDI)
	m, first := must(t, m, openBy("a", "p"))
	refused(t, m, share, Busy, "in use by p")
	if same, _ := must(t, m, unshare); len(same.Sessions) != 1 || same.Working("a").SessGen != first.Sess.Gen {
		t.Error("a command that changes nothing has fenced the writer")
	}

	m, _ = must(t, m, Command{CloseSess: &CloseSess{ID: first.Sess.ID}})
	m, _ = must(t, m, share)
	m, p := must(t, m, openBy("a", "p"))
	m, q := must(t, m, openBy("a", "q"))
	if p.Sess.Gen != q.Sess.Gen || p.Sess.Gen <= first.Sess.Gen+1 {
		t.Errorf("the generations are %d and %d: the exclusive writer of %d could continue", p.Sess.Gen, q.Sess.Gen, first.Sess.Gen)
	}
	m, _ = must(t, m, Command{CloseSess: &CloseSess{ID: p.Sess.ID}})
	refused(t, m, unshare, Busy, "in use by q")
	m, _ = must(t, m, Command{CloseSess: &CloseSess{ID: q.Sess.ID}})
	m, _ = must(t, m, unshare)
	m, _ = must(t, m, openBy("a", "p"))
	refused(t, m, openBy("a", "q"), Busy, "p")
}

func TestSharedClone(t *testing.T) {
	clone := Command{CloneVDI: &CloneVDI{Name: "a", Snap: "x", New: "b", Shared: true}}
	m, _ := must(t, story(t, 3, "create a", "snapshot a x"), clone)
	if !m.Working("b").Shared || m.Working("a").Shared {
		t.Error("the clone alone should be shared")
	}
	for _, c := range []Command{clone, {SetShared: &SetShared{Name: "a", Shared: true}}} {
		if _, err := story(t, 2, "create a", "snapshot a x").EncodeCommand(&c); err == nil {
			t.Errorf("level 2 takes %+v", c)
		}
	}
}
