package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// CopyAttribute marks a VDI that Update wrote. Its value is "ORIGINAL DISK SESSGEN": the identity
// of the original (Head.VDI), and the copy's own Disk and SessGen after the update. While these two
// stay the same, no client has opened the copy for writing.
const CopyAttribute = "sheep-backup-of"

func copyMark(original string, v *state.VDI) string {
	return fmt.Sprintf("%s %d %d", original, v.Disk, v.SessGen)
}

// Original returns the identity of the VDI of which v is a copy, or "".
func Original(v *state.VDI) string {
	mark, _ := v.Attribute([]byte(CopyAttribute))
	original, _, _ := strings.Cut(string(mark), " ")
	return original
}

// Unopened reports that no client has opened a copy for writing since its last update.
func Unopened(v *state.VDI) bool {
	mark, _ := v.Attribute([]byte(CopyAttribute))
	return !v.Shared && string(mark) == copyMark(Original(v), v)
}

// LastRestored returns the newest restored snapshot that a working VDI descends from, or nil.
func LastRestored(m *state.Map, work *state.VDI) *state.VDI { return nearest(m, work, nil) }

// nearest is LastRestored, but returns base if that is newer.
func nearest(m *state.Map, work, base *state.VDI) *state.VDI {
	for _, a := range m.Chain(work.Vid) {
		if v := m.VDI(a.Vid); v.State == state.Frozen && v.Name == work.Name && (v.Origin != "" || base != nil && v.Vid == base.Vid) {
			return v
		}
	}
	return nil
}

// Unchanged returns nil if a copy is not in use, and holds nothing but what was restored to it.
// Otherwise the error wraps syscall.EBUSY or ErrChanged.
func (t *Target) Unchanged(ctx context.Context, name string) error {
	s := t.stage(name)
	s.update = true
	return s.replaceable(ctx)
}

// examine decides whether the working VDI is replaced or kept. An error means that the restore
// cannot go on.
func (s *staged) examine(ctx context.Context) error {
	err := s.replaceable(ctx)
	s.kept = nil
	if s.update && (errors.Is(err, syscall.EBUSY) || errors.Is(err, ErrChanged)) {
		s.kept, err = err, nil
	}
	if errors.Is(err, ErrChanged) {
		return s.withRollback(err, s.reference(s.Client.Map()))
	}
	return err
}

// replaceable returns nil if replacing the working VDI loses no data and disturbs no client.
func (s *staged) replaceable(ctx context.Context) error {
	m := staging.Newest(ctx, s.Client)
	work := m.Working(s.Name)
	if work == nil || s.over != nil && (work.Root != s.over.Root || work.RootGen != s.over.RootGen) {
		return fmt.Errorf("%s was renamed or deleted meanwhile", s.Name)
	}
	if err := m.CheckWritable(work); err != nil {
		return err
	}
	s.over, s.nextSess = work, m.NextSess
	if err := s.inUse(m); err != nil {
		return err
	}
	if s.update && Unopened(work) {
		return nil
	}
	ref := s.reference(m)
	if ref == nil {
		return fmt.Errorf("VDI %s %w, or the snapshot of its last backup is gone", s.Name, ErrChanged)
	}
	same, err := s.equals(ctx, ref)
	if err == nil && !same {
		err = fmt.Errorf("VDI %s %w since its snapshot %s", s.Name, ErrChanged, ref.Address())
	}
	return err
}

// reference is the snapshot that the working VDI must equal, or nil.
func (s *staged) reference(m *state.Map) *state.VDI {
	if s.base != nil && !s.update {
		return s.base
	}
	return nearest(m, s.over, s.base)
}

func descends(m *state.Map, v, from *state.VDI) bool {
	return slices.Contains(m.Chain(v.Vid), state.VidGen{Vid: from.Vid, Gen: from.Gen})
}

// inUse names a client that would notice the replacement. Readers count only where the restore can
// do without it.
func (s *staged) inUse(m *state.Map) error {
	users := m.UsersOf(s.over.Vid)
	if s.update {
		users = append(users, slices.DeleteFunc(m.ReadersOf(s.over.Vid), func(r *state.Session) bool { return r.Client == s.Client.ID() })...)
	}
	if len(users) == 0 {
		return nil
	}
	// A guest's session can outlast its use of the disk. An update gets no such advice, since an
	// unlock leaves the readers.
	user, unlock := users[0], ""
	if !s.update && (user.Pins || !user.Read && user.Guest != "") {
		name, unused := []string{s.Name}, user.Guest+" no longer has the disk"
		if slices.ContainsFunc(users, func(o *state.Session) bool { return o.Guest != user.Guest }) {
			unused = "none of the guests in " + Suggest("vdi lock list", name) + " has the disk any more"
		}
		unlock = fmt.Sprintf("; if %s, %s frees the VDI", unused, Suggest("vdi lock unlock", name))
	}
	return refuse(state.Busy, "VDI %s is in use by %s%s", s.Name, user.Owner, unlock)
}

// equals reports whether the working VDI descends from a snapshot, and no block was written since.
func (s *staged) equals(ctx context.Context, snap *state.VDI) (same bool, err error) {
	d, err := s.Client.Open(ctx, s.Name, "", client.OpenOptions{ReadOnly: true, Ciphertext: true, Identity: s.over.Identity()})
	if err != nil {
		return false, err
	}
	defer staging.Close(ctx, d)
	m := staging.Newest(ctx, s.Client) // it counts this reader's session
	s.nextSess = m.NextSess
	if err := s.inUse(m); err != nil {
		return false, err
	}
	if s.over.Size != snap.Size || !descends(m, s.over, snap) {
		return false, nil
	}
	same = true
	c := changes{d: d, clean: m.Chain(snap.Vid)}
	err = c.each(ctx, 0, func(uint32, []run) bool {
		same = false
		return false
	})
	return same, err
}

// withRollback adds the ways out to an error that wraps ErrChanged, first the one without loss.
func (s *staged) withRollback(err error, to *state.VDI) error {
	keep := "restore the backups under another name to keep its data"
	if s.update {
		keep = "rename it to keep its data, and the next run makes a new copy"
	}
	if to == nil {
		return fmt.Errorf("%w: %s", err, keep)
	}
	advice := Suggest("vdi rollback", []string{s.Name}, "-s", number(to))
	if s.over.CheckUnprotected() != nil {
		advice = Suggest("vdi set", []string{s.Name, state.ProtectedSetting + "=false"}) + ", then " + advice
	}
	return fmt.Errorf("%w: %s; %s discards these changes", err, keep, advice)
}

// snapshotOnly explains why Update did not replace the working VDI.
func (s *staged) snapshotOnly() error {
	err := s.kept
	if errors.Is(err, ErrChanged) {
		m := s.Client.Map()
		snaps := m.Snapshots(s.Name)
		if i := slices.IndexFunc(snaps, func(v *state.VDI) bool { return v.Origin == s.head.Origin }); i >= 0 {
			err = s.withRollback(err, snaps[i])
		}
	}
	return fmt.Errorf("%w, because %w", ErrSnapshotOnly, err)
}
