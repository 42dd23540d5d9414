package mirror_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/retain"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/mirror"
)

// Backups of a standby VDI hold only changes, also if a round arrives during the run.
func TestBackupsAtTheStandby(t *testing.T) {
	small(t, func(a, b *site) {
		a.create("db", object)
		b.pull(mirror.Updated)
		dir, err := archive.Write(context.Background(), t.TempDir(), func(string) {})
		b.ok(err)
		defer dir.Close()
		for i := range byte(3) {
			run := &archive.Run{Client: b.user.Client, To: dir, Report: func(string, uint64, uint64) {},
				Propose: func(ctx context.Context, cmd *state.Command) (state.Result, error) {
					if cmd.CloseVDI != nil {
						a.write("db", int64(i)*4096, noise(i, 4096))
						b.pull(mirror.Updated)
					}
					return b.admin().Propose(ctx, cmd)
				}}
			if done, err := run.Disk(b.w.Ctx, "db"); err != nil || done.Full != (i == 0) {
				b.Fatalf("backup %d: %+v, %v", i, done, err)
			}
			time.Sleep(time.Second)
		}
	})
}

func TestPromotedStandbyKeepsTheRetentionRule(t *testing.T) {
	small(t, func(a, b *site) {
		a.create("db", object)
		a.create("other", object) // so that the rule is not that of the whole archive
		dir := a.directory()
		first := a.newRun(dir)
		first.Keep, _ = retain.Parse("60 monthly")
		_, err := first.Disk(a.w.Ctx, "db")
		a.ok(err)
		b.pull(mirror.Updated)
		a.handOver()
		b.backUp(dir, "db")
		folders, _ := dir.Find("db")
		rules, err := archive.Rules(b.w.Ctx, dir, folders)
		if rule := rules[folders[len(folders)-1]]; rule != "60 monthly" {
			b.Errorf("the rule is %q: %v", rule, err)
		}
	})
}

func (s *site) warn(text string) { s.said = append(s.said, text) }

// warned checks the warnings since its last call.
func (s *site) warned(words string) {
	s.Helper()
	if all := strings.Join(s.said, "\n"); !strings.Contains(all, words) {
		s.Errorf("no warning has %q: %q", words, all)
	}
	s.said = nil
}

// operator agrees to everything, and keeps the warnings.
func (s *site) operator() *manage.Manager {
	m := *s.admin().Manager
	m.Observer.Warn = func(n manage.Notice) { s.warn(n.Text) }
	return &m
}

func (s *site) target() *backup.Target {
	return &backup.Target{Client: s.user.Client, Propose: s.w.Machine(0).Node().Propose, Report: func(string, uint64, uint64) {}, Warn: s.warn}
}

func (s *site) newRun(to archive.Target) *archive.Run {
	return &archive.Run{Client: s.user.Client, Propose: s.w.Machine(0).Node().Propose, To: to, Report: func(string, uint64, uint64) {}, Warn: s.warn}
}

func (s *site) otherCluster() *archive.Cluster {
	c, err := archive.NewCluster(*s.other.target(), s.m())
	s.ok(err)
	return c
}

// directory returns a new archive.
func (s *site) directory() *archive.Dir {
	dir, err := archive.Write(context.Background(), s.TempDir(), func(string) {})
	s.ok(err)
	s.Cleanup(func() { dir.Close() })
	return dir
}

func (s *site) backUp(to archive.Target, name string) {
	s.Helper()
	_, err := s.newRun(to).Disk(s.w.Ctx, name)
	s.ok(err)
}

func (s *site) restore(from archive.Source, name, as string) error {
	_, err := archive.Restore(s.w.Ctx, from, s.target(), name, archive.Latest, as)
	return err
}

// handOver is a planned move to the other site.
func (s *site) handOver() {
	s.Helper()
	insist(s, "demote", (*manage.Manager).DemoteMirror, request)
	s.ok(s.other.try().Err)
	_, err := s.other.operator().PromoteMirror(s.other.w.Ctx, manage.PromoteRequest{Set: set})
	s.ok(err)
}

