package backup

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const (
	// scanObjects is how many objects one goroutine looks up: a page of a bucket's index.
	scanObjects = 1024
	scansMax    = 16
)

// BeginFill makes a new VDI of a backup at once. Its snapshot is a fill, which is returned: nil if
// nothing is pending. With Parent the VDI is a clone. If the VDI has the snapshot already,
// BeginFill only adds the settings that it may lack, and returns ErrThere.
func (t *Target) BeginFill(ctx context.Context, name string, h *Head, fill state.Fill) (*state.VDI, error) {
	fresh := *t
	fresh.Resumable = false // an interrupted restore has left data in its VDI
	s := fresh.stage(name)
	if s.head = new(*h); t.Parent == nil {
		s.head.Parent = ""
	}
	s.head.Base = s.head.Parent
	err := s.fits(ctx)
	if errors.Is(err, ErrThere) && Unfinished(s.Client.Map().Working(name)) {
		return nil, cmp.Or(s.configure(ctx), err)
	}
	if err == nil {
		err = s.begin(ctx)
	}
	if err != nil {
		return nil, err
	}
	v, err := s.Own(ctx)
	if err == nil {
		unfinished := state.Attribute{Key: []byte(progressAttribute), Value: []byte("fill")}
		_, err = s.Do(ctx, state.Command{SetVDI: &state.SetVDI{Name: v.Name, Attributes: []state.Attribute{unfinished}}})
	}
	if err != nil {
		return nil, errors.Join(err, s.Abandon(ctx))
	}
	layer, err := s.Disk.BeginFill(ctx, fill, s.command(v))
	if err != nil {
		return nil, err
	}
	return layer, s.configure(ctx)
}

// own is the number of the first layer that is not the parent's.
func (m *Image) own() int {
	for i, l := range m.chain {
		if l.Head.Origin == m.Head.Parent {
			return i + 1
		}
	}
	return 0
}

// Inherits reports whether the image has its parent's blocks wherever it has none of its own. That
// is false without a parent, and if the VDI has been smaller than its parent.
func (m *Image) Inherits() bool {
	i := m.own()
	return i > 0 && i < len(m.chain) && m.limits[i] >= m.chain[i-1].Head.storedSize()
}

// Data returns the objects that may hold something; with changes, those that may differ from the
// parent. Objects whose index is damaged count as well.
func (m *Image) Data(ctx context.Context, changes bool) (data state.Ranges, err error) {
	part := m
	if changes {
		part = &Image{Head: m.Head, chain: m.chain[m.own():], limits: m.limits[m.own():]}
	}
	var mu sync.Mutex
	scans, ctx := errgroup.WithContext(ctx)
	scans.SetLimit(scansMax)
	objects := objectsIn(m.Head.Size)
	for first := uint64(0); first < objects && ctx.Err() == nil; first += scanObjects {
		scans.Go(func() error {
			found, err := part.scan(ctx, first, min(first+scanObjects, objects))
			mu.Lock()
			defer mu.Unlock()
			for _, x := range found {
				data.Add(x[0], x[1])
			}
			return err
		})
	}
	interrupted := context.Cause(ctx)
	if err := scans.Wait(); err != nil || interrupted != nil {
		return nil, errors.Join(err, interrupted)
	}
	return data, nil
}

func (m *Image) scan(ctx context.Context, first, end uint64) (found state.Ranges, err error) {
	for index := first; index < end; index++ {
		switch holds, err := m.Holds(ctx, uint32(index)); {
		case errors.Is(err, ErrDamaged):
			found.Add(index, end)
			return found, nil
		case err != nil:
			return nil, err
		case holds:
			found.Add(index, index+1)
		}
	}
	return found, nil
}

// Changes is Object without the parent's blocks, which it marks as inherited.
func (m *Image) Changes(ctx context.Context, index uint32) (data []byte, inherited []bool, err error) {
	merged, err := m.overlay(ctx, index, m.own())
	if err != nil {
		return nil, nil, err
	}
	inherited = make([]bool, client.ObjectSize/client.BlockSize)
	for i, what := range merged.blocks {
		inherited[i] = what == unchanged
	}
	return merged.data[:], inherited, nil
}
