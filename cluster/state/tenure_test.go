package state

import (
	"math/rand/v2"
	"testing"

	"github.com/sheepdog-go/sheepdog/tests/tier"
)

func newTenure(t *testing.T) *passed {
	p := newPassed(t)
	newest := *p.m
	newest.Raised = NewestLevel
	p.m = &newest
	return p
}

func (p *passed) vm() *VDI { return p.m.Working("vm") }

func (p *passed) probe(host string) Command {
	c := p.open(host, false)
	c.OpenSess.Tentative = true
	return c
}

func (p *passed) resume(host string, gen uint64) Command {
	c := p.open(host, false)
	c.OpenSess.Resumes, c.OpenSess.Identity = gen, p.vm().Identity()
	return c
}

func (p *passed) closeWriter(silent bool) {
	if s := p.m.WriterOf(p.vm().Vid); s != nil {
		p.ok(Command{CloseSess: &CloseSess{ID: s.ID, Silent: silent}})
	}
}

// In any order of events, a guest resumes unless another has written since its open, or the writer
// has returned. It waits for one that has displaced it. The stamp changes exactly with the writer.
func TestTenureAgainstAModel(t *testing.T) {
	tier.Slow(t)
	type guest struct{ gen uint64 }
	p, random := newTenure(t), rand.New(rand.NewPCG(1, 2))
	newest := &guest{p.vm().SessGen}
	writer, guests, valid := newest, []*guest{newest}, map[*guest]bool{newest: true}
	displaced := map[*guest]bool{}
	for step := range 1000 {
		stamp, before := p.m.Stamp(p.vm()), writer
		switch g := guests[max(0, len(guests)-1-random.IntN(4))]; random.IntN(8) {
		case 0, 1, 2:
			p.closeWriter(true)
			newest = &guest{p.ok(p.probe("b")).Sess.Gen}
			guests, valid[newest] = append(guests, newest), true
			clear(displaced)
		case 3:
			if s := p.m.WriterOf(p.vm().Vid); s != nil {
				p.ok(Command{ConfirmSess: &ConfirmSess{Sess: s.ID}})
				writer, valid = newest, map[*guest]bool{newest: true}
			}
		case 4:
			p.ok(Command{Unlock: &Unlock{Name: "vm"}})
			writer, valid = new(guest), map[*guest]bool{}
		default:
			if valid[g] && displaced[g] && p.m.WriterOf(p.vm().Vid) != nil {
				p.refused(p.resume("d", g.gen), Busy, "locked")
			}
			if p.closeWriter(true); !valid[g] {
				p.refused(p.resume("c", g.gen), Stale, "since generation")
				break
			}
			last := g.gen
			if g.gen = p.ok(p.resume("c", last)).Sess.Gen; !p.vm().Continues(last) {
				t.Fatalf("step %d: generation %d does not continue %d", step, g.gen, last)
			}
			if g != newest {
				for other := range valid {
					displaced[other] = other != g && other.gen > last
				}
			}
			if newest = g; g == writer {
				valid = map[*guest]bool{g: true}
			}
		}
		if now := p.m.Stamp(p.vm()); (now == stamp) != (writer == before) {
			t.Fatalf("step %d: the stamp was %s, and is %s", step, stamp, now)
		}
	}
}

func TestReturningProbeFencesNoGuest(t *testing.T) {
	p := newTenure(t)
	source := p.vm().SessGen
	p.ok(p.over("b"))
	p.closeWriter(true)
	first := p.ok(p.probe("c")).Sess.Gen
	p.closeWriter(true)
	second := p.ok(p.probe("d")).Sess.Gen
	p.closeWriter(true)
	p.ok(p.resume("c", first))
	p.refused(p.resume("d", second), Busy, "locked")
	p.closeWriter(true)
	p.ok(p.resume("d", second))
	p.closeWriter(true)
	p.ok(p.resume("a", source))
	p.ok(p.inherit("b"))
	p.ok(p.open("b", true))
	p.writer("b")
}

func TestHandoverOutlastsAProbeButNoChange(t *testing.T) {
	for _, changes := range []bool{false, true} {
		p := newTenure(t)
		source := p.vm().SessGen
		p.ok(p.over("b"))
		p.closeWriter(true)
		gen := p.ok(p.probe("c")).Sess.Gen
		p.closeWriter(true)
		probe := p.ok(p.resume("c", gen)).Sess
		p.ok(p.inherit("b"))
		if changes {
			p.ok(Command{ConfirmSess: &ConfirmSess{Sess: probe.ID}})
			p.refused(p.resume("a", source), Stale, "since generation")
			p.refused(p.open("b", true), Busy, "locked")
			continue
		}
		p.closeWriter(false)
		p.ok(p.resume("a", source))
		p.ok(p.open("b", true))
		p.writer("b")
	}
}
