package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket/buckettest"
	"github.com/sheepdog-go/sheepdog/vdi/mirror"
)

// safeCopies are the backups and the standby of TestBeyondRedundancy. A seed has one kind of them.
type safeCopies struct {
	// open opens the archive; nil: the seed has none.
	open   func() (a anyArchive, close func() error)
	here   backup.Target
	saved  map[string]image // by origin, of the backups that reported success
	far    *world.World
	there  backup.Target
	puller *mirror.Service // at the standby; nil: the seed has none
	local  *mirror.Service // at the primary site
	pulled *image          // what the standby has
}

type anyArchive interface {
	archive.Target
	archive.Source
}

func targetIn(w *world.World) backup.Target {
	to := backup.Target{Report: func(string, uint64, uint64) {}}
	to.Client = w.ProgramWith("copier", func(c *client.Config) { to.Propose = c.Propose }).Client
	return to
}

func (s *beyond) setUpCopies() (end func()) {
	s.here, s.saved, end = targetIn(s.w), map[string]image{}, func() {}
	kind := []string{"directory", "bucket", "bucket", "cluster", "mirror", "mirror"}[s.r.IntN(6)]
	if s.did(kind); kind == "cluster" || kind == "mirror" {
		s.far = world.New(s.t, world.Options{Seed: s.seed, Nodes: 1, Groups: 1})
		s.far.Found()
		s.there, end = targetIn(s.far), s.far.End
	}
	switch store := new(buckettest.Store); kind {
	case "directory":
		s.open = func() (anyArchive, func() error) {
			d, err := archive.Write(context.Background(), s.dir, func(string) {})
			s.ok(err, "open the directory")
			return d, d.Close
		}
	case "bucket":
		s.open = func() (anyArchive, func() error) {
			b, err := bucket.Write(s.w.Ctx, store, bucket.Options{PackBytes: 1 << 20})
			s.ok(err, "open the bucket")
			return archive.NewBucket(b), func() error { return b.Close(s.w.Ctx) }
		}
	case "cluster":
		s.open = func() (anyArchive, func() error) {
			c, err := archive.NewCluster(s.there, s.w.Map())
			s.ok(err, "open the other cluster")
			return c, func() error { return nil }
		}
	case "mirror":
		s.w.Propose(&state.Command{SetVDI: &state.SetVDI{Name: beyondVDI, Settings: map[string]string{state.MirrorSetting: mirrorSet}}})
		s.puller = mirror.New(mirror.Config{Client: s.there.Client, Propose: s.there.Propose, Here: siteOf(s.far), There: siteOf(s.w)})
		s.local = mirror.New(mirror.Config{Client: s.here.Client, Propose: s.here.Propose, Here: siteOf(s.w), There: siteOf(s.far)})
	}
	return end
}

// tryBackup runs a backup, and notes what it must restore if it reports success.
func (s *beyond) tryBackup(report archive.Report) error {
	to, close := s.open()
	want := s.now
	run := archive.Run{Client: s.here.Client, Propose: s.here.Propose, To: to, Report: report, Warn: func(text string) { s.t.Log("warning:", text) }}
	done, err := run.Disk(s.w.Ctx, beyondVDI)
	if err == nil {
		var points []*archive.Point
		if points, err = to.Points(s.w.Ctx, beyondVDI); err == nil {
			s.saved[points[len(points)-1].Head.Origin] = want
			s.seen.add(fmt.Sprint("a backup, full: ", done.Full))
		}
	}
	s.t.Logf("backup: %+v, %v", done, err)
	time.Sleep(time.Second) // backups are named by the second
	return errors.Join(err, close())
}

func (s *beyond) backUp() {
	if s.open != nil {
		s.ok(s.tryBackup(s.here.Report), "backup")
	}
}

