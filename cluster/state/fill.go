package state

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// A fill is a layer that gets its data while the VDIs above it are in use (docs/design/fills.md).
//
//	                BeginFill            OpenFill, AdvanceFill …
//	restoring/vm ───────────────▶ fill ◀── vm ─────────────────────▶ layer ◀── vm
//
// The fill of a restore is the VDI's first snapshot. That of an import is deleted from the start,
// so the collector merges it into the VDI when it is complete. A fill is never Dead: it ends when
// nothing is pending, or when no VDI reads through it any more, not even one in the trash.

const (
	objectBytes = 4 << 20
	// fillTextMax bounds each text of a Fill.
	fillTextMax = 1024
)

// fillOptions are the options that a Fill may record. None of them runs a program. From level 6 on
// there is also --at.
var fillOptions = []string{"--archive-key-file", "--key-file", "--format", "--other-files"}

// Fill is what a layer still lacks, and where that comes from.
type Fill struct {
	// Source is the archive or the image, as a command line names it. It holds no secret.
	Source string `json:"source"`
	// Backup is the VDI's name in the archive; "": the source is an image.
	Backup string `json:"backup,omitempty"`
	// Options are those that the command needs to read the source, as --NAME or --NAME=VALUE.
	Options []string `json:"options,omitempty"`
	// Identity tells the source's data from all other data (F4).
	Identity string `json:"identity"`

	// Pending are the objects whose absent blocks are not known yet. Only a force adds any.
	Pending Ranges `json:"pending"`
	// Lost are pending objects for whose absent blocks requests fail instead of waiting.
	Lost Ranges `json:"lost,omitempty"`
	// Total is the number of objects that were pending at first.
	Total uint64    `json:"total"`
	Began time.Time `json:"began"`

	// Filler is the last session that was allowed to write the layer. It may have ended.
	Filler uint64 `json:"filler,omitempty"`
	// Rate is how many bytes its command fills in a second, over all its VDIs.
	Rate uint64 `json:"rate,omitempty"`
	// Problem is why it makes no progress; "": it does.
	Problem string `json:"problem,omitempty"`
}

// BeginFill turns the empty VDI RestoringName(Name) into a fill, and creates the VDI Name above it.
type BeginFill struct {
	Name   string
	Staged uint64 // the identity of the empty VDI
	Parent uint32 `json:",omitempty"` // its parent, if it is a clone
	Fill   Fill   // up to Pending
	// Restore makes the fill a snapshot with the origin of a backup; nil: it is an import.
	Restore *RestoreVDI `json:",omitempty"`
}

// OpenFill grants the session that writes a fill (F2), and ends the one before it. Lost objects are
// pending again.
type OpenFill struct {
	Name     string // for the audit log
	Layer    VidGen
	Identity string
	Client   string
	Owner    string
	// Source and Options replace those of the Fill: the source may have moved.
	Source  string
	Options []string `json:",omitempty"`
	// Replaces is the identity of a restore's backup, if an image takes its place. The fill is that
	// of an import from then on.
	Replaces string `json:",omitempty" level:"6"`
}

// AdvanceFill is the filler's report.
type AdvanceFill struct {
	Sess    uint64
	Done    Ranges `json:",omitempty"` // objects that are durable and were read back (F3)
	Lost    Ranges `json:",omitempty"` // all objects that are damaged in the source
	Rate    uint64 `json:",omitempty"`
	Problem string `json:",omitempty"`
}

// GiveUpFill makes requests fail that need the pending objects of the fills beneath a VDI.
type GiveUpFill struct {
	Name string
	// Zeros ends these fills instead. The missing blocks read as zeros, or as the parent's.
	Zeros bool `json:",omitempty"`
}

// Fills are the layers that have a Fill, in the order of their vids.
func (m *Map) Fills() (list []*VDI) {
	for _, vid := range m.dir.fills {
		list = append(list, m.VDI(vid))
	}
	return list
}

// HasFills reports whether any layer has a Fill.
func (m *Map) HasFills() bool { return m.dir != nil && len(m.dir.fills) > 0 }

