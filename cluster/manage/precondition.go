package manage

import (
	"context"
	"errors"
	"io/fs"
	"reflect"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// IfMatch returns a manager whose operations change nothing unless each named VDI matches one of
// the tags. tags is a list with commas, as in HTTP's If-Match. With VDI.UID it must be the same
// VDI, and with VDI.ETag also unchanged. Errors of a mismatch wrap state.ErrChanged, here and in
// the operations. The cluster checks in the same step in which it makes the change.
func (m *Manager) IfMatch(ctx context.Context, names []string, tags string) (*Manager, error) {
	var matches []string
	for tag := range strings.SplitSeq(tags, ",") {
		matches = append(matches, strings.Trim(tag, "\" \t"))
	}
	switch {
	case len(names) == 0:
		return nil, Malformed("a precondition needs a VDI that exists already")
	case slices.Contains(matches, ""):
		return nil, Malformed("a precondition is empty: it needs the uid or the etag of the VDI")
	}
	now, err := m.mapOf(ctx, names)
	if err == nil {
		err = supported(now, &state.Command{If: state.Preconditions{}.And(state.Precondition{})})
	}
	if err != nil {
		return nil, err
	}
	var list []state.Precondition
	for _, name := range names {
		p := bestMatch(now, name, matches)
		err := p.Check(now)
		if errors.Is(err, fs.ErrNotExist) { // a purge may mean it; other operations will not find it
			p, err = m.matchInTrash(ctx, name, matches, err)
		}
		if err != nil {
			return nil, err
		}
		list = append(list, p)
	}
	return m.requiring(list...), nil
}

// SubjectsOf returns the VDIs to which the precondition of a request applies. It returns nil for a
// type of request that takes none.
func SubjectsOf(request any) []string {
	switch r := request.(type) {
	case GroupSnapshotRequest:
		return append([]string{}, r.VDIs...)
	case GroupRollbackRequest:
		return append([]string{}, r.VDIs...)
	case CreateRequest:
		if source, _, ok := strings.Cut(r.From, ":"); ok {
			return []string{source}
		}
		return []string{}
	case UndeleteRequest: // its field id says which item is meant
		return nil
	}
	if reflect.TypeOf(request).Kind() != reflect.Struct {
		return nil
	}
	for f, v := range reflect.ValueOf(request).Fields() {
		if f.Tag.Get("path") == "name" {
			return []string{v.String()}
		}
	}
	return nil
}

// bestMatch chooses the tag that a VDI fulfils, or else the one that explains its mismatch best.
func bestMatch(now *state.Map, name string, tags []string) state.Precondition {
	uid, best := now.UID(name), state.Precondition{Name: name}
	for _, tag := range tags {
		p := state.Precondition{Name: name, Match: tag}
		switch {
		case tag == "*", tag == uid:
			return state.Precondition{Name: name, Match: uid}
		case p.SameVDI().Match == uid && best.Match != now.ETag(name):
			best = p
		}
	}
	return best
}

// matchInTrash chooses the tag that is the UID of a deleted VDI, or else returns missing.
func (m *Manager) matchInTrash(ctx context.Context, name string, tags []string, missing error) (state.Precondition, error) {
	now, err := m.Cluster.Map(ctx)
	if err != nil {
		return state.Precondition{}, err
	}
	for _, it := range now.TrashOf(name) {
		if slices.Contains(tags, it.Last().UID) {
			return state.Precondition{Name: name, Match: it.Last().UID}, nil
		}
	}
	return state.Precondition{}, missing
}

// meantItems leaves out the items of the trash that belong to other VDIs than the one that m
// requires, if any.
func (m *Manager) meantItems(ctx context.Context, items []TrashItem) ([]TrashItem, error) {
	if len(m.preconditions) == 0 || len(items) == 0 {
		return items, nil
	}
	now, err := m.Cluster.Map(ctx)
	if err != nil {
		return nil, err
	}
	p := m.preconditions[0].SameVDI()
	all, home := now.TrashOf(p.Name), ""
	if i := slices.IndexFunc(all, func(it state.TrashItem) bool { return it.Last().UID == p.Match }); i >= 0 {
		home = all[i].Last().Trash.Home
	} else if now.UID(p.Name) == p.Match {
		home = p.Name
	}
	return slices.DeleteFunc(items, func(item TrashItem) bool {
		return !slices.ContainsFunc(all, func(it state.TrashItem) bool { return it.ID == item.ID && it.Last().Trash.Home == home })
	}), nil
}

// IfMatch is Manager.IfMatch for a client that shares c's connections.
func (c *Client) IfMatch(ctx context.Context, names []string, tags string) (*Client, error) {
	m, err := c.Manager.IfMatch(ctx, names, tags)
	if err != nil {
		return nil, err
	}
	return &Client{Manager: m, addr: c.addr, http: c.http}, nil
}

// sendingIfMatch returns a client for an operation on one VDI that runs on the node. The last
// precondition is the strictest.
func (c *Client) sendingIfMatch(list []state.Precondition) *Client {
	next := *c
	if len(list) > 0 {
		next.ifMatch = `"` + list[len(list)-1].Match + `"`
	}
	return &next
}

// Decide runs a step that reads the map, decides or asks, and then changes the named VDIs with one
// command. The step's manager changes them only if they are still as in the step's map. Otherwise
// the step runs again with a newer map, unless a name has passed to another VDI, or a precondition
// of m has failed. Below level 12 the step runs once, without a precondition.
func Decide[T any](ctx context.Context, m *Manager, names []string, step func(*Manager, *state.Map) (T, error)) (out T, err error) {
	for last := uint64(0); ; {
		now, unread := m.mapOf(ctx, names)
		if unread != nil {
			return out, unread
		}
		if err := m.check(now); err != nil {
			return out, err
		}
		if err != nil && now.Index <= last {
			return out, err
		}
		var unchanged []state.Precondition
		for _, name := range names {
			if tag := now.ETag(name); tag != "" {
				unchanged = append(unchanged, state.Precondition{Name: name, Match: tag})
			}
		}
		if out, err = step(m.requiring(unchanged...), now); !errors.Is(err, state.ErrChanged) {
			return out, err
		}
		if last == 0 {
			m = m.requiring(sameVDIs(unchanged)...)
		}
		last = now.Index
	}
}

// pinned returns a manager that changes the VDI of a name only if it is the one that now has, and
// likewise its snapshot, unless snap is "".
func (m *Manager) pinned(now *state.Map, name, snap string) *Manager {
	p := state.Precondition{Name: name, Match: now.UID(name)}
	if p.Match == "" {
		return m
	}
	if s, err := now.Lookup(name, snap); err == nil {
		p.Snap, p.SnapID = snap, s.SnapID
	}
	return m.requiring(p)
}

func sameVDIs(list []state.Precondition) (same []state.Precondition) {
	for _, p := range list {
		same = append(same, p.SameVDI())
	}
	return same
}

// CheckPreconditions is for a DataMover that is about to write a VDI, since writes are no commands.
func (m *Manager) CheckPreconditions(ctx context.Context, name string) error {
	if len(m.preconditions) == 0 {
		return nil
	}
	now, err := m.Cluster.Family(ctx, name)
	if err != nil {
		return err
	}
	return m.check(now)
}

// Unconditional returns m without its preconditions. It is for a DataMover that has checked them
// and begun to write, since a mismatch would then claim that nothing was changed.
func (m *Manager) Unconditional() *Manager {
	next := *m
	next.preconditions = nil
	return &next
}

func (m *Manager) check(now *state.Map) error {
	for _, p := range m.preconditions {
		if err := p.Check(now); err != nil {
			return err
		}
	}
	return nil
}

func (m *Manager) requiring(more ...state.Precondition) *Manager {
	next := *m
	next.preconditions = slices.Concat(m.preconditions, more)
	return &next
}

// mapOf returns the newest map that has these VDIs.
func (m *Manager) mapOf(ctx context.Context, names []string) (*state.Map, error) {
	if len(names) == 1 {
		return m.Cluster.Family(ctx, names[0])
	}
	return m.Cluster.Map(ctx)
}
