package state

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/place"
)

const (
	// dataShardsMax and parityShardsMax are the limits of the stripe format.
	dataShardsMax   = 16
	parityShardsMax = 15

	// DefaultEncodeAfter is how long data rests before it is encoded.
	DefaultEncodeAfter = time.Hour
)

// Coding is a pool's code: how it stores blocks that have come to rest (docs/design/erasure.md).
// The zero value is plain copies. Codes need level 3.
//
// With one data shard, every shard is a compressed copy. In a command, a Coding without shards sets
// only the compression: see [Layout.With].
type Coding struct {
	Data     int  `json:"data,omitempty"`   // K
	Parity   int  `json:"parity,omitempty"` // M; the pool keeps M+1 copies of new data
	Compress bool `json:"compress,omitempty"`
}

// ParseCoding reads an erasure code such as 4:2. The result has compression on.
func ParseCoding(text string) (Coding, error) {
	k, m, _ := strings.Cut(text, ":")
	data, errK := strconv.ParseUint(k, 10, 16)
	parity, errM := strconv.ParseUint(m, 10, 16)
	if errK != nil || errM != nil || data < 2 || data > dataShardsMax || parity < 1 || parity > parityShardsMax {
		return Coding{}, refuse(Invalid, "Invalid erasure code %.40q: use K:M like 4:2, with 2 to %d data shards and 1 to %d parity shards",
			text, dataShardsMax, parityShardsMax)
	}
	return Coding{Data: int(data), Parity: int(parity), Compress: true}, nil
}

// Encodes reports whether blocks are encoded at all.
func (c Coding) Encodes() bool { return c.Data > 0 }

// Shards is the number of shards of a stripe, and of holders of a group.
func (c Coding) Shards() int { return c.Data + c.Parity }

// Erasure is the code as K:M, or "" for copies, compressed or not.
func (c Coding) Erasure() string {
	if c.Data < 2 {
		return ""
	}
	return fmt.Sprintf("%d:%d", c.Data, c.Parity)
}

// Layout is how a pool stores data. Pools with equal layouts are interchangeable.
type Layout struct {
	Copies int
	Code   Coding
	Class  string
}

// Layout returns the pool's layout.
func (p *Pool) Layout() Layout { return Layout{p.Copies, p.Code, p.Class} }

// With is the layout that results if a command asks for these changes.
//
//	copies  code             result
//	0       nil              unchanged
//	N       nil              N plain copies
//	any     K:M              that code, and M+1 copies of new data
//	0       without shards   the same copies or code, with that compression
//	N       without shards   N copies, with that compression
func (l Layout) With(copies int, code *Coding, class string) Layout {
	if l.Class = classOr(class, l.Class); copies != 0 {
		l.Copies, l.Code = copies, Coding{}
	}
	switch {
	case code == nil:
	case code.Data != 0 || code.Parity != 0:
		l.Copies, l.Code = code.Parity+1, *code
	case l.Code.Data > 1:
		l.Code.Compress = code.Compress
	case code.Compress:
		l.Code = Coding{Data: 1, Parity: l.Copies - 1, Compress: true}
	default:
		l.Code = Coding{}
	}
	return l
}

// changed is With for AlterCopy and DefaultCopies, which must ask for something. If they do not,
// the result has 0 copies, which no pool can have.
func (l Layout) changed(copies int, code *Coding, class string) Layout {
	if copies == 0 && code == nil && class == "" {
		return Layout{Class: l.Class}
	}
	return l.With(copies, code, class)
}

// Request is the Code of a command that, with l.Copies, asks for this layout in any cluster.
func (l Layout) Request() *Coding {
	if !l.Code.Encodes() {
		return nil
	}
	return &l.Code
}

// Redundancy describes the copies or the code, such as "3 compressed copies" or "code 4:2".
func (l Layout) Redundancy() string {
	noun := "copies"
	if l.Copies == 1 {
		noun = "copy"
	}
	switch {
	case l.Code.Data == 1:
		return fmt.Sprintf("%d compressed %s", l.Copies, noun)
	case l.Code.Compress:
		return "code " + l.Code.Erasure()
	case l.Code.Encodes():
		return "code " + l.Code.Erasure() + " without compression"
	}
	return fmt.Sprintf("%d %s", l.Copies, noun)
}

