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
	// VDI has its name and its settings.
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

func (s *staged) resumable() bool { return s.t.Resumable && s.over == nil }

func (s *staged) progressPrefix() string { return s.head.Origin + " " + s.head.Base + " " }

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
	digits, same := strings.CutPrefix(string(progress), s.progressPrefix())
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
	v, err := s.Own(ctx)
	if err != nil {
		return err
	}
	progress := state.Attribute{Key: []byte(progressAttribute), Value: fmt.Append(nil, s.progressPrefix(), next)}
	_, err = s.Do(ctx, state.Command{SetVDI: &state.SetVDI{Name: v.Name, Attributes: []state.Attribute{progress}}})
	return err
}