func TestBackupToTheOtherSiteLeavesTheSetAlone(t *testing.T) {
	small(t, func(a, b *site) {
		refused := func(from *site, names ...string) {
			from.Helper()
			for _, name := range names {
				before := from.other.m().Working(name)
				_, err := from.newRun(from.otherCluster()).Disk(from.w.Ctx, name)
				if !errors.Is(err, fs.ErrExist) || !strings.Contains(err.Error(), "mirror set shop") || from.other.m().Working(name) != before {
					a.Errorf("a backup of %s to the other site: %v", name, err)
				}
			}
		}
		a.create("idle", object)
		a.create("busy", object)
		a.create("marked", object)
		b.pull(mirror.Updated)
		a.write("busy", 0, noise(1, 4096))
		a.create("late", object) // its copy would take the name that the mirror needs

		// This is what the run of an older program has left.
		mark := state.Attribute{Key: []byte(backup.CopyAttribute), Value: []byte(backup.Identity(b.m(), b.m().Working("marked")) + " 0 0")}
		a.do(state.Command{SetVDI: &state.SetVDI{Name: "marked", Attributes: []state.Attribute{mark}}})

		refused(b, "idle", "busy", "marked")
		refused(a, "idle", "busy", "late")
		a.handOver()
		refused(a, "idle", "busy")
		a.do(state.Command{MirrorEnd: &state.MirrorEnd{Set: set}})
		refused(a, "idle", "busy")
		refused(b, "idle", "busy")
	})
}

// The copy from before the VDI was mirrored continues under another name.
func TestBackupCopyBesideTheMirror(t *testing.T) {
	small(t, func(a, b *site) {
		a.w.Create("db", object)
		a.backUp(a.otherCluster(), "db")
		b.rename("db", "db-backup")
		a.configure("db", state.MirrorSetting, set)
		for i := range byte(2) {
			a.write("db", 0, noise(i, 4096))
			b.pull(mirror.Updated)
			time.Sleep(time.Second)
			a.backUp(a.otherCluster(), "db")
			if b.equal("db"); !bytes.Equal(b.contents("db-backup"), a.contents("db")) {
				a.Fatal("the backup is not up to date")
			}
		}
	})
}

// Each round gives the copy another identity, and this one also another name.
func TestStandbyBacksUpToAThirdCluster(t *testing.T) {
	small(t, func(a, b *site) {
		far := world.New(a.T, world.Options{Nodes: 1, Groups: 4})
		defer far.End()
		far.Found()
		c := &site{T: a.T, w: far, user: far.Program("user"), other: a}
		to, err := archive.NewCluster(*c.target(), b.m())
		a.ok(err)
		a.create("db0", object)
		for i := range byte(3) {
			name := fmt.Sprint("db", i+1)
			a.rename(fmt.Sprint("db", i), name)
			a.write(name, 0, noise(i, 4096))
			b.pull(mirror.Updated)
			time.Sleep(time.Second)
			if done, err := b.newRun(to).Disk(b.w.Ctx, name); err != nil || done.Full != (i == 0) {
				a.Fatalf("backup %d: %+v, %v", i, done, err)
			}
			c.equal(name)
		}
	})
}