// Nodes is the number of nodes that the layout needs.
func (l Layout) Nodes() int { return max(l.Copies, l.Code.Shards()) }

// Check refuses a code that no pool can have.
func (l Layout) Check() error {
	switch c := l.Code; {
	case c == Coding{}:
		return nil
	case c.Data == 1 && c.Compress && c.Parity > parityShardsMax:
		return refuse(Invalid, "Invalid copies %d: compression allows at most %d", c.Parity+1, parityShardsMax+1)
	case c.Data == 1 && c.Compress && c.Parity >= 0:
	default:
		if _, err := ParseCoding(fmt.Sprintf("%d:%d", c.Data, c.Parity)); err != nil {
			return err
		}
	}
	if l.Copies != l.Code.Parity+1 {
		return refuse(Invalid, "%s cannot have %d copies", l.Redundancy(), l.Copies)
	}
	return nil
}

// CodeOf is the code of a group's pool.
func (m *Map) CodeOf(id GroupID) Coding {
	if p := m.Pool(id.Pool()); p != nil {
		return p.Code
	}
	return Coding{}
}

// CheckLayout refuses a code that the cluster's level, nodes or zones cannot hold.
func (m *Map) CheckLayout(l Layout) error {
	if !l.Code.Encodes() {
		return l.Check()
	}
	if !m.AtLevel(3) {
		return errCodeLevel(m.Level())
	}
	var zones []string
	for _, n := range m.Nodes {
		if n.VNodes > 0 && !n.Removed && !n.Draining && n.HasClass(l.Class) {
			zones = append(zones, n.Zone)
		}
	}
	return l.CheckNodes(zones)
}

func errCodeLevel(level int) *Error {
	return refuse(Invalid, "erasure codes and compression need level 3 and the cluster is at %d: `sheep cluster upgrade` raises it", level)
}

// CheckNodes refuses a code that nodes in these zones, one entry for each node, cannot hold. Every
// shard needs a node of its own. If there are several zones, the loss of one must leave K shards.
func (l Layout) CheckNodes(zones []string) error {
	if err := l.Check(); err != nil || l.Code.Data < 2 {
		return err
	}
	c, which := l.Code, "that store data"
	if l.Class != "" {
		which = "with " + l.Class + " drives"
	}
	if len(zones) < c.Shards() {
		return refuse(Invalid, "code %s needs %d nodes %s, one for each shard, and there are %d", c.Erasure(), c.Shards(), which, len(zones))
	}
	nodes := make([]place.Node[NodeID], len(zones))
	for i, z := range zones {
		nodes[i] = place.Node[NodeID]{ID: NodeID(i), Weight: 1, Zone: z}
	}
	several := slices.ContainsFunc(zones, func(z string) bool { return z != zones[0] })
	if most := place.NewRules(nodes, c.Shards()).PerZone(); several && most > c.Parity {
		return refuse(Invalid, "code %s would have %d shards in one zone and survives the loss of only %d: it needs nodes in %d zones, %d in each",
			c.Erasure(), most, c.Parity, (c.Shards()+c.Parity-1)/c.Parity, c.Parity)
	}
	return nil
}

// admitCode is CheckLayout for a command that asks for these changes to a pool, which may be nil.
func (m *Map) admitCode(like *Pool, copies int, code *Coding, class string) error {
	if like == nil {
		return nil
	}
	l := like.Layout().With(copies, code, class)
	if l == like.Layout() {
		return nil
	}
	if l.Code.Data == 1 {
		return cmp.Or(m.CheckLayout(l), m.CheckCopies(l.Copies))
	}
	return m.CheckLayout(l)
}

// EncodeDelay is the setting "encode-after".
func (s Settings) EncodeDelay() time.Duration { return cmp.Or(s.EncodeAfter, DefaultEncodeAfter) }

func (e *edit) setEncodeAfter(c *Set) *Error {
	var d time.Duration
	if err := setWait(&d, DefaultEncodeAfter, c); err != nil {
		return err
	}
	if d < time.Millisecond {
		return refuse(Invalid, "set encode-after: %.60q is too short: use a time like 10s or 1h", c.Value)
	}
	if e.m.Settings.EncodeAfter = d; d == DefaultEncodeAfter {
		e.m.Settings.EncodeAfter = 0
	}
	return nil
}
