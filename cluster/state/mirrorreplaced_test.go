package state

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
)

// withMirroredTenant has acme.db and db in the set acme.s, each with the snapshot s.
func withMirroredTenant(t *testing.T, level int, terms SetTenant) *Map {
	m, all := withTenants(t, Quota{}), []Member{}
	for _, n := range m.Nodes {
		all = append(all, m.Current(n.ID))
	}
	m, _ = must(t, m, Command{Raise: &Raise{Level: level, Members: all}})
	terms.Tenant = "acme"
	m, _ = must(t, m, Command{SetTenant: &terms})
	for _, name := range []string{"db", "acme.db"} {
		m, _ = must(t, after(t, m, fmt.Sprintf("create %s, snapshot %[1]s s", name)), vdiSetting(name, MirrorSetting, "acme.s"))
	}
	return m
}

func TestWhoJoinsTheSetOfARenamedMember(t *testing.T) {
	maySet := SetTenant{MaySet: &[]string{MirrorSetting}}
	for _, c := range []struct {
		story      string // as for asAnn; "mirror" and "forge" set a VDI's set and its former names
		level      int
		terms      SetTenant
		members    string // besides db and acme.db; -NAME: without that one
		unmirrored string
	}{
		{story: "+rename db old, +clone old s db", members: "old"},
		{story: "+rename db old, +create db", members: "old"},
		{story: "+clone db s new, +rename db old, +rename new db", members: "old"},
		{story: "+rename db a, +rename a b, +create db, +create other", members: "b"},
		{story: "+rename db old, +create db, +purge db, +create db", members: "old"},
		{story: "+create x, +delete x, +rename db old, +undelete x - db", members: "old"},
		{story: "+rename db old, +rollback old s, +undelete-oldest old db", members: "old"},
		{story: "+rename db old, +rename old db"},
		{story: "+rename acme.db acme.old, +create acme.db", members: "acme.old"},
		{story: "rename acme.db acme.old, create acme.db", terms: maySet, members: "acme.old"},

		{story: "+rename db old, +create db", level: 11, members: "old -db", unmirrored: "db"},
		{story: "+delete db, +create db", members: "-db", unmirrored: "db"},
		{story: "+rename db old, +delete old, +create db", members: "-db", unmirrored: "db"},
		{story: "rename acme.db acme.old, create acme.db", members: "acme.old -acme.db", unmirrored: "acme.db"},
		{story: "+rename db old, +create db, mirror db -", members: "old -db"},
		{story: "+rename db old, +create db, mirror db -, +purge db, +create db", members: "old -db"},
		{story: "+rename db old, +create x, mirror x other, +rename x db", members: "old -db"},
		{story: "+rename db old, mirror old -, +create db", members: "-db"},
		{story: "+rename acme.db beta.db, +create acme.db", members: "beta.db -acme.db"},
		{story: "forge acme.db beta.x/x, +create beta.x, +create x"},
		{story: "forge acme.db beta.x, +rename acme.db beta.db, +create beta.x", members: "beta.db -acme.db"},
	} {
		m := withMirroredTenant(t, cmp.Or(c.level, 12), c.terms)
		for line := range strings.SplitSeq(c.story, ", ") {
			switch w := strings.Fields(strings.TrimPrefix(line, "+")); w[0] {
			case "mirror":
				m, _ = must(t, m, vdiSetting(w[1], MirrorSetting, strings.TrimPrefix(w[2], "-")))
			case "forge":
				m, _ = must(t, m, attribute(w[1], formerNamesAttribute, w[2]))
			case "rename":
				if remember := m.BeforeRename(w[1]); remember != nil {
					m, _ = must(t, m, Command{SetVDI: remember})
				}
				fallthrough
			default:
				m = asAnn(t, m, line)
			}
		}
		want, got := map[string]bool{"db": true, "acme.db": true}, map[string]bool{}
		for _, name := range strings.Fields(c.members) {
			want[name] = true
			if gone, ok := strings.CutPrefix(name, "-"); ok {
				delete(want, name)
				delete(want, gone)
			}
		}
		for _, v := range m.Members("acme.s") {
			got[v.Name] = true
		}
		if unmirrored := strings.Join(m.Unmirrored(m.MirrorSet("acme.s")), " "); fmt.Sprint(got) != fmt.Sprint(want) || unmirrored != c.unmirrored {
			t.Errorf("%s: the set has %v, and %q is reported", c.story, got, unmirrored)
		}
	}
}

func TestFullSetTakesNoReplacement(t *testing.T) {
	m := withMirroredTenant(t, 12, SetTenant{})
	for i := len(m.Members("acme.s")); i < mirrorVDIsMax; i++ {
		m, _ = must(t, m, Command{CreateVDI: &CreateVDI{Name: fmt.Sprint("v", i), Size: 1}})
		m, _ = must(t, m, vdiSetting(fmt.Sprint("v", i), MirrorSetting, "acme.s"))
	}
	m = after(t, m, "rename db old, create db")
	if got := m.Unmirrored(m.MirrorSet("acme.s")); fmt.Sprint(got) != "[db]" {
		t.Errorf("%v is reported", got)
	}
}

func TestMemberWithFullAttributesIsRenamed(t *testing.T) {
	for _, level := range []int{11, 12} {
		m := withMirroredTenant(t, level, SetTenant{})
		m, _ = must(t, m, attribute("db", "k", strings.Repeat("x", AttributesMax-10)))
		if m.BeforeRename("db") != nil {
			t.Errorf("level %d: a command that will be refused precedes the rename", level)
		}
		if m = after(t, m, "rename db old"); len(m.Working("old").Attributes) != 1 {
			t.Errorf("level %d: the VDI has %d attributes", level, len(m.Working("old").Attributes))
		}
	}
}

// A command before the rename would spend an ETag even if the rename is refused.
func TestRenameOfAMemberIsOneCommand(t *testing.T) {
	if c := withMirroredTenant(t, 12, SetTenant{}).BeforeRename("db"); c != nil {
		t.Errorf("%+v precedes it", c)
	}
}

// An empty value would differ from the one that a node reads from a stored map.
func TestForgottenNamesLeaveNoEmptyAttribute(t *testing.T) {
	m := withMirroredTenant(t, 12, SetTenant{})
	m, _ = must(t, m, attribute("db", formerNamesAttribute, "web/"))
	m = asAnn(t, m, "+create web")
	m, _ = must(t, m, vdiSetting("web", MirrorSetting, ""))
	if left := m.Working("db").Attributes; left != nil {
		t.Errorf("the attributes are %q", left)
	}
}
