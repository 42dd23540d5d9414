package archive_test

import (
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket/buckettest"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
)

func FuzzParsePart(f *testing.F) {
	for _, seed := range []string{"1/30", "030/30", "366/30", "0/1", "1/0", "1", "/", "-1/2", "10%"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if p, err := archive.ParsePart(text); err == nil && (p.Number < 1 || p.Number > p.Of) {
			t.Errorf("%+v", p)
		}
	})
}

func (s *site) checkPart(a archive.Archive, number, of uint32) (read int, damaged bool) {
	broken, err := a.Check(s.w.Ctx, "vm", archive.Part{Number: number, Of: of}, func(*archive.Point) { read++ })
	if err != nil {
		s.Fatal(err)
	}
	return read, len(broken) > 0
}

// TestPartsOfABucket: the parts read each pack once, and no part clears the damage of another.
func TestPartsOfABucket(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		const objects, parts = 12, 3
		s.randomVDI("vm", objects, 4096)
		s.run("vm")
		reads := map[string]int{}
		counted := buckettest.Hooked{Store: s.store, Hook: func(op, key string, call func() error) error {
			if op == "Get" && strings.HasPrefix(key, "packs/") {
				reads[key]++
			}
			return call()
		}}
		for n := range uint32(parts) {
			s.checkPart(s.archiveVia(counted), n+1, parts)
		}
		var data []string
		for _, o := range s.objects("packs/") {
			if o.Size > 4096 {
				if data = append(data, o.Key); reads[o.Key] != 1 {
					s.Errorf("%s was read %d times", o.Key, reads[o.Key])
				}
			}
		}
		if len(data) != objects {
			s.Fatalf("%d packs", len(data))
		}
		s.store.Flip(data[0], 100)
		for n := range uint32(2 * parts) {
			if _, damaged := s.checkPart(s.archive(), n%parts+1, parts); !damaged && n >= parts {
				s.Errorf("part %d reports no damage", n%parts+1)
			}
		}
	})
}

func TestPartsOfADirectory(t *testing.T) {
	sites(t, 0, func(s, _ *site) {
		const backups, parts = 5, 3
		s.create("vm", "data")
		d := s.open()
		defer d.Close()
		for range backups {
			if _, err := (&archive.Run{Client: s.target().Client, Propose: s.propose, To: d, Report: silent}).Disk(s.w.Ctx, "vm"); err != nil {
				s.Fatal(err)
			}
			time.Sleep(time.Second)
		}
		file := s.folders("vm")[0].Points[0].File
		b, _ := os.ReadFile(file)
		b[len(b)-70] ^= 1
		os.WriteFile(file, b, 0o600)
		total, damaged := 0, false
		for n := range uint32(parts) {
			var read int
			read, damaged = s.checkPart(d, n+1, parts)
			total += read
		}
		if total != backups || !damaged {
			s.Errorf("%d files were read; damaged: %t", total, damaged)
		}
	})
}

// TestBandwidthOfADirectory measures a run, a restore's stream and a check, in fake time.
func TestBandwidthOfADirectory(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		s.randomVDI("vm", 1, 1<<20)
		ctx, d := flow.Limit(s.w.Ctx, 16<<10), s.open()
		defer d.Close()
		takes := func(what string, least time.Duration, f func() error) {
			begin := time.Now()
			if err := f(); err != nil || time.Since(begin) < least || time.Since(begin) > least+10*time.Second {
				s.Errorf("%s took %s: %v", what, time.Since(begin), err)
			}
		}
		takes("writing, with reading back beside it", 63*time.Second, func() error { _, err := s.newRun(d).Disk(ctx, "vm"); return err })
		f := s.folders("vm")[0]
		takes("a stream", 63*time.Second, func() error { return d.Stream(ctx, io.Discard, f, f.Points[0]) })
		takes("a check", 63*time.Second, func() error { _, err := d.Check(ctx, "vm", archive.Part{}, func(*archive.Point) {}); return err })
	})
}
