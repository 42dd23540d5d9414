package state

import (
	"strings"
	"testing"
)

func readBy(client, name, snap string, pins bool) Command {
	return Command{OpenRead: &OpenRead{Name: name, Snap: snap, Client: client, Holder: Member{Node: NoNode}, Guest: "qemu 7 on a", Pins: pins}}
}

func TestG12PinsPreventOnlyReplacements(t *testing.T) {
	pin, unlock := readBy("ann/1", theDisk, "", true), Command{Unlock: &Unlock{Name: theDisk}}
	mayRead := Command{SetGrants: &SetGrants{User: "ann", Revoke: []string{theDisk}}}
	for reader, r := range map[string]struct {
		steps []Command
		pins  bool
	}{
		"a guest":                   {[]Command{pin}, true},
		"a plain reader":            {[]Command{readBy("ann/1", theDisk, "", false)}, false},
		"a guest on a snapshot":     {[]Command{readBy("ann/1", theDisk, "first", true)}, false},
		"a user who may only read":  {[]Command{mayRead, pin}, false},
		"a user who lost the right": {[]Command{pin, mayRead}, false},
		"an unlocked guest":         {[]Command{pin, unlock}, false},
		"beside an unlocked writer": {[]Command{pin, openBy(theDisk, "other"), unlock}, true},
	} {
		s := newDiskSite(t, "a", 9)
		s.bare()
		back := Rollback{Name: theDisk, Snap: "first"}
		for _, c := range append([]Command{{Set: &Set{Key: "trash-time", Value: "1h"}}, {Rollback: &back},
			{SetUser: &SetUser{Name: "ann", Create: true}}, grant("*", false), grant(theDisk, true)}, r.steps...) {
			s.must(c)
		}
		s.snapshot(theDisk, "second")
		staged := s.stageFrom("second", RestoringName(theDisk))
		for action, a := range map[string]struct {
			cmd      Command
			replaces bool
		}{
			"delete":          {Command{DeleteVDI: &DeleteVDI{Name: theDisk}}, true},
			"delete all":      {Command{DeleteVDI: &DeleteVDI{Name: theDisk, Snapshots: s.m.Index}}, true},
			"rollback":        {Command{Rollback: &back}, true},
			"undo":            {Command{Rollback: &Rollback{Name: theDisk, Undo: true}}, true},
			"group rollback":  {Command{PrepareRollback: &PrepareRollback{Name: theDisk}}, true},
			"restore":         {Command{RestoreVDI: &RestoreVDI{Name: theDisk, Origin: "c/1", Staged: staged, Gen: s.disk().Gen, SessGen: s.disk().SessGen}}, true},
			"delete snapshot": {Command{DeleteVDI: &DeleteVDI{Name: theDisk, Snap: "first"}}, false},
			"write":           {openBy(theDisk, "other"), false},
			"share":           {Command{SetShared: &SetShared{Name: theDisk, Shared: true}}, false},
			"grow":            {Command{ResizeVDI: &ResizeVDI{Name: theDisk, Size: 2 << 20}}, false},
		} {
			_, res := s.m.Apply(s.m.Index+1, &a.cmd)
			if refuses := r.pins && a.replaces; refuses != (res.Err() != nil) || refuses && !strings.Contains(res.Error, "qemu 7 on a") {
				t.Errorf("%s, %s: %v", reader, action, res.Err())
			}
		}
	}
}

func TestG12StandbyIsNotPinned(t *testing.T) {
	_, b := mirrorPair(t)
	b.must(Command{Raise: &Raise{Level: 9, Members: []Member{{0, 1}}}})
	if vid := b.must(readBy("guest", "db", "", true)).Vid; len(b.m.UsersOf(vid)) > 0 {
		t.Error("a reader obstructs the mirror")
	}
}

// The map remembers refusals, so nodes of two releases would have different maps if a text changed.
func TestRefusalsForGuestsKeepTheirReleasedTexts(t *testing.T) {
	pin := &Session{Owner: "host", Guest: "qemu 7", Pins: true}
	for s, want := range map[*Session]string{
		pin:                              "VDI d is in use by host, as a read-only disk of qemu 7: stop that guest, or remove the disk from it",
		{Owner: "host", Guest: "qemu 7"}: "VDI d is in use by host",
	} {
		if got := inUse("d", s).Text; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
