package wire

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// From level 6 on, a client may follow a few disks in place of the cluster (docs/design/views.md).
//
//	client   KindWatch FlagScope   meta: Watch; data: AppendScope
//	node     KindView  FlagScope   FlagWhole: the first view, and any that does not follow the last
//	node     KindView  FlagScope   what differs from the last view
//	client   KindWatch FlagAwait   meta: Moved; send the view as soon as the map has this index
//
// Older nodes ignore the flag and the data, and answer as they do without a scope.
const (
	FlagScope = 2
	FlagWhole = 4
	FlagAwait = 4
)

const (
	scopeBytesMax = 256 << 10
	// scopeDisksMax is how many identities a request has, the newest ones. Each rollback adds one.
	scopeDisksMax = 4096
)

// AppendScope encodes a scope as JSON and its checksum, since a frame's data has none.
func AppendScope(b []byte, s state.Scope) []byte {
	s.Disks = s.Disks[max(0, len(s.Disks)-scopeDisksMax):]
	text, _ := json.Marshal(s) // it holds only strings and numbers
	return le.AppendUint32(append(b, text...), Checksum(text))
}

// ParseScope reads what AppendScope wrote.
func ParseScope(b []byte) (s state.Scope, err error) {
	n := len(b) - 4
	if n < 0 || len(b) > scopeBytesMax || Checksum(b[:n]) != le.Uint32(b[n:]) {
		return s, errors.New("the scope of a watch request is damaged or too long")
	}
	if err := json.Unmarshal(b[:n], &s); err != nil {
		return s, fmt.Errorf("decode the scope of a watch request: %w", err)
	}
	return s, nil
}

// A change of a disk's view has three parts, each behind its length in 4 bytes:
//
//	┌───────┬──────────────┬───────────────┬────────────────┐
//	│ level │ viewChange   │ patch of the  │ patch of the   │
//	│ 1 byte│ in JSON      │ nodes         │ groups         │
//	└───────┴──────────────┴───────────────┴────────────────┘
//
// A patch (patch.go) is empty if its table is the same.
type viewChange struct {
	Fields map[string]json.RawMessage `json:"fields,omitempty"` // of state.Map, by their Go names
	VDIs   []*state.VDI               `json:"vdis,omitempty"`   // new or changed
	Gone   []uint32                   `json:"gone,omitempty"`
}

// plainFields are the fields of state.Map that are sent whole when they change.
var plainFields = slices.DeleteFunc(reflect.VisibleFields(reflect.TypeFor[state.Map]()), func(f reflect.StructField) bool {
	return !f.IsExported() || f.Name == "Nodes" || f.Name == "Groups" || f.Name == "VDIs"
})

// counters are the fields that unrelated commands change.
var counters = []string{"Index", "NextSess", "TrashClock"}

// ViewEncoder encodes changes of disks' views. The watchers of a node share one, so that a change
// of the groups is encoded once. The zero value is ready, and safe for concurrent use.
type ViewEncoder struct {
	nodes  patches[state.Node]
	groups patches[state.Group]
}

// Encode writes what leads from one view to the next. old is nil for a whole view.
func (e *ViewEncoder) Encode(old, next *state.Map) ([]byte, error) {
	if old == nil {
		old = new(state.Map)
	}
	c := viewChange{Fields: map[string]json.RawMessage{}}
	was, is := reflect.ValueOf(old).Elem(), reflect.ValueOf(next).Elem()
	for _, f := range plainFields {
		if value := is.FieldByIndex(f.Index).Interface(); !reflect.DeepEqual(value, was.FieldByIndex(f.Index).Interface()) {
			text, err := json.Marshal(value)
			if err != nil {
				return nil, fmt.Errorf("encode %s of a view: %w", f.Name, err)
			}
			c.Fields[f.Name] = text
		}
	}
	EachChanged(old.VDIs, next.VDIs, func(v *state.VDI) uint64 { return uint64(v.Vid) }, func(was, is *state.VDI) {
		if is == nil {
			c.Gone = append(c.Gone, was.Vid)
		} else if !reflect.DeepEqual(was, is) { // a view has its own copies of what it disguises
			c.VDIs = append(c.VDIs, is)
		}
	})
	text, errText := json.Marshal(c)
	nodes, errNodes := e.nodes.between(old.Nodes, next.Nodes)
	groups, errGroups := e.groups.between(old.Groups, next.Groups)
	b := []byte{byte(next.Level())}
	for _, part := range [][]byte{text, nodes, groups} {
		b = append(le.AppendUint32(b, uint32(len(part))), part...)
	}
	return b, errors.Join(errText, errNodes, errGroups)
}

