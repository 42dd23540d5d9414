package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/tests/site/model"
)

// dating is how far the time of a backup or a round may be from that of its snapshot.
const dating = 5 * time.Second

// backup is a line of `sheep backup list --json`.
type backup struct {
	Name, Backup, Folder string
	Time                 time.Time

	image model.Image
}

// copies has what the standby has seen of the backups and the mirror.
type copies struct {
	mu      sync.Mutex // held during a check
	backups []backup   // those that are listed, and were read
	round   string
	ended   bool // the VDIs are being deleted
}

func (g *guest) judgeCopy(what string, from, to time.Time, image model.Image) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if err := g.disk.Copy(from, to, image); err != nil {
		g.site.failf("%s of %s has wrong data: %v", what, g, err)
	}
}

func (s *site) guestWith(vdi string) *guest {
	if i := slices.IndexFunc(s.guests, func(g *guest) bool { return g.vdi == vdi }); i >= 0 {
		return s.guests[i]
	}
	return nil
}

func (s *site) watchCopies() {
	for {
		s.sleep(15 * time.Second)
		s.checkBackups(false)
		s.checkMirror()
	}
}

// backupsOf returns all that the archive has of a guest.
func (s *site) backupsOf(g *guest) []backup {
	return slices.DeleteFunc(s.checkBackups(false), func(b backup) bool { return b.Name != g.vdi })
}

// checkBackups reads each backup when it first appears, and returns all. With again it reads the
// others too, since a run merges an expired backup into its successor.
func (s *site) checkBackups(again bool) []backup {
	c := &s.copies
	c.mu.Lock()
	defer c.mu.Unlock()
	var checked []backup
	for _, b := range s.listBackups() {
		g, known := s.guestWith(b.Name), slices.IndexFunc(c.backups, b.is)
		if g == nil {
			continue
		}
		if known >= 0 && !again {
			b.image = c.backups[known].image
			checked = append(checked, b)
			continue
		}
		var err error
		b.image, err = s.readBackup(g, b)
		var wrong error
		if err == nil && known < 0 {
			g.mu.Lock()
			wrong = g.disk.Copy(b.Time.Add(-dating), b.Time.Add(dating), b.image)
			g.mu.Unlock()
		} else if err == nil && !slices.Equal(b.image, c.backups[known].image) {
			wrong = errors.New("it has changed since it was first read")
		}
		if err = errors.Join(err, wrong); err != nil {
			if !slices.ContainsFunc(s.listBackups(), func(now backup) bool { return now.is(b) && now.Folder == b.Folder }) {
				continue // it has expired meanwhile
			}
			s.failf("the backup %s of %s is wrong: %v", b.Backup, g, err)
		}
		s.tally.backups.Add(1)
		checked = append(checked, b)
	}
	c.backups = checked
	return slices.Clone(checked)
}

func (b backup) is(other backup) bool { return b.Name == other.Name && b.Time.Equal(other.Time) }

func (s *site) listBackups() (list []backup) {
	if begun, _ := os.ReadDir(s.path("common", "backups")); len(begun) == 0 {
		return nil
	}
	if err := s.within(time.Minute, func() error {
		return unless(exitNotFound, s.standby.ask(&list, "sheep backup list %s --json", archive))
	}); err != nil {
		s.fatalf("the backups cannot be listed: %v", err)
	}
	return list
}

func (s *site) readBackup(g *guest, b backup) (model.Image, error) {
	if _, err := s.standby.look(`rm -f /run/backup.sock
		sheep backup serve %s %s --at %s -k /run/backup.sock%s & trap "kill $!; wait" EXIT
		until [ -S /run/backup.sock ]; do kill -0 $!; sleep 0.05; done
		qemu-img convert -f raw 'nbd+unix:///?socket=/run/backup.sock' /run/backup.raw`, archive, b.Folder, b.Backup, g.key); err != nil {
		return nil, err
	}
	data, err := os.ReadFile(s.standby.file("/run/backup.raw"))
	return model.Decode(data), err
}

// checkMirror reads the standby's copies after a new round, and returns the lag. The copies must
// have all writes that are older than that.
func (s *site) checkMirror() (time.Duration, error) {
	c := &s.copies
	c.mu.Lock()
	defer c.mu.Unlock()
	var mirrors struct {
		Now  time.Time
		Sets []struct {
			Round, Condition, Error string
			Lag                     *float64
			VDIs, Uncopied, Kept    []string
		}
	}
	if err := s.standby.ask(&mirrors, "sheep mirror status --json"); err != nil || c.ended {
		return 0, err
	}
	if len(mirrors.Sets) == 0 || mirrors.Sets[0].Lag == nil {
		return 0, fmt.Errorf("the standby has no copy: %+v", mirrors.Sets)
	}
	set := mirrors.Sets[0]
	lag := time.Duration(*set.Lag * float64(time.Second))
	for _, vdi := range set.VDIs {
		g := s.guestWith(vdi)
		if g == nil || set.Round == c.round || slices.Contains(set.Uncopied, vdi) || slices.Contains(set.Kept, vdi) {
			continue
		}
		// A round that arrives meanwhile ends the read, and is checked next time.
		data, err := s.standby.look("sheep vdi read %s%s", vdi, g.key)
		if err != nil {
			return lag, err
		}
		g.judgeCopy("the mirror's round "+set.Round, mirrors.Now.Add(-lag-dating), time.Now(), model.Decode([]byte(data)))
	}
	if set.Round != c.round {
		c.round = set.Round
		s.tally.rounds.Add(1)
	}
	if set.Condition != "ok" {
		return lag, fmt.Errorf("its condition is %s: %s", set.Condition, set.Error)
	}
	return lag, nil
}

// judgeLastCopies demands a backup of every guest and a round from after the last day.
func (s *site) judgeLastCopies() {
	s.log.announce("the last backup and the last round")
	end := time.Now()
	if err := s.within(recoveryMax, func() error {
		if _, err := s.nodes[0].try("systemctl start sheep-backup"); err != nil {
			return err
		}
		list := s.listBackups()
		for _, g := range s.guests {
			if !slices.ContainsFunc(list, func(b backup) bool { return b.Name == g.vdi && b.Time.After(end) }) {
				return fmt.Errorf("%s has no new one", g)
			}
		}
		return nil
	}); err != nil {
		s.failf("the backups do not continue: %v", err)
	}
	s.nodes[0].must("systemctl stop sheep-backup.timer sheep-backup")
	s.checkBackups(true)
	if err := s.within(recoveryMax, func() error {
		lag, err := s.checkMirror()
		if err == nil && lag > time.Since(end) {
			err = fmt.Errorf("its lag is %v", lag)
		}
		return err
	}); err != nil {
		s.failf("the mirror does not continue: %v", err)
	}
	s.copies.mu.Lock()
	defer s.copies.mu.Unlock()
	s.copies.ended = true
}
