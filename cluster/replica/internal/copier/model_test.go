package copier

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/sheepdog-go/sheepdog/objstore"
)

// model draws the histories of two replicas of an object, and what happens while it is copied.
type model struct {
	t              *rapid.T
	source, target *memObject
	common         uint64
	layers         objstore.Range
	vids, width    int // few, so that events often meet in one block
}

// pick draws a number below n. rapid prefers small numbers, which would make most events rare.
func (m *model) pick(n int, label string) int {
	bits := 0
	for range 7 {
		if bits *= 2; rapid.Bool().Draw(m.t, label) {
			bits++
		}
	}
	return bits * n >> 7
}

func (m *model) oneIn(n int, label string) bool { return m.pick(n, label) == n-1 }

func (m *model) place() (objstore.Vid, int) {
	return objstore.Vid(1 + m.pick(m.vids, "layer")), m.pick(m.width, "block")
}

// entry gives a replica one more entry.
func (m *model) entry(o *memObject) {
	vid, block := m.place()
	switch kind := m.pick(24, "kind"); kind {
	default:
		o.write(vid, block, []content{twinA, twinB, twinA, twinB, twinC, ordinary}[kind%6])
	case 18:
		o.entry(span{}) // of another object
	case 19, 20:
		o.set(vid, block, memBlock{state: []objstore.State{objstore.Absent, objstore.Zero, objstore.Bad}[m.pick(3, "state")]})
	case 21:
		if b := o.layers[vid].blocks[block]; b.plain() {
			o.set(vid, block, memBlock{state: objstore.Present, content: b.content, encoded: true})
		}
	case 22:
		o.remove(vid)
	case 23:
		if into, _ := m.place(); into != vid {
			o.merge(vid, into)
		}
	}
}

func (m *model) entries(o *memObject, most int) {
	for range m.pick(most+1, "entries") {
		m.entry(o)
	}
}

// live gives a replica some history. In a takeover it keeps the object that a dead primary has sent
// it, which is then ahead of its log.
func (m *model) live(o *memObject) {
	m.entries(o, 3)
	if m.oneIn(2, "takeover") {
		dead := o.clone()
		for range m.pick(8, "entries of other objects") {
			dead.entry(span{})
		}
		m.entries(dead, 3)
		o.replaceWith(dead)
		o.takeOver()
		m.entries(o, 1)
	}
}

func (m *model) spoil(o *memObject, marked bool) {
	vid, block := m.place()
	o.spoil(vid, block, marked)
}

// newModel draws two replicas that have parted at some entry.
func newModel(t *rapid.T) *model {
	m := &model{t: t, source: newMemObject()}
	m.vids, m.width = 1+m.pick(3, "layers"), 1+m.pick(3, "width")
	m.layers = objstore.Range{To: math.MaxUint32, Blocks: []int{1 << 16, 1, 2, 3}[m.pick(4, "part")], Ages: !m.oneIn(4, "no ages")}
	m.source.remembers = []int{1024, 1, 3}[m.pick(3, "remembers")]
	m.source.ageUnit = []uint64{1, 1, 4}[m.pick(3, "unit of ages")]
	m.entries(m.source, 12)
	m.live(m.source)

	m.target, m.common = m.source.clone(), m.source.last.LSN
	if m.oneIn(3, "the target has entries that the group has dropped") {
		m.live(m.target)
		m.source.last.Term = m.target.last.Term // no term has two primaries
		m.source.takeOver()
	}
	m.live(m.source)
	switch m.pick(10, "the target's state") {
	case 6:
		m.common = 0
	case 7:
		clear(m.target.layers)
	case 8:
		m.common, m.target.lost = 0, true
	case 9: // an earlier copy has broken off
		m.common, m.target.laid = 0, true
	}
	for _, o := range []*memObject{m.source, m.source, m.target} {
		if m.oneIn(3, "a bad block") {
			m.spoil(o, m.oneIn(2, "marked"))
		}
	}
	return m
}

// disturb has things happen before each of the source's answers. busy: entries are among them.
func (m *model) disturb(busy bool) {
	calm := 2 + m.pick(8, "calm")
	m.source.before = func() {
		switch {
		case !m.oneIn(calm, "an event"):
		case m.oneIn(8, "a block goes bad"):
			m.spoil(m.source, false)
		case busy:
			m.entry(m.source)
			m.entries(m.source, 1)
		}
	}
}

