package state

import (
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"sync"
)

// NewestLevel is the highest level that this program can do.
//
// A cluster's level says what its nodes and clients may say to each other. Each release has a level
// of its own. What is newer is used only while Map.AtLevel says so, so that nodes can be upgraded,
// and taken back, one by one. docs/develop/levels.md lists what each level brought.
const NewestLevel = 12

// OldestLevel is the lowest level at which this program serves. Apply knows the rules of all
// levels, so that stored logs replay as they did.
const OldestLevel = 11

var (
	// ErrOutdated refuses the use of a cluster whose map is Outdated.
	ErrOutdated error = refuse(Wrong, "the cluster's level is too old for this release: "+
		"once all nodes run release 0.11 or later, `sheep cluster upgrade` raises it")
	// ErrNewer says that a command or a map is of a level that this program cannot do.
	ErrNewer = errors.New("install a newer release")
	// ErrMissed says that a map lacks commands that other nodes have applied.
	ErrMissed = errors.New("an older program ran here after the cluster's level was raised, and skipped what was agreed: delete epoch/node.json* in its first directory and start it with --replace")
)

// Level is the cluster's level: 1 or more.
func (m *Map) Level() int { return max(m.Raised, 1) }

// AtLevel says whether the cluster is at this level or above, so that what came with it may be
// used.
func (m *Map) AtLevel(level int) bool { return m.Level() >= level }

// Outdated reports that the level must be raised before this program can serve or use the cluster.
func (m *Map) Outdated() bool { return m.Formatted() && m.Level() < OldestLevel }

// Served reports that the cluster is formatted and not Outdated. A map that a node replays from
// raft's log may be neither for a moment.
func (m *Map) Served() bool { return m.Level() >= OldestLevel }

// CheckProgram refuses a program that cannot do the cluster's level. Its level is what it said of
// itself: 0, from one that says nothing, is level 1.
func (m *Map) CheckProgram(of string, level int) error {
	if level = max(level, 1); level >= m.Level() {
		return nil
	}
	return refuse(Wrong, "the cluster is at level %d, the program of %s can do %d: install the release that the other nodes run", m.Level(), of, level)
}

// IsMarker reports that a command has no order. It only takes a place in raft's log.
func (c *Command) IsMarker() bool {
	_, _, count := c.lookup()
	return count == 0
}

// Raise raises the cluster's level for good. Members are the nodes that are known to be able to do
// that level. If a node is missing among them, or has restarted since, the command is Stale.
type Raise struct {
	Level   int
	Members []Member
}

// levelMax is what the one byte before each command and map can say.
const levelMax = 255

// raise does not depend on what this program can do, so that programs of all levels come to the
// same result. Next asks that.
func (e *edit) raise(c *Raise) *Error {
	switch {
	case c.Level < e.m.Level():
		return refuse(Invalid, "the cluster is at level %d, which is never lowered", e.m.Level())
	case c.Level > levelMax:
		return refuse(Invalid, "there is no level %d", c.Level)
	}
	able := make(map[NodeID]uint64, len(c.Members))
	for _, b := range c.Members {
		able[b.Node] = b.Inc
	}
	for _, n := range e.m.Nodes {
		if inc, ok := able[n.ID]; !n.Removed && (!ok || inc != n.Inc) {
			return refuse(Stale, "node %d has started since its level was looked at", n.ID)
		}
	}
	if c.Level >= 2 && !e.m.AtLevel(2) {
		e.sortOutlived()
	}
	if c.Level > e.m.Level() {
		e.m.Raised = c.Level
	}
	return nil
}

// Next is the map after the command that raft's log has at index. If no node can read the command,
// the map stays m, and there is an error. An error that wraps ErrNewer or ErrMissed is this node's
// alone: others have applied the command, so this node must not go on from m.
func (m *Map) Next(index uint64, encoded []byte) (*Map, Result, error) {
	c, err := DecodeCommand(encoded)
	if err != nil {
		if m.AtLevel(2) && len(encoded) > 0 && int(encoded[0]) == m.Level() && !errors.Is(err, ErrNewer) {
			err = fmt.Errorf("%w: %w", err, ErrNewer) // at level 1 all programs skip it
		}
		return m, Result{}, err
	}
	level := m.levelOf(c)
	if int(encoded[0]) > level {
		return m, Result{}, fmt.Errorf("a command was written for level %d, the map is at %d: %w", encoded[0], level, ErrMissed)
	}
	if int(encoded[0]) < level {
		return m, Result{}, fmt.Errorf("a command was written for level %d, the cluster is at %d", encoded[0], level)
	}
	next, res := m.Apply(index, c)
	if next.Level() > NewestLevel {
		return m, res, fmt.Errorf("the cluster was raised to level %d, but this program supports up to %d: %w", next.Level(), NewestLevel, ErrNewer)
	}
	return next, res, nil
}

// levelOf is the level that a command has to be written at to follow m. The one that raises the
// level is written so that every program that it concerns can read it.
func (m *Map) levelOf(c *Command) int {
	if c.raises() > m.Level() {
		return max(m.Level(), needs(c))
	}
	return m.Level()
}

// raises is the level that the command itself brings the cluster to; 0: none.
func (c *Command) raises() int {
	switch {
	case c.Raise != nil:
		return c.Raise.Level
	case c.Format != nil:
		return c.Format.Level
	}
	return 0
}

// needs is the lowest level at which a Command or a Map can be written: the highest `level` tag
// among the fields that are set.
func needs(v any) int { return needsOf(reflect.ValueOf(v)) }

func needsOf(v reflect.Value) int {
	level := 1
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			return needsOf(v.Elem())
		}
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			level = max(level, needsOf(v.Index(i)))
		}
	case reflect.Struct:
		for _, f := range gatedIn(v.Type()) {
			if x := v.Field(f.index); !x.IsZero() {
				level = max(level, f.level)
				if f.inner {
					level = max(level, needsOf(x))
				}
			}
		}
	}
	return level
}

// gated is a field of a struct that has a level of its own, or has such fields within.
type gated struct {
	index, level int
	inner        bool
}

var gatedFields sync.Map // of reflect.Type: []gated

// gatedIn are the fields of a struct that needsOf has to look at: few, so that a large Map is
// looked through quickly.
func gatedIn(t reflect.Type) []gated {
	if list, ok := gatedFields.Load(t); ok {
		return list.([]gated)
	}
	var list []gated
	for i := range t.NumField() {
		f := t.Field(i)
		if !f.IsExported() && t != reflect.TypeFor[recent]() {
			continue
		}
		g := gated{index: i, level: 1}
		if s := f.Tag.Get("level"); s != "" {
			g.level, _ = strconv.Atoi(s)
		}
		in := f.Type
		for in.Kind() == reflect.Pointer || in.Kind() == reflect.Slice || in.Kind() == reflect.Array {
			in = in.Elem()
		}
		g.inner = in.Kind() == reflect.Struct && len(gatedIn(in)) > 0
		if g.level > 1 || g.inner {
			list = append(list, g)
		}
	}
	gatedFields.Store(t, list)
	return list
}
