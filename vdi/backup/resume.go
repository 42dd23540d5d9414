package backup

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

const (
	// progressAttribute records how far a resumable restore has come: "ORIGIN BASE OBJECT". All
	// objects of that stream before OBJECT are flushed. The attribute is removed when the restored
	// VDI has its name and its settings. A transfer has two more numbers before OBJECT, and has
	// also read those objects back.
	progressAttribute = "sheep-restore-progress"
	progressEvery     = 10 * time.Second
	allObjects        = math.MaxUint64
)

// Unfinished reports whether a restored VDI still lacks its settings and attributes, because its
// restore was interrupted. v may be nil.
func Unfinished(v *state.VDI) bool {
	if v == nil {
		return false
	}
	_, found := v.Attribute([]byte(progressAttribute))
	return found
}

// Transferring returns the origin of the snapshot whose transfer a staging VDI holds, or "".
func Transferring(v *state.VDI) string {
	progress, _ := v.Attribute([]byte(progressAttribute))
	if words := strings.Split(string(progress), " "); len(words) == 5 {
		return words[0]
	}
	return ""
}

func (s *staged) resumable() bool { return s.transfer != nil || s.t.Resumable && s.over == nil }

// progressPrefix begins the progress of the staging VDI v. A transfer does not verify old objects
// again. So its progress names v, in case a late command puts it on another staging VDI, and the
// family that v was made for.
func (s *staged) progressPrefix(v *state.VDI) string {
	prefix := s.head.Origin + " " + s.head.Base + " "
	if s.transfer == nil {
		return prefix
	}
	family := uint64(0)
	if s.over != nil {
		family = s.over.RootGen
	}
	return fmt.Sprintf("%s%d %d ", prefix, v.Identity(), family)
}

// resume takes over the staging VDI of an interrupted restore of the same stream, if there is one.
func (s *staged) resume(ctx context.Context) (bool, error) {
	if !s.resumable() {
		return false, nil
	}
	m := staging.Newest(ctx, s.Client)
	v := m.Working(state.RestoringName(s.Name))
	if v == nil {
		return false, nil
	}
	progress, _ := v.Attribute([]byte(progressAttribute))
	digits, same := strings.CutPrefix(string(progress), s.progressPrefix(v))
	next, err := strconv.ParseUint(digits, 10, 64)
	if !same || err != nil {
		return false, nil
	}
	inUse := func(v *state.VDI) bool {
		return v.State == state.Closing || len(m.SessionsOf(v.Vid))+len(m.ReadersOf(v.Vid)) > 0
	}
	if inUse(v) || slices.ContainsFunc(m.Snapshots(v.Name), inUse) {
		return false, refuse(state.Busy, "another restore of %s is running, or was killed a moment ago", s.Name)
	}
	if snaps := len(m.Snapshots(v.Name)); s.transfer != nil && (snaps > 1 || snaps == 1 && next != allObjects) {
		return false, nil // a competing transfer took one
	}
	if has := m.Pool(v.Pool).Layout(); s.transfer == nil && s.base == nil && has.With(s.t.Copies, s.t.Code, s.t.Class) != has {
		return false, nil // it was begun with another redundancy
	}
	s.Resume(v)
	s.next = next
	return true, nil
}

// checkpoint flushes the VDI and records that the objects before next are written.
func (s *staged) checkpoint(ctx context.Context, d *client.Disk, next uint64) error {
	if err := context.Cause(ctx); err != nil { // a write may have failed
		return err
	}
	if err := do(ctx, d, &client.Op{Kind: wire.KindFlush}); err != nil {
		return err
	}
	if s.transfer != nil {
		if err := s.verify(ctx, d, func(string, uint64, uint64) {}); err != nil {
			return err
		}
		s.wrote = nil
	}
	v, err := s.Own(ctx)
	if err != nil {
		return err
	}
	if s.transfer != nil && len(s.Client.Map().Snapshots(v.Name)) > 0 { // it would lack these writes
		return fmt.Errorf("%s: %w", v.Name, staging.ErrReplaced)
	}
	progress := state.Attribute{Key: []byte(progressAttribute), Value: fmt.Append(nil, s.progressPrefix(v), next)}
	_, err = s.Do(ctx, state.Command{SetVDI: &state.SetVDI{Name: v.Name, Attributes: []state.Attribute{progress}}})
	s.checkpointed = s.checkpointed || err == nil
	return err
}