// FillsUnder are the fills that a VDI reads through, itself included, the nearest first.
func (m *Map) FillsUnder(v *VDI) (list []*VDI) {
	for ; v != nil && m.HasFills(); v = m.VDI(v.Parent) {
		if v.Fill != nil {
			list = append(list, v)
		}
	}
	return list
}

// FillsOf are the fills that the VDI of this name, or one of its snapshots, reads through.
func (m *Map) FillsOf(name string) (list []*VDI) {
	for _, v := range append(m.Snapshots(name), m.Working(name)) {
		for _, f := range m.FillsUnder(v) {
			if !slices.Contains(list, f) {
				list = append(list, f)
			}
		}
	}
	return list
}

// Dependents are the names of the VDIs that read through a fill, or whose snapshots do. The VDI for
// which it was begun comes first. Those in the trash do not count.
func (m *Map) Dependents(fill *VDI) (names []string) {
	for todo := []uint32{fill.Vid}; len(todo) > 0; todo = todo[1:] {
		if v := m.VDI(todo[0]); v.State != Deleted {
			names = append(names, v.Name)
		}
		todo = append(todo, m.dir.children(todo[0])...)
	}
	slices.Sort(names)
	names = slices.Compact(names)
	if i := slices.Index(names, fill.Name); i > 0 {
		names = slices.Insert(slices.Delete(names, i, i+1), 0, fill.Name)
	}
	return names
}

// Command is the command line that continues the fill for the VDI of this name.
func (f *Fill) Command(name string) string {
	words := append([]string{"sheep", "vdi", "import", "--now"}, f.Options...)
	args := []string{f.Source, name}
	if f.Backup != "" {
		words[1], words[2], args = "backup", "restore", []string{f.Source, f.Backup, name}
	}
	if slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "-") }) {
		words = append(words, "--")
	}
	words = append(words, args...)
	for i := range words {
		words[i] = Quote(words[i])
	}
	return strings.Join(words, " ")
}

// FillCommand is Fill.Command for one of a fill's Dependents. If that VDI was deleted, the command
// names one of its snapshots, because the name alone would make a new VDI.
func (m *Map) FillCommand(fill *VDI, name string) string {
	_, moved := CutOutlived(name)
	if snaps := m.Snapshots(name); len(snaps) > 0 && !moved && m.Outlived(snaps[0]) {
		name = fmt.Sprintf("%s:%d", name, snaps[0].SnapID)
	}
	return fill.Fill.Command(name)
}

// check refuses a Fill that a layer of this size cannot have.
func (f *Fill) check(m *Map, size uint64) *Error {
	for _, text := range append([]string{f.Source, f.Backup, f.Identity, f.Problem}, f.Options...) {
		if len(text) > fillTextMax || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
			return refuse(Invalid, "a fill cannot record %.80q: use at most %d bytes of UTF-8, without control characters", text, fillTextMax)
		}
	}
	for i, option := range f.Options {
		if name, _, _ := strings.Cut(option, "="); !slices.Contains(fillOptions, name) && (name != "--at" || !m.AtLevel(6)) || i >= len(fillOptions) {
			return refuse(Invalid, "a fill cannot record the option %.80q", option)
		}
	}
	switch {
	case f.Source == "" || f.Identity == "":
		return refuse(Invalid, "a fill needs a source and its identity")
	case !f.Pending.valid(size) || !f.Lost.valid(size) || len(f.Lost.Without(f.Pending)) > 0 || f.Total < f.Pending.Count():
		return refuse(Invalid, "a fill takes at most %d ascending ranges of its VDI's objects, and only pending ones can be lost", RangesMax)
	}
	return nil
}