func (m *model) config() Config {
	clear(m.target.incoming)
	heal := func(bad *objstore.BlockError) (bool, error) {
		b := m.source.layers[bad.Vid].blocks[bad.Block]
		if !b.plain() || m.oneIn(2, "no replica has the block") {
			return false, nil
		}
		m.source.write(bad.Vid, bad.Block, b.content)
		return true, nil
	}
	return Config{Source: m.source, Target: m.target, Layers: m.layers, Common: m.common, Pay: func(int) error { return nil }, Heal: heal}
}

// precopy is the copy beside the clients' writes. The source may lose its tables during it, and
// gets them back from another replica.
func (m *model) precopy(c *Copier) {
	m.disturb(true)
	if m.oneIn(10, "the tables get lost") {
		answers, event := m.pick(12, "answers until then"), m.source.before
		m.source.before = func() {
			event()
			m.source.lost = answers <= 0
			answers--
		}
	}
	if err := c.Precopy(); err != nil {
		m.t.Fatalf("beside the writes: %v", err)
	}
	if m.source.lost {
		m.source.replaceWith(m.source)
	}
	m.entries(m.source, 2)
}

// finish ends a resync, which is repeated if the object has become long.
func (m *model) finish(c *Copier) {
	err := c.Finish()
	if errors.Is(err, errGrown) {
		err = New(m.config()).Finish()
	}
	m.check(err)
}

// check compares the target with the source.
func (m *model) check(err error) {
	if err == nil {
		err = compare(m.source, m.target)
	}
	if err != nil {
		m.t.Fatalf("%v\nsource at %v: %v\ntarget at %v: %v", err, m.source.version, m.source.layers, m.target.version, m.target.layers)
	}
}

// compare allows one difference. Where the source cannot read a block, the target may have a bad
// one, or what was last written.
func compare(source, target *memObject) error {
	vids := slices.Sorted(maps.Keys(source.layers))
	switch {
	case target.unreadable():
		return errors.New("the target is not installed")
	case !slices.Equal(vids, slices.Sorted(maps.Keys(target.layers))):
		return errors.New("the target has other layers")
	case len(vids) > 0 && source.version != target.version:
		return errors.New("the target has another version")
	}
	for _, vid := range vids {
		want, got := source.layers[vid], target.layers[vid]
		if want.gen != got.gen {
			return fmt.Errorf("layer %d has another generation", vid)
		}
		for i, w := range want.blocks {
			g := got.blocks[i]
			if w.state == objstore.Bad || w.corrupt {
				if g.state == objstore.Bad {
					continue
				}
				w.state = objstore.Present
			}
			if g.state != w.state || g.content != w.content || g.encoded != w.encoded {
				return fmt.Errorf("block %d of layer %d differs", i, vid)
			}
		}
	}
	return nil
}

// explore runs many more cases than rapid does by itself: some faults need five events in order.
func explore(t *testing.T, f func(*model)) {
	for range 100 {
		rapid.Check(t, func(t *rapid.T) { f(newModel(t)) })
	}
}

// A resync copies beside the writes, and finishes while they are paused.
func TestModelOfAResync(t *testing.T) {
	explore(t, func(m *model) {
		m.target.noDigests = m.oneIn(8, "no digests")
		c := New(m.config())
		m.precopy(c)
		m.disturb(false)
		m.finish(c)
	})
}

// A takeover has no writes. If the source loses its tables, it may get the target's older object.
func TestModelOfATakeover(t *testing.T) {
	explore(t, func(m *model) {
		older := m.target.clone()
		c := New(m.config())
		c.cfg.Heal = nil
		m.disturb(false)
		m.source.lost = m.oneIn(4, "the tables are lost from the start")
		if err := c.Precopy(); err != nil {
			m.t.Fatal(err)
		}
		// With the same version it differs only in bad blocks, which a repair heals later.
		if older.unreadable() || older.version == m.source.version {
			older = m.source
		}
		m.source.replaceWith(older)
		m.finish(c)
	})
}

