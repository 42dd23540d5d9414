package state

import (
	"strings"
	"testing"
	"time"
)

// passed is a VDI that a program on host a writes, and whose handover is a test's subject.
type passed struct {
	*testing.T
	m *Map
}

func newPassed(t *testing.T) *passed {
	m, all := cluster(t, 3, 3, 1)
	m, _ = must(t, m, raise(all...))
	p := &passed{t, m}
	p.ok(Command{CreateVDI: &CreateVDI{Name: "vm", Size: 1 << 20}})
	p.ok(p.open("a", false))
	return p
}

func (p *passed) open(host string, take bool) Command {
	return Command{OpenSess: &OpenSess{Name: "vm", Client: "guest on " + host, Holder: Member{Node: NoNode}, Owner: "sheep-nbd 7 on " + host, Take: take}}
}

func (p *passed) inherit(host string) Command {
	return Command{OpenRead: &OpenRead{Name: "vm", Client: "guest on " + host, Holder: Member{Node: NoNode}, Owner: "sheep-nbd 7 on " + host, Heir: true}}
}

func (p *passed) over(to ...string) Command {
	return Command{HandoverVDI: &HandoverVDI{Name: "vm", To: to, For: time.Minute}}
}

func (p *passed) ok(c Command) Result {
	p.Helper()
	next, res := must(p.T, p.m, c)
	p.m = next
	return res
}

func (p *passed) refused(c Command, code Code, why string) {
	p.Helper()
	next, res := apply(p.T, p.m, &c)
	if p.m = next; res.Code != code || !strings.Contains(res.Error, why) {
		p.Errorf("code %d: %q; want code %d: %q", res.Code, res.Error, code, why)
	}
}

func (p *passed) writer(want string) {
	p.Helper()
	got := ""
	if s := p.m.WriterOf(p.m.Working("vm").Vid); s != nil {
		got = strings.TrimPrefix(s.Client, "guest on ")
	}
	if got != want {
		p.Errorf("%q writes, and not %q", got, want)
	}
}

func TestHandover(t *testing.T) {
	p := newPassed(t)
	p.refused(p.open("b", false), Busy, "already locked by sheep-nbd 7 on a")
	p.refused(p.inherit("b"), Busy, "not being handed over")
	p.ok(p.over("b", "10.0.0.2"))
	p.refused(p.open("b", true), Busy, "already locked")
	p.refused(p.inherit("c"), Busy, "to b, and this is sheep-nbd 7 on c")
	p.ok(p.inherit("b"))
	p.ok(p.inherit("b")) // another connection
	p.writer("a")
	p.refused(p.open("b", false), Busy, "already locked")
	p.refused(p.open("c", true), Busy, "already locked")
	was := p.m.Working("vm").SessGen
	p.ok(p.open("b", true))
	p.writer("b")
	v := p.m.Working("vm")
	if v.SessGen != was+1 || v.Handover != nil || len(p.m.ReadersOf(v.Vid)) != 0 {
		t.Errorf("after it was taken over: %+v, %d readers", v, len(p.m.ReadersOf(v.Vid)))
	}
	p.refused(p.open("a", false), Busy, "already locked by sheep-nbd 7 on b")
}

// The migration failed: the first writer goes on, and the next migration may go elsewhere.
func TestHandoverThatFails(t *testing.T) {
	p := newPassed(t)
	p.ok(p.over())
	heir := p.ok(p.inherit("b")).Sess
	p.refused(p.inherit("c"), Busy, "being handed over to sheep-nbd 7 on b")
	p.ok(Command{CloseSess: &CloseSess{ID: heir.ID}})
	p.writer("a")
	p.ok(p.inherit("b"))
	p.ok(p.over("c"))
	p.refused(p.open("b", true), Busy, "already locked")
	p.ok(p.inherit("c"))
	p.ok(Command{EndHandover: &EndHandover{Name: "vm"}})
	p.refused(p.open("c", true), Busy, "already locked")
	p.refused(Command{EndHandover: &EndHandover{Name: "vm"}}, Stale, "not being handed over")
	p.writer("a")
}

