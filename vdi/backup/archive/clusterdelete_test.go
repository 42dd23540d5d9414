package archive_test

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/retain"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket/buckettest"
)

// origins are those of all backups that can be restored, and of their parents.
func (p place) origins() map[string]bool {
	folders, err := p.reader().Folders()
	p.ok(err)
	origins := map[string]bool{}
	for _, f := range folders {
		for _, q := range f.Points {
			origins[q.Head.Origin] = true
		}
	}
	return origins
}

func deleteCluster(p place, from anyTarget, id string, names ...string) (deleted int, failed error) {
	d, err := archive.PlanDeletion(p.w.Ctx, from.(archive.Archive), id, names)
	if err == nil {
		err = d.CheckUnheld(p.w.Ctx, from.(archive.Archive))
	}
	if err == nil {
		err = d.Do(p.w.Ctx, from.(archive.Archive), func(_ string, n, _ int, err error) { deleted, failed = deleted+n, errors.Join(failed, err) })
	}
	return deleted, errors.Join(err, failed)
}

// deleteCluster is `sheep backup delete --cluster`. It must leave all other clusters' backups.
func (p place) deleteCluster(id string, names ...string) (deleted int, err error) {
	p.Helper()
	before := p.origins()
	p.writing(func(to anyTarget) { deleted, err = deleteCluster(p, to, id, names...) })
	after := p.origins()
	for origin := range before {
		if !after[origin] && !strings.HasPrefix(origin, id) {
			p.Errorf("%s is gone", origin)
		}
	}
	return deleted, err
}

var printedDeletion = regexp.MustCompile("`sheep backup delete \\S+ ([^`]*)--cluster (\\S+)` deletes (\\d+) ")

// follow runs the commands in a message, each of which must delete as many backups as it says.
func (p place) follow(message string) {
	p.Helper()
	commands := printedDeletion.FindAllStringSubmatch(message, -1)
	if len(commands) == 0 {
		p.Errorf("there is no command in: %s", message)
	}
	for _, m := range commands {
		if n, err := p.deleteCluster(m[2], strings.Fields(m[1])...); err != nil || fmt.Sprint(n) != m[3] {
			p.Errorf("%s: %d, %v", m[0], n, err)
		}
	}
}

// removes checks the outcome of a deletion of the backups that a site has made.
func (p place) removes(want int, names ...string) {
	p.Helper()
	if n, err := p.deleteCluster(p.m().Cluster, names...); n != want || err != nil {
		p.Errorf("%q: %d backups are deleted, not %d: %v", names, n, want, err)
	}
}

// moved has site b continue a VDI of which site a has made four backups. Its rule keeps one.
func moved(a, b place) []*archive.Point {
	points := a.saveAll("vm", "0", "1", "2", "3")
	b.restoreAll(b.reader(), archive.Selection{Patterns: []string{"vm"}})
	b.save("vm", "new")
	return points
}

// forked also has site a make two more.
func forked(a, b place) []*archive.Point {
	points := moved(a, b)
	a.writing(func(to anyTarget) {
		for range 2 {
			r := a.newRun(to)
			r.Keep = retain.Rule{}
			_, err := r.Disk(a.w.Ctx, "vm")
			a.ok(err)
			time.Sleep(time.Second)
		}
	})
	return points
}