func (e *edit) beginFill(c *BeginFill) *Error {
	v := e.m.Working(RestoringName(c.Name))
	switch {
	case v == nil || v.Identity() != c.Staged:
		return refuse(Stale, "another restore or import of %s has replaced this one", c.Name)
	case e.m.Working(c.Name) != nil:
		return refuse(Exists, textExists)
	case v.SessGen != 0 || v.idle() != nil || len(e.m.Snapshots(v.Name))+len(e.m.ReadersOf(v.Vid)) > 0:
		return refuse(Busy, "%s is not empty, or in use", v.Name)
	case v.Parent != c.Parent || v.Parent != 0 && e.m.VDI(v.Parent).State != Frozen: // it may have been merged into v
		return refuse(Stale, "the parent of %s was deleted meanwhile", c.Name)
	case e.m.TransferOf(v.Root) != nil:
		return refuse(Busy, "the parent of %s is changing its copies: try again when that is done", c.Name)
	case (c.Restore != nil) != (c.Fill.Backup != ""),
		c.Restore != nil && (c.Restore.Name != c.Name || c.Restore.Origin != c.Fill.Identity):
		return refuse(Invalid, "the fill of %s does not match its backup", c.Name)
	}
	f := Fill{Source: c.Fill.Source, Backup: c.Fill.Backup, Options: c.Fill.Options, Identity: c.Fill.Identity,
		Pending: c.Fill.Pending, Total: c.Fill.Pending.Count(), Began: e.now}
	if err := f.check(e.m, v.Size); err != nil {
		return err
	}
	vid := e.newVid(c.Name)
	if vid == 0 {
		return refuse(Invalid, "every VDI number is in use")
	}
	e.freeze(v, vid) // nothing was written, so there is nothing to close (R22)
	if err := e.nameFilled(c, v.Vid, vid); err != nil {
		return err
	}
	e.putFill(v.Vid, f)
	e.res.Vid = v.Vid
	return nil
}

// nameFilled gives a new fill and the VDI above it their name.
func (e *edit) nameFilled(c *BeginFill, fill, work uint32) *Error {
	if c.Restore != nil {
		return e.restoreVDI(c.Restore)
	}
	v := e.vdi(work)
	v.LastSnap = 0
	e.putVDI(e.deleted(fill), v)
	return e.renameVDI(&RenameVDI{Name: v.Name, New: c.Name, Filled: c.Staged})
}

// putFill replaces a layer's Fill. One without pending objects ends, and so does its session.
func (e *edit) putFill(vid uint32, f Fill) {
	v := e.vdi(vid)
	if v.Fill = &f; len(f.Pending) == 0 {
		v.Fill, v.Arrived = nil, e.stamp()
		e.endFiller(vid)
	}
	if len(f.Options) == 0 {
		f.Options = nil // as it is after decoding
	}
	if len(f.Lost) == 0 {
		f.Lost = nil
	}
	e.putVDI(v)
}

func (e *edit) endFiller(vid uint32) {
	e.releaseSessions(func(s *Session) bool { return s.Fills && s.Vid == vid })
}

func (e *edit) openFill(c *OpenFill) *Error {
	v := e.m.VDI(c.Layer.Vid)
	if v == nil || v.Gen != c.Layer.Gen || v.Fill == nil {
		return refuse(Missing, "%s is not being filled", c.Name)
	}
	if f := *v.Fill; f.Backup != "" && c.Replaces == f.Identity {
		f.Backup, f.Identity = "", c.Identity
		e.dropOrigin(v.Vid)
		e.putFill(v.Vid, f)
		v = e.m.VDI(v.Vid)
	}
	switch {
	case c.Identity != v.Fill.Identity:
		return refuse(Wrong, "%s was begun from %s, and this source has other data or another modification time", c.Name, v.Fill.Source)
	case c.Client == "" || len(c.Client) > wordBytesMax || len(c.Owner) > wordBytesMax:
		return refuse(Invalid, "fill %s: a client needs a name", c.Name)
	}
	f := *v.Fill
	f.Source, f.Options, f.Filler, f.Lost, f.Rate, f.Problem = c.Source, c.Options, e.m.NextSess, nil, 0, ""
	if err := f.check(e.m, v.Size); err != nil {
		return err
	}
	e.endFiller(v.Vid)
	e.putFill(v.Vid, f)
	s := &Session{ID: f.Filler, Vid: v.Vid, Client: c.Client, Holder: Member{Node: NoNode}, Owner: c.Owner, Since: e.now, Read: true, Fills: true}
	e.m.NextSess++
	e.m.Sessions = append(slices.Clip(slices.Clone(e.m.Sessions)), s)
	e.res.Vid, e.res.Sess = v.Vid, s
	return nil
}

