package state

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"
)

// From level 3 on, deletion and rollback keep the old data in the trash.
//
//	                   DeleteVDI, Rollback               PurgeTrash, AgeTrash
//	Working or Frozen ─────────────────────▶ Deleted, ───────────────────────▶ Deleted ─▶ collected
//	                  ◀───────────────────── with Trash
//	                   Undelete, Rollback.Undo
//
// A VDI in the trash is Deleted: it has no name, it is not listed, and it cannot be opened. But it
// is not Dead, so the collector neither frees it nor merges it away. It comes back with its vid,
// its generation and its bytes.

// DefaultTrashTime is the setting trash-time of a cluster that has just reached level 3.
const DefaultTrashTime = 24 * time.Hour

// Trash is what a deleted VDI keeps while it is in the trash.
type Trash struct {
	// ID is the map index of the deletion. VDIs that were deleted together share it.
	ID   uint64    `json:"id"`
	Time time.Time `json:"time"` // for people: expiry does not depend on it
	// Home is the name under which the rest of its disk is, or would be. It follows renames. When
	// another disk takes the name, it moves as the snapshots do (outlived.go). So the trash of two
	// disks that had one name is never mixed.
	Home string `json:"home"`
	// RolledBack says that this working VDI was replaced by a rollback, and its disk lived on.
	RolledBack bool `json:"rolledBack,omitempty"`
	// Since is Map.TrashClock after the first AgeTrash that found the VDI here; 0: none has yet.
	Since time.Duration `json:"since,omitempty"`

	Settings   map[string]string `json:"settings,omitempty"`
	Attributes []Attribute       `json:"attributes,omitempty"`
}

// name is the name that the disk has, or had last.
func (t *Trash) name() string {
	if name, moved := CutOutlived(t.Home); moved {
		return name
	}
	return t.Home
}

// TrashKind says what an item of the trash holds.
type TrashKind string

const (
	TrashedVDI       TrashKind = "vdi"      // a working VDI, and the snapshots deleted with it
	TrashedSnapshots TrashKind = "snapshot" // one snapshot, or all that a deleted VDI had left
	TrashedRollback  TrashKind = "rollback" // what a VDI held before a rollback
)

// TrashItem is what one command put into the trash.
type TrashItem struct {
	ID   uint64
	Name string
	Kind TrashKind
	VDIs []*VDI // the snapshots by number, then the working VDI
}

// Last is the item's working VDI, or else its newest snapshot.
func (it TrashItem) Last() *VDI { return it.VDIs[len(it.VDIs)-1] }

// Snapshot finds one of the item's snapshots by its tag or number; nil if there is none.
func (it TrashItem) Snapshot(snap string) *VDI {
	for _, v := range it.VDIs {
		if v.SnapID != 0 && snap != "" && (v.Tag == snap || strconv.FormatUint(uint64(v.SnapID), 10) == snap) {
			return v
		}
	}
	return nil
}

// Trash lists the trash, oldest first.
func (m *Map) Trash() []TrashItem { return trashItems(m.trashed(func(*Trash) bool { return true })) }

// trashItems sorts VDIs of the trash into their items.
func trashItems(all []*VDI) (items []TrashItem) {
	slices.SortFunc(all, func(a, b *VDI) int {
		// The working VDI's number 0 wraps around, so it follows its snapshots.
		return cmp.Or(cmp.Compare(a.Trash.ID, b.Trash.ID), cmp.Compare(a.SnapID-1, b.SnapID-1))
	})
	for _, v := range all {
		if len(items) == 0 || items[len(items)-1].ID != v.Trash.ID {
			items = append(items, TrashItem{ID: v.Trash.ID, Name: v.Trash.name(), Kind: TrashedSnapshots})
		}
		it := &items[len(items)-1]
		it.VDIs = append(it.VDIs, v)
		if v.Trash.RolledBack {
			it.Kind = TrashedRollback
		} else if v.SnapID == 0 {
			it.Kind = TrashedVDI
		}
	}
	return items
}

// FamilyLives reports whether a VDI of a family can be read, or can return from the trash.
func (m *Map) FamilyLives(root uint32) bool {
	return slices.ContainsFunc(m.VDIs, func(v *VDI) bool { return v.Root == root && !v.Dead() })
}

// TrashOf lists the trash of all disks that have or had a name, oldest first.
func (m *Map) TrashOf(name string) []TrashItem {
	return slices.DeleteFunc(m.Trash(), func(it TrashItem) bool { return it.Name != name && it.Last().Trash.Home != name })
}

func (m *Map) trashed(which func(*Trash) bool) (list []*VDI) {
	for _, v := range m.VDIs {
		if v.Trash != nil && which(v.Trash) {
			list = append(list, v)
		}
	}
	return list
}

// trashAt are the VDIs in the trash that belong to the disk of this name.
func (m *Map) trashAt(home string) []*VDI {
	if !m.AtLevel(3) {
		return nil
	}
	return m.trashed(func(t *Trash) bool { return t.Home == home })
}

