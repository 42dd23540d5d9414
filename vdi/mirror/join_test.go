package mirror_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/mirror"
)

// slowly serves the standby over a line that takes 16 s for a MiB.
func (s *site) slowly() *service {
	v := s.service()
	v.Bandwidth = 64 << 10
	return s.serve(v, func(mirror.Result) {})
}

// joinBig adds a VDI whose first copy takes some minutes, and waits until rounds leave it out.
func joinBig(a, b *site, mib int) *service {
	a.create("db", object)
	b.pull(mirror.Updated)
	a.w.Create("big", uint64(mib)*object)
	for i := range mib {
		a.write("big", int64(i)*object, noise(byte(i), 1<<20))
	}
	a.configure("big", state.MirrorSetting, set)
	v := b.slowly()
	time.Sleep(15 * time.Second)
	return v
}

// finding returns the text and the remedies of a site's finding, or "".
func (s *site) finding(code health.Code) string {
	st, err := s.admin().Status(s.w.Ctx)
	s.ok(err)
	for _, f := range st.Findings {
		if f.Code == code {
			text := f.Text
			for _, r := range f.Remedies {
				text += "; " + r.Text
			}
			return text
		}
	}
	return ""
}

func (s *site) hasSaid(words string) {
	s.Helper()
	if !strings.Contains(strings.Join(s.said, "\n"), words) {
		s.Errorf("no warning has %q: %q", words, s.said)
	}
}

func TestFirstCopyDoesNotStopTheSet(t *testing.T) {
	small(t, func(a, b *site) {
		v := joinBig(a, b, 8)
		for i := range byte(8) {
			if i == 4 { // the next service continues the transfer
				v.kill()
				v = b.slowly()
				defer v.kill()
				time.Sleep(25 * time.Second)
			}
			a.write("db", 0, noise(i, 4096))
			a.write("big", 0, noise(i, 4096))
			time.Sleep(8 * time.Second)
			b.equal("db")
			for _, s := range []*site{a, b} {
				if st := s.status(); st.Condition != manage.MirrorNoCopy || !slices.Equal(st.Uncopied, []string{"big"}) || *st.Lag > 10 {
					a.Fatalf("the %s is %s without %q, with a lag of %s", st.Role, st.Condition, st.Uncopied, st.LagText())
				}
			}
		}
		if text := b.finding(health.MirrorBehind); !strings.Contains(text, "no complete copy of big") {
			a.Errorf("the finding is %q", text)
		}
		for _, s := range []*site{a, b} {
			check := s.service()
			list, err := check.Verify(check.ctx, set, nil)
			uncopied := func(c mirror.Comparison) bool { return c.VDI == "big" && c.Uncopied }
			if check.kill(); err != nil || len(list) != 2 || !slices.ContainsFunc(list, uncopied) || !s.status().Verified.IsZero() {
				a.Errorf("a comparison gives %+v, %v", list, err)
			}
		}
		if n := len(a.m().Snapshots("big")); n != 1 {
			a.Errorf("the new VDI has %d snapshots", n)
		}
		if _, err := a.admin().DemoteMirror(a.w.Ctx, request); err == nil || !strings.Contains(err.Error(), "still copying big") {
			a.Errorf("a demotion gives %v", err)
		}
		await(b, "it has joined", func() bool { return b.status().Condition == manage.MirrorOK && a.status().Condition == manage.MirrorOK })
		if b.equal("db", "big"); b.line.received.Load() > 11<<20 || len(a.m().Snapshots("big")) != 1 || len(b.status().Kept) > 0 {
			a.Errorf("8 MiB took %d bytes, and left %d snapshots and %q", b.line.received.Load(), len(a.m().Snapshots("big")), b.status().Kept)
		}
	})
}

// The writes during a long first copy are sent beside the rounds too. A copy that has not caught up
// does not get its original's name (M6).
func TestPromotionDuringAFirstCopy(t *testing.T) {
	small(t, func(a, b *site) {
		v := joinBig(a, b, 2)
		v.kill()
		time.Sleep(11 * time.Minute)
		a.write("big", 0, noise(9, 3<<20))
		defer b.slowly().kill()
		await(b, "the first transfer is complete", func() bool { return b.m().Working("big") != nil })
		a.write("db", 0, noise(1, 4096))
		time.Sleep(25 * time.Second)
		b.equal("db")
		_, err := b.operator().PromoteMirror(b.w.Ctx, manage.PromoteRequest{Set: set, Force: true})
		b.ok(err)
		b.hasSaid("the set lacks big")
		b.hasSaid("It is called big-left-")
		if m := b.m(); m.Working("big") != nil || len(m.Members(set)) != 1 || len(m.MirrorStaging(set)) > 0 {
			a.Error("the unfinished copy is still there")
		}
	})
}

func TestJoiningVDIIsRenamedAndDeleted(t *testing.T) {
	small(t, func(a, b *site) {
		defer joinBig(a, b, 4).kill()
		a.rename("big", "large")
		time.Sleep(8 * time.Second)
		if st := b.status(); !slices.Equal(st.Uncopied, []string{"large"}) {
			a.Errorf("the standby lacks %q", st.Uncopied)
		}
		a.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "large"}})
		time.Sleep(13 * time.Second)
		if st := b.status(); st.Condition != manage.MirrorOK || len(b.m().MirrorStaging(set)) > 0 {
			a.Errorf("the standby is %s, with %d staging VDIs", st.Condition, len(b.m().MirrorStaging(set)))
		}
	})
}

func TestStandbyNeedsRoomForOneRound(t *testing.T) {
	small(t, func(a, b *site) {
		const size = 6 * object
		a.create("db", size)
		b.w.Machine(0).FS().SetCapacity(state.WriteMargin+size*5/2, 1<<20)
		for i := range byte(4) {
			a.write("db", 0, noise(i, size))
			b.pull(mirror.Updated)
		}
		b.equal("db")
	})
}

func TestRebuiltStandbyIsToldToUnpair(t *testing.T) {
	small(t, func(a, b *site) {
		a.create("db", object)
		_, err := a.admin().MirrorSnapshot(a.w.Ctx, set, "the-lost-standby")
		a.ok(err)
		const advice = "`sheep mirror unpair shop`"
		served := make(chan mirror.Result, 10)
		v := b.serve(b.service(), func(r mirror.Result) { served <- r })
		for _, r := range []mirror.Result{<-served, b.try()} {
			if r.Outcome != mirror.Failed || r.Err == nil || !strings.Contains(r.Err.Error(), advice) {
				a.Errorf("the new standby reports %s: %v", r.Outcome, r.Err)
			}
		}
		v.kill()
		if text := a.finding(health.MirrorBehind); !strings.Contains(text, advice) {
			a.Errorf("the finding is %q", text)
		}

		// Beside a set of its own it may be one of three sites.
		a.w.Create("web", object)
		a.configure("web", state.MirrorSetting, "web")
		v = b.service()
		defer v.kill()
		results, err := v.Once(v.ctx)
		if err != nil || len(results) != 2 || results[1].Err != nil || !strings.Contains(strings.Join(results[1].Warnings, ""), advice) {
			a.Errorf("with another set: %+v, %v", results, err)
		}
		a.do(state.Command{MirrorEnd: &state.MirrorEnd{Set: set, Unpair: true}})
		b.pull(mirror.Updated)
	})
}