// backUpSlowly sometimes begins a backup that stops in the middle, until finish is called.
func (s *beyond) backUpSlowly() (finish func()) {
	if s.open == nil || !s.sometimes(3) {
		return func() {}
	}
	s.write(s.someCells(1))
	stopped, resume, ended := make(chan struct{}), make(chan struct{}), make(chan struct{})
	stop := sync.OnceFunc(func() { close(stopped) })
	go func() {
		defer close(ended)
		defer stop()
		s.tryBackup(func(what string, done, _ uint64) { // it may fail
			if done > 0 && (what == "writing" || what == "backing up") {
				stop()
				<-resume
			}
		})
	}()
	<-stopped
	s.did("a force during a backup")
	return func() {
		close(resume)
		<-ended
	}
}

// restoreAll restores each backup that reported success.
func (s *beyond) restoreAll() {
	if s.open == nil {
		return
	}
	from, close := s.open()
	defer close()
	points, err := from.Points(s.w.Ctx, beyondVDI)
	s.ok(err, "list the backups")
	for origin, want := range s.saved {
		i := slices.IndexFunc(points, func(p *archive.Point) bool { return p.Head.Origin == origin })
		if i < 0 {
			s.t.Fatalf("the backup %s is gone", origin)
		}
		name := fmt.Sprint("backup", i)
		_, err := archive.Restore(s.w.Ctx, from, &s.here, beyondVDI, points[i].Head.Taken, name)
		s.ok(err, "restore "+origin)
		s.compareVDI(s.w, s.guest.Client, name, want)
	}
}

func (s *beyond) tryPull() (err error) {
	ctx, cancel := context.WithTimeout(s.w.Ctx, 2*time.Minute)
	defer cancel()
	results, err := s.puller.Once(ctx)
	for _, r := range results {
		err = errors.Join(err, r.Err)
	}
	if s.note("the standby pulls: %v", err); err == nil {
		s.pulled = new(s.now)
	}
	if s.pulled != nil {
		s.compareVDI(s.far, s.there.Client, beyondVDI, *s.pulled)
	}
	return err
}

func (s *beyond) pull() {
	if s.puller != nil {
		s.ok(s.tryPull(), "pull")
	}
}

// reconcileSites follows a force. Rounds must wait if the standby has what was lost, and continue
// when an operator has done what the error says.
func (s *beyond) reconcileSites() {
	if s.pulled == nil {
		return
	}
	m, theirs := s.w.Map(), *s.pulled
	round := s.snaps[m.RoundOf(mirrorSet)[0].Gen]
	if round == nil {
		s.t.Fatal("the mirror's snapshot was taken during a change")
	}
	err := s.tryPull()
	if err == nil {
		if round.now != theirs {
			s.t.Fatal("a round has overwritten the standby's data, which the primary site has lost")
		}
		return
	}
	if !strings.Contains(err.Error(), "`sheep mirror verify "+mirrorSet+"`") {
		s.t.Fatalf("pull: %v", err)
	}
	verify := func() (different bool) {
		found, err := s.local.Verify(s.w.Ctx, mirrorSet, nil)
		s.ok(err, "verify")
		return found[0].Different > 0
	}
	switch different := verify(); {
	case different != (round.now != theirs):
		s.t.Fatalf("the comparison finds differences: %v", different)
	case !different:
		s.did("the sites are equal")
	case s.sometimes(2):
		s.did("the standby is repaired")
		_, err := s.puller.Repair(s.w.Ctx, mirrorSet, beyondVDI, state.MirrorPrimary)
		if s.ok(err, "repair"); verify() {
			s.t.Fatal("the sites differ after the repair")
		}
	default:
		s.did("the primary site is repaired")
		s.stopGuest()
		before, kept := s.now, ""
		s.change(func() {
			done, err := s.local.Repair(s.w.Ctx, mirrorSet, beyondVDI, state.MirrorStandby)
			s.ok(err, "repair")
			_, kept, _ = strings.Cut(done.Kept, ":")
			for cell := range theirs {
				if round.now[cell] != theirs[cell] {
					s.now[cell] = theirs[cell]
				}
			}
		})
		if s.seed%2 == 0 {
			s.did("the repair is rolled back")
			s.change(func() {
				s.w.Propose(&state.Command{Rollback: &state.Rollback{Name: beyondVDI, Snap: kept}})
				s.now = before
			})
		}
		s.compareAll()
	}
	s.pull()
}