// Trashes says whether deleting something of this name puts it into the trash, unless the command
// asks for a purge. A disk that is being restored is incomplete, and not worth keeping.
func (m *Map) Trashes(name string) bool {
	_, restoring := cutRestoring(name)
	return m.Settings.TrashTime > 0 && !restoring
}

// diskName is the name of the disk that a VDI belongs to now.
func (v *VDI) diskName() string {
	if v.Trash != nil {
		return v.Trash.Home
	}
	return v.Name
}

// toTrash returns the VDI as it is in the trash, for putVDI.
func (e *edit) toTrash(vid uint32, id uint64, rolledBack bool) *VDI {
	was, v := e.m.VDI(vid), e.deleted(vid)
	v.Trash = &Trash{ID: id, Time: e.now, Home: was.Name, RolledBack: rolledBack}
	if !rolledBack { // otherwise the disk still has them
		v.Trash.Settings, v.Trash.Attributes = was.Settings, was.Attributes
		v.inherit(was, e.m.lasting()&^partSettings)
	}
	return v
}

// editTrash changes the Trash of each VDI in the list.
func (e *edit) editTrash(list []*VDI, change func(*Trash)) {
	for _, v := range list {
		v = e.vdi(v.Vid)
		v.Trash = new(*v.Trash)
		change(v.Trash)
		e.putVDI(v)
	}
}

// moveTrash has the trash of a disk follow it to another name.
func (e *edit) moveTrash(from, to string) {
	e.editTrash(e.m.trashAt(from), func(t *Trash) { t.Home = to })
}

// adoptTrash is for a clone that continues its deleted disk (CloneVDI.Adopt). The deletion was the
// first half of a rollback then. It returns the greatest snapshot number that the trash has used.
func (e *edit) adoptTrash(name string) (lastSnap uint32) {
	for _, v := range e.m.trashAt(name) {
		lastSnap = max(lastSnap, v.SnapID)
		if v.SnapID == 0 {
			e.editTrash([]*VDI{v}, func(t *Trash) { t.RolledBack, t.Settings, t.Attributes = true, nil, nil })
		}
	}
	return lastSnap
}

// purge hands VDIs of the trash to the collector.
func (e *edit) purge(list []*VDI) {
	for _, v := range list {
		v = e.vdi(v.Vid)
		v.Trash = nil
		v.shed(partExport)
		e.putVDI(v)
	}
}

// PurgeTrash removes items from the trash permanently. IDs are never reused, so a late command
// cannot hit a VDI that was brought back. The outcome is Missing if none of the items is there.
type PurgeTrash struct {
	Items []uint64 // by TrashItem.ID
	Name  string   `json:",omitempty"` // for the audit log
}

func (e *edit) purgeTrash(c *PurgeTrash) *Error {
	ids := slices.Sorted(slices.Values(c.Items))
	list := e.m.trashed(func(t *Trash) bool {
		_, found := slices.BinarySearch(ids, t.ID)
		return found && e.mayTouch(t.Home)
	})
	if len(list) == 0 {
		return refuse(Missing, "the trash has no such item")
	}
	e.purge(list)
	return nil
}

// AgeTrash advances Map.TrashClock, and purges what has been in the trash for trash-time.
//
// The leader measures By on its monotonic clock, from a moment at which it saw the trash clock at
// From. No wall clock is involved, so a wrong or jumping one cannot empty the trash. Time that no
// leader has measured does not count: the trash expires late, never early.
type AgeTrash struct {
	From, By time.Duration
}

func (e *edit) ageTrash(c *AgeTrash) *Error {
	switch {
	case c.From != e.m.TrashClock:
		return refuse(Stale, "the trash clock is at %v, not at %v", e.m.TrashClock, c.From)
	case c.By <= 0 || c.By > waitMax || c.From > countMax-c.By:
		return refuse(Invalid, "the trash clock cannot advance by %v", c.By)
	}
	now := c.From + c.By
	e.m.TrashClock = now
	e.editTrash(e.m.trashed(func(t *Trash) bool { return t.Since == 0 }), func(t *Trash) { t.Since = now })
	e.purge(e.m.trashed(func(t *Trash) bool { return e.m.TrashLeft(t) == 0 }))
	return nil
}

// TrashLeft is how much time has yet to pass on the trash clock before a VDI is purged.
func (m *Map) TrashLeft(t *Trash) time.Duration {
	return max(0, m.Settings.TrashTime-(m.TrashClock-cmp.Or(t.Since, m.TrashClock)))
}

// checkTrash requires that every VDI in the trash could come back.
func (m *Map) checkTrash() error {
	if m.TrashClock < 0 || m.TrashClock > countMax || m.Settings.TrashTime < 0 {
		return fmt.Errorf("trash clock %v, trash-time %v", m.TrashClock, m.Settings.TrashTime)
	}
	for _, v := range m.VDIs {
		t := v.Trash
		if t == nil {
			continue
		}
		isParent := v.SnapID == 0 && len(m.dir.children(v.Vid)) > 0
		if v.State != Deleted || len(v.Collected) > 0 || isParent || t.Since < 0 || t.Since > m.TrashClock || CheckName(t.name()) != nil {
			return fmt.Errorf("VDI %06x cannot be in the trash", v.Vid)
		}
	}
	return nil
}