func (e *edit) advanceFill(c *AdvanceFill) *Error {
	s := e.m.Session(c.Sess)
	if s == nil || !s.Fills {
		return refuse(Stale, "session %d fills nothing", c.Sess)
	}
	v := e.m.VDI(s.Vid)
	if !c.Done.valid(v.Size) {
		return refuse(Invalid, "a report takes at most %d ascending ranges of its VDI's objects", RangesMax)
	}
	f := *v.Fill
	f.Pending, f.Lost, f.Rate, f.Problem = f.Pending.Without(c.Done), c.Lost, c.Rate, c.Problem
	if err := f.check(e.m, v.Size); err != nil {
		return err
	}
	e.putFill(v.Vid, f)
	e.res.Vid = v.Vid
	return nil
}

func (e *edit) giveUpFill(c *GiveUpFill) *Error {
	fills := e.m.FillsOf(c.Name)
	if e.tenant != nil {
		fills = slices.DeleteFunc(fills, func(v *VDI) bool { return !importedBy(e.tenant.Name, v) })
	}
	if len(fills) == 0 {
		return refuse(Missing, "%s is not being filled", c.Name)
	}
	for _, v := range fills {
		if s := e.m.Session(v.Fill.Filler); s != nil {
			return refuse(Busy, "%s is being filled by %s: stop that command first", c.Name, s.Owner)
		}
		f := *v.Fill
		if f.Lost = f.Pending; c.Zeros {
			f.Pending = nil
			e.dropOrigin(v.Vid)
		}
		e.putFill(v.Vid, f)
	}
	return nil
}

// dropOrigin records that a fill may get other data than its source has. No later backup then
// builds on an earlier one.
func (e *edit) dropOrigin(vid uint32) {
	v := e.vdi(vid)
	v.Origin = ""
	if e.putVDI(v); e.m.AtLevel(6) {
		e.alter(func(snap *VDI) bool { return e.m.readsThrough(snap, v) })
	}
}

// dropUnreadFills ends the fills through which nothing can read any more.
func (e *edit) dropUnreadFills() {
	fills := e.m.Fills()
	slices.SortFunc(fills, func(a, b *VDI) int { return cmp.Compare(b.Gen, a.Gen) }) // children first
	for _, v := range fills {
		if v.State == Deleted && !v.Held && v.Trash == nil && !e.m.living(v.Vid) {
			e.putFill(v.Vid, Fill{})
		}
	}
}

// checkUnfilled refuses to move a family that has a fill to another pool (F6).
func (m *Map) checkUnfilled(v *VDI) *Error {
	for _, f := range m.Fills() {
		if f.Root == v.Root {
			return refuse(Busy, "%s, or a VDI that shares data with it, is still being restored or imported: try again when that is done", v.Name)
		}
	}
	return nil
}

// importedBy reports whether a layer is the fill of a tenant's own import.
func importedBy(tenant string, v *VDI) bool {
	return v != nil && v.Fill != nil && v.Fill.Backup == "" && ownedBy(tenant, v.diskName())
}

// checkTenantFill is CheckTenant for the commands of fills. Restoring stays with operators.
func (m *Map) checkTenantFill(u *User, c *Command) error {
	switch {
	case c.GiveUpFill != nil:
		return u.checkOwn(c.GiveUpFill.Name)
	case c.BeginFill != nil && c.BeginFill.Restore == nil:
		return u.checkOwn(c.BeginFill.Name)
	case c.OpenFill != nil && u.Owns(c.OpenFill.Client) && importedBy(u.Tenant, m.VDI(c.OpenFill.Layer.Vid)):
		return u.checkOwn(c.OpenFill.Name)
	}
	return refuse(Denied, "a tenant can fill only the VDIs that it imports")
}

func (m *Map) checkFills() error {
	for _, v := range m.Fills() {
		if err := v.Fill.check(m, v.Size); err != nil {
			return fmt.Errorf("VDI %06x: %w", v.Vid, err)
		}
		if v.State < Frozen || len(v.Fill.Pending) == 0 || len(v.Collected) > 0 {
			return fmt.Errorf("VDI %06x cannot be a fill", v.Vid)
		}
	}
	for _, s := range m.Sessions {
		if f := m.VDI(s.Vid).Fill; s.Fills && (!s.Read || f == nil || f.Filler != s.ID) {
			return fmt.Errorf("session %d cannot fill %06x", s.ID, s.Vid)
		}
	}
	return nil
}
