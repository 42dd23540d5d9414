package archive_test

import (
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket/buckettest"
	"github.com/sheepdog-go/sheepdog/vdi/backup/dirstore"
)

// TestB2PointLostWithItsMark: its packs stay until it is put back, or a person gives them up.
func TestB2PointLostWithItsMark(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		p := place{site: s.site, store: dirstore.New(s.dir)}
		lost := p.saveAll("vm", "data")[0]
		p.save("other", "a")
		packs := len(p.glob("packs/*"))
		p.takeAway(strings.Replace(lost.File, "/points/", "/expected/", 1))
		putBack := p.takeAway(lost.File)
		p.dropSnapshots("other")
		if p.save("other", "b"); len(p.glob("packs/*")) != packs {
			p.Errorf("%d packs have become %q", packs, p.glob("packs/*"))
		}
		p.warned(p.dir + " --damaged")
		putBack()
		p.ok(p.check())
		p.gives("vm", newest, "data")

		p.takeAway(lost.File)
		b, err := p.openBucket(bucket.Modify)
		p.ok(err)
		defer b.Close(p.w.Ctx)
		if bytes, err := b.RemoveOrphans(p.w.Ctx); err != nil || bytes != lost.Bytes || len(p.glob("packs/*")) != packs/2 {
			p.Errorf("%d bytes were given up, and %q stay: %v", bytes, p.glob("packs/*"), err)
		}
		p.gives("other", newest, "b")
	})
}

// TestB2FailureLeavesNoGoodBackupFree: the run's second attempt succeeds.
func TestB2FailureLeavesNoGoodBackupFree(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		p := place{site: s.site, store: dirstore.New(s.dir)}
		p.saveAll("vm", "0", "1")
		var failed atomic.Bool
		s.runVia(buckettest.Hooked{Store: p.store, Hook: func(op, key string, call func() error) error {
			if op == "Put" && strings.HasPrefix(key, "packs/") && !failed.Swap(true) {
				return syscall.ENOSPC
			}
			return call()
		}}, "vm")
		lost := p.points("vm")[0].File
		p.takeAway(strings.Replace(lost, "/points/", "/expected/", 1))
		putBack := p.takeAway(lost)
		p.save("other", "")
		putBack()
		p.gives("vm", newest, "1")
	})
}

// TestLockedPacksGoLater: the record of a deletion lasts as long as its packs.
func TestLockedPacksGoLater(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		s.create("vm", "data")
		s.options.Lock, s.store.Retention = 40*time.Hour, time.Hour // packs are locked for 50 hours
		s.run("vm")
		s.options.Lock, s.store.Retention = 0, 0
		for _, c := range []struct{ hours, packs, marks int }{{41, 4, 1}, {45, 4, 1}, {51, 2, 0}} {
			s.store.Skew = time.Duration(c.hours) * time.Hour
			s.dropSnapshots("vm")
			if s.run("vm"); len(s.objects("packs/")) != c.packs || len(s.objects("free/")) != c.marks || len(s.warnings) > 0 {
				s.Errorf("after %d hours: %v, %q", c.hours, s.objects(""), s.warnings)
			}
		}
	})
}
