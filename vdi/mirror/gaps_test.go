package mirror_test

import (
	"errors"
	"fmt"
	"strings"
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