func TestRestoredVDIReturnsToItsSet(t *testing.T) {
	small(t, func(a, b *site) {
		here, there := a.directory(), b.directory()
		a.create("db", object)
		a.write("db", 0, noise(1, 4096))
		b.pull(mirror.Updated)
		a.backUp(here, "db")
		b.backUp(there, "db")
		replace := func(from archive.Source, purge bool) {
			a.Helper()
			a.write("db", 0, noise(2, 4096))
			b.pull(mirror.Updated)
			a.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "db", Purge: purge}})
			a.ok(a.restore(from, "db", "db"))
			a.warned("db is in mirror set shop again")
			b.pull(mirror.Updated)
			b.equal("db")
		}
		replace(here, false) // the set ends with its only VDI, and the trash remembers it
		for _, it := range a.m().Trash() {
			a.do(state.Command{PurgeTrash: &state.PurgeTrash{Items: []uint64{it.ID}}})
		}
		a.create("log", object)
		replace(here, true)
		replace(there, true)

		a.ok(a.restore(here, "db", "trial"))
		a.warned("trial is not mirrored: if it replaces a VDI of mirror set shop, give it the setting mirror=shop")
		b.ok(b.restore(there, "db", "drill"))
		b.warned("drill is not mirrored: this cluster is not the primary site")
		a.configure("db", state.MirrorSetting, "")
		a.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "db"}})
		a.ok(a.restore(here, "db", "db"))
		if vdis := a.status().VDIs; !slices.Equal(vdis, []string{"log"}) {
			a.Errorf("the set has %q, also VDIs that were taken out of it or never in it", vdis)
		}
	})
}

func TestStaleCopyIsNotPromotedUnderItsName(t *testing.T) {
	for name, free := range map[string]func(a, b *site) error{
		"move": func(a, _ *site) error { a.handOver(); return nil },
		"force": func(_, b *site) error {
			_, err := b.operator().PromoteMirror(b.w.Ctx, manage.PromoteRequest{Set: set, Force: true})
			return err
		},
		"end": func(_, b *site) error { _, err := b.operator().EndMirror(b.w.Ctx, request); return err },
	} {
		t.Run(name, func(t *testing.T) {
			small(t, func(a, b *site) {
				a.create("db", object)
				a.create("log", object)
				a.write("db", 0, noise(1, 4096))
				b.pull(mirror.Updated)
				old, stale := a.contents("db"), b.m().Working("db")
				a.configure("db", state.MirrorSetting, "")
				b.pull(mirror.Updated)
				if _, err := b.operator().PromoteMirror(b.w.Ctx, manage.PromoteRequest{Set: set}); err == nil || !b.m().Standby(b.m().Working("db")) {
					a.Fatalf("a refused promotion has changed the copy: %v", err)
				}
				a.ok(free(a, b))
				kept := b.m().Disk("db", stale.Identity())
				if b.m().Working("db") != nil || kept == nil || !bytes.Equal(b.contents(kept.Name), old) {
					a.Fatalf("the stale copy is %+v", kept)
				}
				b.warned("The copy is called " + kept.Name)
			})
		})
	}
}

func TestUndeleteReportsAVDIOutsideItsSet(t *testing.T) {
	small(t, func(a, b *site) {
		a.create("db", object)
		a.create("log", object)
		b.pull(mirror.Updated)
		a.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "db"}})
		a.handOver()
		_, err := a.operator().Undelete(a.w.Ctx, manage.UndeleteRequest{Name: "db"})
		a.ok(err)
		a.warned("db is not mirrored")
	})
}

func TestStandbyDecidesOnItsBackups(t *testing.T) {
	small(t, func(a, b *site) {
		selects := func(want ...string) {
			a.Helper()
			if got, _ := archive.Select(b.m(), nil); !slices.Equal(got, want) {
				a.Errorf("a run at the standby backs up %q, not %q", got, want)
			}
		}
		a.create("db", object)
		a.create("log", object)
		a.configure("db", state.BackupSetting, "false")
		b.pull(mirror.Updated)
		b.pull(mirror.Idle)
		selects("db", "log")

		dir := b.directory()
		b.backUp(dir, "log")
		folders, err := dir.Folders()
		a.ok(err)
		if never := archive.NeverBackedUp(b.m(), folders, time.Hour); !slices.Equal(never, []string{"db"}) {
			a.Errorf("%q count as never backed up", never)
		}
		b.configure("log", state.BackupSetting, "false")
		b.pull(mirror.Idle)
		a.write("log", 0, noise(1, 4096))
		b.pull(mirror.Updated)
		selects("db")
	})
}