func TestB12DeleteCluster(t *testing.T) {
	for name, story := range map[string]func(a, b place){
		"a lost cluster keeps its last backup, and the VDIs that were not restored": func(a, b place) {
			a.saveAll("waiting", "0", "1")
			last := moved(a, b)[3]
			a.removes(3)
			a.removes(0)
			b.gives("vm", last.Head.Taken, "3")
			b.gives("vm", newest, "new")
			a.removes(0, "*")
			a.removes(2, "waiting/")
		},
		"the end of a question costs no history, not even that of another VDI": func(a, b place) {
			a.saveAll("db", "0", "1", "2")
			b.restoreAll(b.reader(), archive.Selection{})
			b.save("db", "new")
			first := forked(a, b)[0]
			a.removes(2)
			b.gives("vm", first.Head.Taken, "0")
			b.gives("vm", newest, "new")
		},
		"the warning's command leaves the fork of another VDI alone": func(a, b place) {
			a.saveAll("db", "0", "1", "2")
			b.restoreAll(b.reader(), archive.Selection{})
			forked(a, b)
			b.warnings = nil
			b.save("db", "new")
			b.follow(strings.Join(b.warnings, "\n"))
			a.removes(2, "vm")
		},
		"a drill goes, also from the folder of its new name": func(a, b place) {
			forked(a, b)
			b.rename("vm", "test")
			b.save("test", "drill")
			b.removes(2, "vm")
			a.gives("vm", newest, "3")
			if notes, _ := a.reader().NoteNames(a.w.Ctx); strings.Count(fmt.Sprint(notes), "catalog-") != 1 {
				a.Errorf("the notes are %q", notes)
			}
		},
		"a renamed VDI stays in its new folder": func(a, b place) {
			forked(a, b)
			b.rename("vm", "new")
			b.save("new", "renamed")
			a.removes(2)
			if b.save("new", "later").Full {
				b.Error("the VDI returns to the folder that it has left")
			}
		},
		"after a move, every cluster can restore without a question": func(a, b place) {
			a.saveAll("vm", "0")
			b.restoreAll(b.reader(), archive.Selection{})
			time.Sleep(time.Second)
			a.rule = longRule
			a.save("vm", "outdated")
			b.save("vm", "new")
			_, err := archive.NewPlan(b.w.Ctx, b.reader(), archive.Selection{})
			question, asks := errors.AsType[*archive.ClustersError](err)
			if !asks || strings.Count(question.Remedy, "backup delete") != 2 {
				b.Fatalf("%#v", err)
			}
			_, ofA, _ := strings.Cut(question.Remedy, "if cluster "+a.m().Cluster)
			b.follow(strings.Split(ofA, ";")[0])
			served, err := archive.OpenImage(b.w.Ctx, b.reader().(archive.Archive), "vm", newest, nil)
			b.ok(err)
			served.Close()
			d, err := archive.PlanDeletion(b.w.Ctx, b.reader().(archive.Archive), a.m().Cluster, nil)
			b.ok(err)
			if d.Count() > 0 || !strings.HasSuffix(d.WholeFolder(b.reader().(archive.Archive)), " vm/`") {
				b.Errorf("a second deletion: %+v", d)
			}
			plan, err := archive.NewPlan(b.w.Ctx, b.reader(), archive.Selection{})
			if err != nil || plan.Cluster != b.m().Cluster || !strings.HasPrefix(served.Head.Origin, b.m().Cluster) {
				b.Errorf("%s is served, and the plan is %+v: %v", served.Head.Origin, plan, err)
			}
		},
		"an unrelated cluster goes with its parents": func(a, b place) {
			b.save("clone", "other")
			want := b.origins()
			a.template("template", "clone")
			a.writing(func(to anyTarget) { a.runTo(to, "template", "clone") })
			a.removes(2)
			if !maps.Equal(a.origins(), want) {
				a.Errorf("%v are left", a.origins())
			}
		},
		"the only cluster needs names": func(a, _ place) {
			a.saveAll("vm", "0")
			a.saveAll("db", "0")
			a.removes(0)
			a.removes(1, "v*")
		},
		"a parent stays for the other cluster's clone": func(a, b place) {
			a.template("template", "clone")
			a.writing(func(to anyTarget) { a.runTo(to, "template", "clone") })
			b.restoreAll(b.reader(), archive.Selection{Patterns: []string{"clone"}})
			b.save("clone", "new")
			a.removes(1, "template")
			b.gives("clone", newest, "new")
		},
		"a held backup stays, and so do all others": func(a, b place) {
			points := moved(a, b)
			served, err := archive.OpenImage(b.w.Ctx, b.reader().(archive.Archive), "vm", points[1].Head.Taken, nil)
			b.ok(err)
			if n, err := a.deleteCluster(a.m().Cluster); n > 0 || !errors.Is(err, archive.ErrHeld) {
				a.Errorf("%d, %v", n, err)
			}
			served.Close()
			a.removes(3)
		},
		"a third cluster's history stays": func(a, b place) {
			forked(a, b)
			w := world.New(a.T, world.Options{Nodes: 1, Groups: 2})
			defer w.End()
			w.Found()
			c := place{site: newSite(a.T, w, a.dir), store: a.store}
			c.restoreAll(c.reader(), archive.Selection{Cluster: a.m().Cluster})
			c.rule = "9 hourly"
			c.save("vm", "third")
			if d, err := archive.PlanDeletion(a.w.Ctx, a.reader().(archive.Archive), a.m().Cluster, nil); err != nil || d.Scope == archive.SinceFork {
				a.Errorf("%+v, %v", d, err)
			}
			c.removes(1)
			a.removes(2)
		},
		"nothing goes while the other cluster's backup or catalog is missing": func(a, b place) {
			a.saveAll("vm", "0")
			b.restoreAll(b.reader(), archive.Selection{})
			time.Sleep(time.Second)
			a.rule = longRule
			a.save("vm", "outdated")
			own := a.glob("*notes/catalog-*")[0]
			b.save("vm", "new")
			for _, file := range append(b.glob("*notes/catalog-*"), b.points("vm.2/")[0].File) {
				if file == own {
					continue
				}
				putBack := b.takeAway(file)
				if n, err := a.deleteCluster(a.m().Cluster, "vm"); n > 0 || err == nil {
					a.Errorf("without %s: %d, %v", file, n, err)
				}
				putBack()
			}
			a.removes(1, "vm")
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBothLayouts(t, func(a, b place) {
				story(a, b)
				a.ok(a.check())
			})
		})
	}
}

func TestB12TwoClustersInOneSecond(t *testing.T) {
	sites(t, state.NewestLevel, func(a, b *site) {
		p := place{site: a}
		own := p.saveAll("vm", "0")[0]
		b.restore("vm", newest, "vm")
		d := b.open()
		b.runTo(dated(d, own.Head.Taken), "vm")
		d.Close()
		place{site: b}.removes(1)
	})
}