// EachChanged calls f for each key whose entries in two ordered lists are not the same pointer. One
// of the two is nil if only the other list has the key.
func EachChanged[T any](old, next []*T, key func(*T) uint64, f func(was, is *T)) {
	for !sameSlice(old, next) {
		switch {
		case len(old) > 0 && len(next) > 0 && old[0] == next[0]:
			old, next = old[1:], next[1:]
		case len(next) == 0 || len(old) > 0 && key(old[0]) < key(next[0]):
			f(old[0], nil)
			old = old[1:]
		case len(old) == 0 || key(next[0]) < key(old[0]):
			f(nil, next[0])
			next = next[1:]
		default:
			f(old[0], next[0])
			old, next = old[1:], next[1:]
		}
	}
}

func sameSlice[T any](a, b []T) bool { return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0]) }

// ApplyView returns the view that an encoded change leads to. old is nil for a whole view. scope is
// what the client follows.
func ApplyView(old *state.Map, b []byte, scope state.Scope) (*state.Map, error) {
	m, err := applyView(old, b, scope)
	if err != nil {
		return nil, fmt.Errorf("decode a disk's view: %w", err)
	}
	return m, nil
}

func applyView(old *state.Map, b []byte, scope state.Scope) (*state.Map, error) {
	if len(b) > 0 && b[0] > state.NewestLevel {
		return nil, fmt.Errorf("it is of level %d, but this program supports up to %d: %w", b[0], state.NewestLevel, state.ErrNewer)
	}
	var parts [3][]byte
	b = b[min(1, len(b)):]
	for i := range parts {
		if len(b) < 4 || uint64(len(b)-4) < uint64(le.Uint32(b)) {
			return nil, errShort
		}
		parts[i], b = b[4:4+le.Uint32(b)], b[4+le.Uint32(b):]
	}
	var c viewChange
	if err := decodeStrictly(parts[0], &c); err != nil {
		return nil, err
	}
	var m state.Map
	if old != nil {
		m = *old
	}
	onlyCounters := old != nil && len(parts[1])+len(parts[2])+len(c.VDIs)+len(c.Gone) == 0
	for name, text := range c.Fields {
		i := slices.IndexFunc(plainFields, func(f reflect.StructField) bool { return f.Name == name })
		if i < 0 {
			return nil, fmt.Errorf("unknown field %.40q", name)
		}
		value := reflect.New(plainFields[i].Type) // the old value is shared with the old view
		if err := decodeStrictly(text, value.Interface()); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		reflect.ValueOf(&m).Elem().FieldByIndex(plainFields[i].Index).Set(value.Elem())
		onlyCounters = onlyCounters && slices.Contains(counters, name)
	}
	if onlyCounters && m.Index >= old.Index && m.NextSess >= old.NextSess && m.TrashClock >= old.TrashClock {
		return &m, nil // all that was checked still holds
	}
	var errNodes, errGroups, errVDIs error
	m.Nodes, errNodes = applyPatch(m.Nodes, parts[1])
	m.Groups, errGroups = applyPatch(m.Groups, parts[2])
	m.VDIs, errVDIs = c.vdisAfter(m.VDIs)
	if err := errors.Join(errNodes, errGroups, errVDIs); err != nil {
		return nil, err
	}
	return m.AsDiskView(scope, old)
}

func (c *viewChange) vdisAfter(old []*state.VDI) ([]*state.VDI, error) {
	if slices.Contains(c.VDIs, nil) {
		return nil, errors.New("a VDI is missing")
	}
	if len(c.VDIs)+len(c.Gone) == 0 {
		return old, nil
	}
	replaced := map[uint32]bool{}
	for _, vid := range c.Gone {
		replaced[vid] = true
	}
	for _, v := range c.VDIs {
		replaced[v.Vid] = true
	}
	list := append(slices.DeleteFunc(slices.Clone(old), func(v *state.VDI) bool { return replaced[v.Vid] }), c.VDIs...)
	if len(list) == 0 {
		return nil, nil
	}
	slices.SortFunc(list, func(a, b *state.VDI) int { return int(a.Vid) - int(b.Vid) })
	return list, nil
}

func decodeStrictly(text []byte, v any) error {
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	return d.Decode(v)
}