// The site that yielded by mistake has the newest writes.
func TestAdviceWhenNoSiteIsPrimary(t *testing.T) {
	small(t, func(a, b *site) {
		a.create("db", object)
		b.pull(mirror.Updated)
		a.write("db", 0, noise(1, 4096))
		newest := a.contents("db")
		insist(a, "yield", (*manage.Manager).YieldMirror, request)
		if err := b.try().Err; err == nil || !strings.Contains(err.Error(), "`sheep mirror promote shop --force` at the site that yielded last") {
			a.Fatal(err)
		}
		insist(a, "promote", (*manage.Manager).PromoteMirror, manage.PromoteRequest{Set: set, Force: true})
		if b.pull(mirror.Updated); !bytes.Equal(b.contents("db"), newest) {
			a.Error("the advice has lost a write")
		}
	})
}

// A site that yields a planned move again returns to the last round, and that gives all its VDIs
// one identity. Their backups must stay apart.
func TestBackupsOfVDIsWithOneIdentity(t *testing.T) {
	small(t, func(a, b *site) {
		names := []string{"db", "vm"}
		for _, name := range names {
			a.create(name, object)
		}
		b.pull(mirror.Updated)
		a.handOver()
		for _, name := range names {
			b.write(name, 0, noise(9, 4096))
		}
		insist(b, "yield", (*manage.Manager).YieldMirror, request)
		b.pull(mirror.Updated)
		insist(b, "promote", (*manage.Manager).PromoteMirror, manage.PromoteRequest{Set: set})
		b.do(state.Command{MirrorEnd: &state.MirrorEnd{Set: set}})
		for i, name := range names {
			b.write(name, 0, noise(byte(i), 4096))
			for _, s := range b.m().Snapshots(name) { // they have other identities
				b.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Snap: s.Tag}})
			}
		}
		far := world.New(a.T, world.Options{Nodes: 1, Groups: 4})
		defer far.End()
		far.Found()
		c, dir := &site{T: a.T, w: far, user: far.Program("user")}, b.directory()
		copies, err := archive.NewCluster(*c.target(), b.m())
		b.ok(err)
		for _, to := range []interface {
			archive.Target
			archive.Source
		}{dir, copies} {
			for i, name := range slices.Concat(names, names, names) {
				time.Sleep(time.Second)
				if done, err := b.newRun(to).Disk(b.w.Ctx, name); err != nil || done.Full != (i < 2) {
					b.Errorf("%T: backup %d: %+v, %v", to, i, done, err)
				}
			}
			plan, err := archive.NewPlan(b.w.Ctx, to, archive.Selection{})
			b.ok(err)
			var got []string
			for _, it := range plan.Items {
				got = append(got, fmt.Sprint(it.Name, " ", it.Err))
			}
			if !slices.Equal(got, []string{"db <nil>", "vm <nil>"}) {
				b.Errorf("%T: the plan has %q", to, got)
			}
			for _, name := range names {
				b.ok(b.restore(to, name, "restored"))
				if !bytes.Equal(b.contents("restored"), b.contents(name)) {
					b.Errorf("%T: %s is restored with other data", to, name)
				}
				b.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "restored", Snapshots: b.m().Index}})
			}
		}

		// A drill of one of them is no fork of the other.
		a.do(state.Command{MirrorEnd: &state.MirrorEnd{Set: set}})
		a.rename("vm", "old")
		a.ok(a.restore(dir, "vm", "vm"))
		a.backUp(dir, "vm")
		b.backUp(dir, "db")
		if d, err := archive.PlanDeletion(b.w.Ctx, dir, b.m().Cluster, nil); err != nil || d.Scope == archive.SinceFork {
			b.Errorf("%+v, %v", d, err)
		}
	})
}