// TestB12FullTarget: a new cluster's first run fails. Its advice must spare the restored backup,
// also if the run could not record which one that is.
func TestB12FullTarget(t *testing.T) {
	sites(t, state.NewestLevel, func(a, b *site) {
		w := world.New(a.T, world.Options{Nodes: 1, Groups: 2})
		defer w.End()
		w.Found()
		c := place{site: newSite(a.T, w, a.dir)}
		place{site: a}.save("vm", "first")
		b.restore("vm", newest, "vm")
		b.rule = longRule
		place{site: b}.save("vm", "older")
		place{site: b}.save("vm", "real")
		c.restore("vm", newest, "vm")
		d := c.open()
		if advice := archive.RoomRemedy(w.Ctx, d, c.m(), errors.Join(archive.ErrCatalog, archive.ErrFull)); advice != "" {
			c.Errorf("without a catalog%s", advice)
		}
		_, err := c.tryTo(failing{d, func(*backup.Head) error { return archive.ErrFull }}, "vm")
		advice := archive.RoomRemedy(w.Ctx, d, c.m(), err)
		d.Close()
		c.follow(advice)
		if len(c.points("vm")) != 2 {
			c.Errorf("%d backups are left", len(c.points("vm")))
		}
		c.gives("vm", newest, "real")
	})
}

// TestB12Interrupted at each request that changes a bucket, the deletion leaves it consistent, and
// can be repeated.
func TestB12Interrupted(t *testing.T) {
	sites(t, state.NewestLevel, func(a, b *site) {
		store := new(buckettest.Store)
		p := place{site: b, store: store}
		first := forked(place{site: a, store: store}, p)[0]
		p.save("vm", "new")
		want := len(p.origins()) - 2
		for allowed := 0; len(p.origins()) > want; allowed++ {
			left, armed := allowed, false
			failing := buckettest.Hooked{Store: store, Hook: func(op, key string, call func() error) error {
				if armed && (op == "Put" || op == "Delete") && !strings.HasPrefix(key, "locks/") {
					if left--; left < 0 {
						return os.ErrPermission
					}
				}
				return call()
			}}
			open, err := bucket.Write(b.w.Ctx, failing, bucket.Options{Warn: b.warn})
			p.ok(err)
			armed = true
			_, err = deleteCluster(p, archive.NewBucket(open), a.m().Cluster)
			open.Close(b.w.Ctx)
			if err == nil && len(p.origins()) > want {
				b.Fatal("the failure is not reported")
			}
			p.ok(p.check())
		}
		p.gives("vm", first.Head.Taken, "0")
		p.gives("vm", newest, "new")
	})
}

func TestB12ObjectLock(t *testing.T) {
	sites(t, state.NewestLevel, func(a, b *site) {
		store, options := &buckettest.Store{Versioned: true}, bucket.Options{Lock: time.Hour}
		old := place{site: a, store: store, options: options}
		forked(old, place{site: b, store: store, options: options})
		old.removes(0)
		old.ok(old.check())
	})
}

// TestB12FolderThatAVDIHasLeft ends with that VDI's first backup once the fork is deleted, but is
// never late. The VDI has another name by then.
func TestB12FolderThatAVDIHasLeft(t *testing.T) {
	inBothLayouts(t, func(a, b place) {
		forked(a, b)
		b.rename("vm", "new")
		b.save("new", "current")
		a.removes(2)
		retired, err := archive.Retired(b.w.Ctx, b.reader(), b.find(""), b.m())
		b.ok(err)
		for f, is := range retired {
			if is != (f.Key == "vm") {
				b.Errorf("%s/ expects no more backups: %v", f.Key, is)
			}
		}
	})
}

// TestB12LostClusterHasTheRealData: a cluster is lost long after a drill. It is no longer in use,
// but nobody may take that for a reason to delete what it has backed up since.
func TestB12LostClusterHasTheRealData(t *testing.T) {
	inBothLayouts(t, func(lost, drill place) {
		forked(lost, drill)
		drill.save("vm", "drill")
		lost.rule = longRule
		lost.save("vm", "real")
		_, err := archive.NewPlan(lost.w.Ctx, lost.reader(), archive.Selection{})
		question, asks := errors.AsType[*archive.ClustersError](err)
		if !asks || strings.Count(question.Remedy, "has only outdated or test data") != 2 {
			lost.Errorf("%#v", err)
		}
		for p, want := range map[*site]int{lost.site: 1, drill.site: 0} {
			d, err := archive.PlanDeletion(p.w.Ctx, lost.reader().(archive.Archive), p.m().Cluster, nil)
			lost.ok(err)
			if got := d.Setbacks(); len(got) != want || want > 0 && got[0].Head.Origin != drill.points("vm.2/")[0].Head.Origin {
				p.Errorf("the deletion leaves the older backups %v", got)
			}
		}
	})
}
