package archive_test

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
	"github.com/sheepdog-go/sheepdog/vdi/backup/s3"
	"github.com/sheepdog-go/sheepdog/vdi/backup/s3/s3test"
)

// s3Via returns a new client, as each command has.
func (s *bucketSite) s3Via(transport http.RoundTripper) bucket.Store {
	store, err := s3.New("s3://bucket/sheep", s3.Config{Endpoint: "http://s3.test", AccessKey: "id", SecretKey: "secret", Transport: transport})
	if err != nil {
		s.Fatal(err)
	}
	return store
}

func (s *bucketSite) runVia(store bucket.Store, name string) *archive.Done {
	s.Helper()
	done, err := s.tryVia(store, name)
	if err != nil {
		s.Fatal(err)
	}
	return done
}

func (s *bucketSite) archiveVia(store bucket.Store) *archive.Bucket {
	s.Helper()
	b, err := bucket.Read(s.w.Ctx, store, s.options)
	if err != nil {
		s.Fatal(err)
	}
	return archive.NewBucket(b)
}

func (s *bucketSite) restoresVia(store bucket.Store, name, want string) {
	s.Helper()
	if _, err := archive.Restore(s.w.Ctx, s.archiveVia(store), s.target(), name, newest, "restored"); err != nil {
		s.Fatal(err)
	}
	s.reads("restored", want)
	s.remove("restored")
}

// TestS3Servers backs up to each kind of server until it is full, and then keeps fewer backups.
func TestS3Servers(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		const bytes = 64 << 10
		for name, dialect := range s3test.Dialects {
			s.Log(name)
			server := s3test.NewServer(dialect)
			if dialect.Full.Status != 0 {
				server.Store.Capacity = 2*bytes + bytes/2
			}
			s.create("vm", "")
			s.rule = "9 daily"
			for i := range int64(3) {
				s.dropSnapshots("vm") // so that each backup is a full one
				s.fill("vm", 0, 1, bytes, bytes)
				_, err := s.tryVia(s.s3Via(server), "vm")
				if full := i == 2 && dialect.Full.Status != 0; full != errors.Is(err, syscall.ENOSPC) || !full && err != nil {
					s.Fatalf("run %d: %v", i, err)
				}
			}
			s.write("vm", 0, name)
			s.rule = "1 daily"
			if done := s.runVia(s.s3Via(server), "vm"); done.Points != 1 || server.Store.Bytes() > 2*bytes {
				s.Errorf("%+v, %d bytes", done, server.Store.Bytes())
			}
			s.restoresVia(s.s3Via(server), "vm", name)
			s.remove("vm")
		}
	})
}

const lineRate = 100_000_000 / 8

// randomVDI creates a VDI of incompressible data, of which each object fills a pack.
func (s *bucketSite) randomVDI(name string, objects, bytesEach int) []byte {
	s.options.PackBytes = bytesEach
	s.w.Create(name, uint64(objects)*client.ObjectSize)
	d, data := s.w.Machine(0).Disk(name), make([]byte, objects*client.ObjectSize)
	defer d.Close()
	for at := 0; at < len(data); at += client.ObjectSize {
		rand.NewChaCha8([32]byte{byte(at >> 22)}).Read(data[at : at+bytesEach])
		if _, err := d.WriteAt(data[at:at+bytesEach], int64(at)); err != nil {
			s.Fatal(err)
		}
	}
	return data
}

// TestBadLine: a backup, a restore and the image behind `backup serve` each meet broken and stalled
// connections, and a minute of 503 from their third request for a pack on.
func TestBadLine(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		data, server := s.randomVDI("vm", 6, 256<<10), s3test.NewServer(s3test.Dialects["Ceph RGW"])
		met := map[s3test.Fault]int{}
		badLine := func() bucket.Store {
			var outage time.Time
			requests, packs := 0, 0
			return s.s3Via(&s3test.Line{To: server, Latency: 100 * time.Millisecond, Rate: lineRate, Fault: func(r *http.Request) (f s3test.Fault) {
				if strings.Contains(r.URL.Path, "/packs/") {
					if packs++; packs == 3 {
						outage = time.Now()
					}
				}
				if requests++; time.Since(outage) < time.Minute {
					f = s3test.Unavailable
				} else if requests%4 == 0 {
					f = []s3test.Fault{s3test.Dropped, s3test.Stalled, s3test.Unanswered, s3test.Refused}[requests/4%4]
				}
				met[f]++
				return f
			}})
		}
		s.runVia(badLine(), "vm")
		if _, err := archive.Restore(s.w.Ctx, s.archiveVia(badLine()), s.target(), "vm", newest, "restored"); err != nil {
			s.Fatal(err)
		}
		restored := s.w.Machine(0).Disk("restored")
		defer restored.Close()
		restored.Holds(data, 0, "after the restore")

		image, err := archive.OpenImage(s.w.Ctx, s.archiveVia(badLine()), "vm", newest, nil)
		if err != nil {
			s.Fatal(err)
		}
		defer image.Close()
		for at := 0; at < len(data); at += client.ObjectSize {
			if got, err := image.Object(s.w.Ctx, uint32(at/client.ObjectSize)); !bytes.Equal(got, data[at:at+client.ObjectSize]) {
				s.Errorf("the image is wrong at %d: %v", at, err)
			}
		}
		if len(met) != 6 {
			s.Errorf("faults: %v", met)
		}
	})
}

// TestUploadFillsTheLine measures in fake time, from the first pack's request to the last answer.
func TestUploadFillsTheLine(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		const objects = 6
		s.randomVDI("vm", objects, client.ObjectSize)
		line := &s3test.Line{To: s3test.NewServer(s3test.Dialect{}), Latency: 100 * time.Millisecond, Rate: lineRate}
		var first, last time.Time
		line.Fault = func(r *http.Request) s3test.Fault {
			if pack := strings.Contains(r.URL.Path, "/packs/"); pack && first.IsZero() {
				first = time.Now()
			} else if strings.Contains(r.URL.Path, "/points/") && !first.IsZero() && last.IsZero() {
				last = time.Now()
			}
			return s3test.None
		}
		s.runVia(s.s3Via(line), "vm")
		if share := objects * client.ObjectSize / last.Sub(first).Seconds() / lineRate; share < 0.8 || share > 1 {
			s.Errorf("the upload fills %.2f of the line", share)
		}
	})
}

// TestStuckRunLetsOthersIn: the run hangs, and never closes the archive.
func TestStuckRunLetsOthersIn(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		s.create("vm", "stuck")
		ctx, stop := flow.Watch(s.w.Ctx)
		defer stop()
		stuck, err := bucket.Write(ctx, s.s3Via(&s3test.Server{Store: s.store}), s.options)
		if err != nil {
			s.Fatal(err)
		}
		defer stuck.Close(ctx)
		store := s.s3Via(&s3test.Server{Store: s.store})
		if _, err := s.tryVia(store, "vm"); !errors.Is(err, archive.ErrBusy) {
			s.Errorf("beside a recent run: %v", err)
		}
		if time.Sleep(flow.StuckAfter); context.Cause(ctx) != flow.ErrStuck {
			s.Fatal("heartbeats count as progress")
		}
		s.runVia(store, "vm")
		if err := stuck.Announce(s.w.Ctx, "late", "late"); !errors.Is(err, bucket.ErrLockLost) {
			s.Errorf("the stuck run continues: %v", err)
		}
	})
}
