package state

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// A copy has left its set when its original was deleted or taken out of the set. It is older than
// the other copies. So it does not become writable together with them under its original's name,
// where a guest would take it for current data (M6).

const leftInfix = "-left-"

// leftName is the name of a copy that gave up its original's name at a map index.
func leftName(name string, index uint64) string {
	return fmt.Sprintf("%s%s%d", strings.ToValidUTF8(name[:min(len(name), nameBytesMax-32)], ""), leftInfix, index)
}

// hasLeftName reports whether this site has renamed a copy. The number in such a name is an index
// after the copy's creation, which tells it from a name that a user chose.
func (m *Map) hasLeftName(v *VDI) bool {
	at := strings.LastIndex(v.Name, leftInfix)
	if at < 0 {
		return false
	}
	index, err := strconv.ParseUint(v.Name[at+len(leftInfix):], 10, 64)
	return err == nil && index > v.Disk && index <= m.Index
}

// StaleCopies lists the copies that have left a set, and still have their originals' names.
func (m *Map) StaleCopies(s *MirrorSet) []*VDI {
	return slices.DeleteFunc(m.Members(s.Name), func(v *VDI) bool { return !s.HasLeft(v) || m.hasLeftName(v) })
}

// staleName returns an unused name of the form NAME-left-NUMBER for one of the StaleCopies.
func (m *Map) staleName(v *VDI) string {
	name := strings.Join(strings.Fields(v.Name), "_") // a new name has no spaces
	index := m.Index
	for m.Newest(leftName(name, index)) != nil {
		index++
	}
	return leftName(name, index)
}

// renameStale frees the names of the StaleCopies before they become ordinary VDIs.
func (e *edit) renameStale(s *MirrorSet) {
	if !e.m.AtLevel(4) {
		return
	}
	for _, v := range e.m.StaleCopies(s) {
		if e.m.VDI(v.Vid).State == Closing { // a promotion must not wait for a snapshot rule
			e.giveUp(v.Vid)
		}
		e.rename(v.Name, e.m.staleName(v))
	}
}

// forgetSet keeps a deleted copy that had left from joining a set when it is undeleted. This site
// may be the primary one by then.
func (e *edit) forgetSet(vid uint32) {
	if v := e.m.VDI(vid); e.m.AtLevel(4) && v.Trash != nil {
		e.editTrash([]*VDI{v}, func(t *Trash) { t.Settings = withSetting(t.Settings, MirrorSetting, "") })
	}
}
