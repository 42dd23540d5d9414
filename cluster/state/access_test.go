package state

import (
	"bytes"
	"strings"
	"testing"
)

func grant(pattern string, write bool) Command {
	return Command{SetGrants: &SetGrants{User: "ann", Grant: []Grant{{Pattern: pattern, Write: write}}}}
}

// withAnn has the disks mine and theirs, and a user who has mine open.
func withAnn(t testing.TB) *Map {
	m, all := cluster(t, 3, 3, 4)
	for _, c := range []Command{
		raise(all...), {SetUser: &SetUser{Name: "ann", Create: true}}, grant("mine*", true),
		{CreateVDI: &CreateVDI{Name: "mine", Size: 1}}, {CreateVDI: &CreateVDI{Name: "theirs", Size: 1}},
		attribute("theirs", "password", "private"), {SetUser: &SetUser{Name: "theirs", Create: true}},
		{ID: "theirs", OpenSess: &OpenSess{Name: "theirs", Client: "theirs/1", Holder: Member{Node: NoNode}}},
		{OpenSess: &OpenSess{Name: "mine", Client: "ann/1", Holder: Member{Node: NoNode}}},
	} {
		m, _ = must(t, m, c)
	}
	return m
}

func TestPatternsOfGrants(t *testing.T) {
	u := &User{Role: Reader, Grants: []Grant{{Pattern: "*"}, {Pattern: "web-*", Write: true}}}
	narrow := &User{Role: Client, Grants: []Grant{{Pattern: "db:*"}, {Pattern: "debian:v1"}, {Pattern: "deleted/old/*"}}}
	for _, c := range []struct {
		user *User
		vdi  VDI
		want Right
	}{
		{u, VDI{Name: "web-1"}, MayWrite},
		{u, VDI{Name: "db", SnapID: 1}, MayRead},
		{u, VDI{Name: "deleted/web-1/57", SnapID: 1}, NoRight},
		{u, VDI{Name: "restoring/web-1"}, NoRight},
		{narrow, VDI{Name: "db"}, NoRight},
		{narrow, VDI{Name: "db", SnapID: 3}, MayRead},
		{narrow, VDI{Name: "debian", SnapID: 1, Tag: "v1"}, MayRead},
		{narrow, VDI{Name: "debian", SnapID: 2, Tag: "v10"}, NoRight},
		{narrow, VDI{Name: "deleted/old/9", SnapID: 1}, MayRead},
		{&User{Role: Operator}, VDI{Name: "restoring/x"}, MayWrite},
	} {
		if got := c.user.RightToVDI(&c.vdi); got != c.want {
			t.Errorf("%v give right %d to %s, want %d", c.user.Grants, got, c.vdi.Address(), c.want)
		}
	}
}

func TestChangesOfRightsThatAreRefused(t *testing.T) {
	m := withAnn(t)
	for want, list := range map[Code][]Command{
		Exists:  {{SetUser: &SetUser{Name: "ann", Create: true}}},
		Busy:    {{RenameVDI: &RenameVDI{Name: "mine", New: "other"}}},
		Missing: {{SetUser: &SetUser{Name: "bob"}}, {SetUser: &SetUser{Name: "ann", DeleteToken: "1"}}, {SetGrants: &SetGrants{User: "ann", Revoke: []string{"mine*", "x"}}}},
		Invalid: {{SetUser: &SetUser{Name: "ann/1", Create: true}}, {SetUser: &SetUser{Name: "root", Create: true}}, {SetUser: &SetUser{Name: "ann", Role: "node"}},
			{SetUser: &SetUser{Name: "ann", AddToken: &UserToken{}}}, grant("", false), grant("a:", false), grant("a:b", true)},
	} {
		for i, c := range list {
			if next, res := apply(t, m, &c); res.Code != want || next.Access.User("ann").RightTo("mine") != MayWrite {
				t.Errorf("command %d with code %d: %+v", i, want, res)
			}
		}
	}
	must(t, m, Command{RenameVDI: &RenameVDI{Name: "mine", New: "mine2"}})
}

func TestALostRightEndsTheSession(t *testing.T) {
	for i, c := range []Command{grant("mine*", false), {SetGrants: &SetGrants{User: "ann", Revoke: []string{"mine*"}}}, {SetUser: &SetUser{Name: "ann", Delete: true}}} {
		if m, _ := must(t, withAnn(t), c); len(m.Sessions) != 1 || m.Sessions[0].Client != "theirs/1" {
			t.Errorf("command %d leaves %d sessions", i, len(m.Sessions))
		}
	}
}

func TestViewsHideWhatBelongsToOthers(t *testing.T) {
	m := withAnn(t)
	ann := m.Access.User("ann")
	if text := string(written(t, m.View(ann))); strings.Contains(text, "theirs") || !strings.Contains(text, "ann/1") {
		t.Errorf("the view is %s", text)
	}
	if l := m.Listing(ann); l.Working("theirs").Attributes != nil || len(l.Access.Users) != 1 || m.Working("theirs").Attributes == nil {
		t.Errorf("the listing is %s", written(t, l))
	}
}

// A watcher that gets only the changes has the same view as one that has just come.
func TestChangesLeadFromViewToView(t *testing.T) {
	m := frozen(t, withAnn(t), "theirs", "x")
	sent := m.View(m.Access.User("ann"))
	has := sent
	commands := []Command{{CloneVDI: &CloneVDI{Name: "theirs", Snap: "x", New: "mine2"}}, {DeleteVDI: &DeleteVDI{Name: "theirs", Snap: "x"}},
		{DeleteVDI: &DeleteVDI{Name: "mine2"}}, grant("*", false)}
	for i, c := range append(commands, orders()...) {
		if c.Format != nil {
			continue
		}
		m, _ = m.Apply(m.Index+1, &c)
		view := m.View(m.Access.User("ann"))
		change, err := EncodeChange(sent, view)
		if err == nil {
			has, err = ApplyChange(has, change)
		}
		if sent = view; err != nil || !bytes.Equal(written(t, has), written(t, view)) {
			t.Fatalf("command %d: the views differ after %s (%v)", i, change, err)
		}
	}
}

func FuzzApplyChange(f *testing.F) {
	m := withAnn(f)
	view := m.View(m.Access.User("ann"))
	change, _ := EncodeChange(New(), view)
	f.Add(change)
	f.Add(bytes.Replace(change, []byte(`"groups":[`), []byte(`"groups":[null,`), 1))
	f.Fuzz(func(t *testing.T, b []byte) {
		if next, err := ApplyChange(view, b); err == nil && next.Cluster != view.Cluster {
			t.Error("a change led to another cluster")
		}
	})
}