// While the first writer is away, its place is kept for it or for the heir. When it has closed the
// VDI, for the heir alone.
func TestHandoverWhileTheWriterIsAway(t *testing.T) {
	p := newPassed(t)
	p.ok(p.over("b"))
	p.ok(p.inherit("b"))
	away := func(silent bool) {
		p.ok(Command{CloseSess: &CloseSess{ID: p.m.WriterOf(p.m.Working("vm").Vid).ID, Silent: silent}})
		p.refused(p.open("c", false), Busy, "being handed over to sheep-nbd 7 on b")
		p.refused(p.open("b", false), Busy, "being handed over to sheep-nbd 7 on b")
		p.refused(Command{DeleteVDI: &DeleteVDI{Name: "vm"}}, Busy, "in use by sheep-nbd 7 on b")
	}
	away(true)
	p.ok(p.open("a", false))
	away(false)
	p.refused(p.open("a", false), Busy, "being handed over")
	p.ok(p.open("b", true))
	p.writer("b")
}

func TestHandoverOrders(t *testing.T) {
	p := newPassed(t)
	began := p.ok(p.over()).Index
	p.refused(Command{EndHandover: &EndHandover{Name: "vm", Began: began - 1}}, Stale, "moved on")
	p.ok(p.inherit("b"))
	p.refused(Command{EndHandover: &EndHandover{Name: "vm", Began: began}}, Stale, "moved on")
	p.refused(Command{HandoverVDI: &HandoverVDI{Name: "vm"}}, Invalid, "more than 0")
	p.refused(Command{HandoverVDI: &HandoverVDI{Name: "no", For: 1}}, Missing, "No VDI")
	p.ok(Command{Unlock: &Unlock{Name: "vm"}})
	p.refused(p.open("b", true), Busy, "not being handed over")
	p.refused(p.over(), Stale, "nobody has VDI vm open")
	p.ok(p.open("a", false))
	p.ok(p.over())
	p.ok(Command{CloseSess: &CloseSess{ID: p.m.WriterOf(p.m.Working("vm").Vid).ID}})
	p.ok(p.open("c", false)) // whoever comes first, as nobody has it
	if v := p.m.Working("vm"); v.Handover != nil {
		t.Errorf("%+v is left", v.Handover)
	}
}

// TestHandoverWaitsForLostWrites: the first writer sends again what a group lost, and would be
// fenced.
func TestHandoverWaitsForLostWrites(t *testing.T) {
	p := newPassed(t)
	p.ok(p.over())
	p.ok(p.inherit("b"))
	p.ok(Command{Ended: &Ended{Members: p.m.Groups[0].InSync}})
	m, back := returned(t, p.m, 0, false)
	p.m = resumed(t, m, back)
	p.refused(p.open("b", true), Stale, "has yet to send again")
	p.ok(Command{Replayed: &Replayed{Sess: p.m.WriterOf(p.m.Working("vm").Vid).ID, Index: p.m.Index}})
	p.ok(p.open("b", true))
	p.writer("b")
}

func TestHandoverIsForAHost(t *testing.T) {
	for _, c := range []struct {
		to    []string
		owner string
		want  bool
	}{
		{nil, "10.0.0.1:7000", true},
		{[]string{"10.0.0.1"}, "10.0.0.1:7000", true},
		{[]string{"10.0.0.1"}, "10.0.0.11:7000", false},
		{[]string{"Web1", "10.0.0.1"}, "sheep-nbd 12 on web1", true},
		{[]string{"fd00::1"}, "[fd00::1]:7000", true},
		{[]string{"on"}, "sheep-nbd 12 on web1", false},
	} {
		if got := (&Handover{To: c.to}).IsFor(c.owner); got != c.want {
			t.Errorf("%s for %v: %v", c.owner, c.to, got)
		}
	}
}