// A move between drives also finishes beside the writes, and copies again while the versions
// differ. Only its last pass pauses them.
func TestModelOfAMove(t *testing.T) {
	explore(t, func(m *model) {
		sawAhead := false
		differs := func() bool {
			return m.target.unreadable() || m.target.version != m.source.version || len(m.target.layers) == 0
		}
		next := func(draft bool) *Copier {
			sawAhead = sawAhead || m.source.version.LSN > m.source.last.LSN
			m.common = m.target.version.LSN
			if sawAhead || m.target.unreadable() {
				m.common = 0
			}
			cfg := m.config()
			cfg.Draft = draft
			return New(cfg)
		}
		m.target = newMemObject()
		m.target.described, m.target.ageUnit = m.source.described, m.source.ageUnit
		for range 1 + m.pick(2, "passes") {
			if differs() {
				c := next(true)
				m.precopy(c)
				m.disturb(true)
				if err := c.Finish(); err != nil && !NotPlain(err) {
					m.t.Fatalf("beside the writes: %v", err)
				}
			}
			m.entries(m.source, 1)
		}
		m.disturb(false)
		if differs() {
			m.check(next(false).Finish())
		}
		m.check(nil)
	})
}

// A primary that has lost an object fetches it from another node, while writes are paused.
func TestModelOfAFetch(t *testing.T) {
	explore(t, func(m *model) {
		m.source.remote, m.common = true, 0
		cfg := m.config()
		cfg.Whole = m.oneIn(2, "whole")
		m.disturb(false)
		err := New(cfg).Finish()
		if bad, ok := errors.AsType[*objstore.BlockError](err); ok && cfg.Whole && m.source.layers[bad.Vid].blocks[bad.Block].corrupt {
			return
		}
		m.check(err)
	})
}

// A copier that sent every block would pass the models. This is what each proof saves.
func TestProofs(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(source, target *memObject)
		sent   string
		reads  int // layers that were read for their digests
		bad    bool
	}{
		{name: "nothing has changed", change: func(s, _ *memObject) {}},
		{name: "another checksum", change: func(s, _ *memObject) { s.write(1, 0, ordinary) }, sent: "1 with another checksum"},
		{name: "a new layer", change: func(s, _ *memObject) { s.write(3, 0, twinA) }, sent: "1 missing"},
		{name: "a twin, and the entry is remembered", change: func(s, _ *memObject) { s.write(1, 0, twinB) }, sent: "1 with the same checksum but no proof", reads: 1},
		{name: "a twin, and the entry is forgotten", change: func(s, _ *memObject) {
			s.write(1, 0, twinB)
			s.recent = nil
		}, sent: "1 with another digest", reads: 2},
		{name: "a twin at the target", change: func(_, t *memObject) { t.write(1, 0, twinB) }, sent: "1 with another digest", reads: 2},
		{name: "no digests", change: func(_, t *memObject) {
			t.write(1, 0, twinB)
			t.noDigests = true
		}, sent: "2 with the same checksum but no proof", reads: 2},
		{name: "an old block is corrupt", change: func(s, t *memObject) {
			t.write(1, 1, twinA)
			s.spoil(1, 0, false)
		}, reads: 2},
		{name: "an old block is marked as bad", change: func(s, _ *memObject) { s.spoil(1, 0, true) }},
		{name: "a new twin is corrupt", change: func(s, _ *memObject) {
			s.write(1, 0, twinB)
			s.spoil(1, 0, false)
		}, reads: 1, bad: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			source := newMemObject()
			for i := range 4 {
				source.write(objstore.Vid(1+i/2), i%2, twinA)
			}
			target, common := source.clone(), source.last.LSN
			c.change(source, target)
			cp := New(Config{Source: source, Target: target, Common: common, Layers: objstore.Range{To: math.MaxUint32, Blocks: 1 << 16}})
			if err := errors.Join(cp.Finish(), compare(source, target)); err != nil {
				t.Fatal(err)
			}
			sent, reads := cp.Reasons(), source.digestReads+target.digestReads
			if bad := target.layers[1].blocks[0].state == objstore.Bad; sent != cmp.Or(c.sent, "none") || reads != c.reads || bad != c.bad {
				t.Errorf("sent %s, read %d layers, bad: %v; want %q, %d, %v", sent, reads, bad, c.sent, c.reads, c.bad)
			}
		})
	}
}
