package mirror_test

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/mirror"
)

// question returns what a demotion asks, and answers no.
func (s *site) question() string {
	no := manage.Observer{Confirm: func(n manage.Notice) error { return errors.New(n.Text) }}
	_, err := s.admin().Observed(no).DemoteMirror(s.w.Ctx, manage.MirrorRequest{Set: set})
	return fmt.Sprint(err)
}

func rename(a *site, name, to string) {
	_, err := a.admin().RenameVDI(a.w.Ctx, manage.RenameRequest{Name: name, To: to})
	a.ok(err)
}

func TestReplacementOfARenamedVDIIsMirrored(t *testing.T) {
	small(t, func(a, b *site) {
		a.create("system", object)
		a.create("data", object)
		a.w.Snapshot("data", "yesterday")
		a.write("data", 0, noise(1, 4096))
		b.pull(mirror.Updated)
		rename(a, "data", "broken")
		a.do(state.Command{CloneVDI: &state.CloneVDI{Name: "broken", Snap: "yesterday", New: "data"}})
		a.write("data", 4096, noise(2, 4096))
		b.pull(mirror.Updated)
		if b.equal("system", "data", "broken"); a.finding(health.NotMirrored) != "" {
			a.Errorf("the finding is %q", a.finding(health.NotMirrored))
		}
	})
}

func TestReplacedVDIIsReportedAsNotMirrored(t *testing.T) {
	remove := func(a *site, name string) { a.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: name}}) }
	for name, makeWay := range map[string]func(a *site){
		"deleted":             func(a *site) { remove(a, "data") },
		"renamed and deleted": func(a *site) { rename(a, "data", "broken"); remove(a, "broken") },
	} {
		t.Run(name, func(t *testing.T) {
			small(t, func(a, b *site) {
				a.create("system", object)
				a.create("data", object)
				b.pull(mirror.Updated)
				makeWay(a)
				a.w.Create("other", object)
				if b.pull(mirror.Updated); a.finding(health.NotMirrored) != "" {
					a.Errorf("nothing has taken the name: %s", a.finding(health.NotMirrored))
				}
				a.w.Create("data", object)
				a.write("data", 0, noise(1, 4096))
				if text := a.finding(health.NotMirrored); !strings.Contains(text, "`sheep vdi set data mirror=shop`") {
					a.Fatalf("the finding is %q", text)
				}
				if text := a.question(); !strings.Contains(text, "names of members: data.") {
					a.Errorf("a planned move asks: %s", text)
				}
				a.configure("data", state.MirrorSetting, set)
				b.pull(mirror.Updated)
				if b.equal("data"); a.finding(health.NotMirrored)+b.finding(health.NotMirrored) != "" {
					a.Error("the finding stays")
				}
			})
		})
	}
}

func TestPlannedMoveToCopiesThatDiffer(t *testing.T) {
	for _, way := range []string{"repair", "force"} {
		t.Run(way, func(t *testing.T) {
			small(t, func(a, b *site) {
				a.create("db", object)
				b.pull(mirror.Updated)
				b.falsify("db", 0, noise(1, 4096))
				a.verify()
				b.verify()
				if text := a.question(); !strings.Contains(text, "different data in db") {
					a.Errorf("the demotion asks: %s", text)
				}
				_, err := a.admin().DemoteMirror(a.w.Ctx, manage.MirrorRequest{Set: set})
				a.ok(err)
				b.pull(mirror.Updated)
				promote := manage.PromoteRequest{Set: set}
				if _, err := b.admin().PromoteMirror(b.w.Ctx, promote); !strings.Contains(fmt.Sprint(err), "--repair-from primary") {
					a.Fatalf("the promotion: %v", err)
				}
				if promote.Force = way == "force"; !promote.Force {
					_, err = b.repair("db", state.MirrorPrimary)
					b.ok(err)
					b.verify()
					b.equal("db")
				}
				_, err = b.admin().PromoteMirror(b.w.Ctx, promote)
				b.ok(err)
			})
		})
	}
}

func TestDeletedVDIFailsNoRoundAndNoComparison(t *testing.T) {
	small(t, func(a, b *site) {
		a.create("stays", object)
		for i, purge := range []bool{false, true} {
			remove := func(name string) {
				a.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Snapshots: a.m().Index, Purge: purge}})
			}
			sent, waiting, compared := fmt.Sprint("sent", i), fmt.Sprint("waiting", i), fmt.Sprint("x", i)
			for _, name := range []string{sent, waiting, compared} {
				a.create(name, object)
			}
			b.pull(mirror.Updated)
			for _, name := range []string{"stays", sent, waiting} {
				a.write(name, 0, noise(byte(i), 1<<20))
			}
			var deleted atomic.Bool
			b.line.on(func() error {
				if len(a.w.Map().Snapshots(waiting)) > 0 && len(b.w.Map().MirrorStaging(set)) > 0 && deleted.CompareAndSwap(false, true) {
					remove(sent)
					remove(waiting)
				}
				return nil
			})
			if b.pull(mirror.Updated); !deleted.Load() {
				a.Fatal("nothing was deleted during the round")
			}
			b.equal("stays")
			b.try()

			for _, at := range []*site{a, b} {
				name := compared
				if at == b {
					name += "b"
					a.create(name, object)
					b.pull(mirror.Updated)
				}
				v := at.service()
				v.Progress = func(string, uint64, uint64) {
					if a.m().Working(name) != nil {
						remove(name)
					}
				}
				list, err := v.Verify(v.ctx, set, nil)
				if v.kill(); err != nil || len(list) != 1 || list[0].VDI != "stays" || list[0].Uncopied {
					a.Errorf("at the standby: %v; compared %+v: %v", at == b, list, err)
				}
			}
			b.try()
		}
	})
}

func TestComparisonReportsARenamedVDIWithoutACommonRound(t *testing.T) {
	small(t, func(a, b *site) {
		a.create("db", object)
		b.pull(mirror.Updated)
		a.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "db", Snap: a.status().Round, Force: true}})
		a.rename("db", "renamed")
		v := b.service()
		defer v.kill()
		if list, err := v.Verify(v.ctx, set, nil); err != nil || len(list) != 1 || !list[0].Uncopied {
			a.Errorf("compared %+v: %v", list, err)
		}
	})
}
