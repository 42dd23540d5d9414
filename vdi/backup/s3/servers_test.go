package s3

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket/buckettest"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
	"github.com/sheepdog-go/sheepdog/vdi/backup/s3/s3test"
)

func via(t *testing.T, transport http.RoundTripper, region string) *Store {
	s, err := New("s3://bucket/a b+&ü", Config{Endpoint: mockEndpoint, Region: region, AccessKey: "id", SecretKey: "secret", Transport: transport})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// TestDialects also gives each server a region that is not the bucket's, as a profile may.
func TestDialects(t *testing.T) {
	for name, dialect := range s3test.Dialects {
		for _, region := range []string{"", "other"} {
			t.Run(name+"/"+region, func(t *testing.T) {
				server := s3test.NewServer(dialect)
				s := via(t, server, region)
				for i := range 5 {
					if _, err := s.Put(t.Context(), fmt.Sprint("many/", i), nil, time.Time{}); err != nil {
						t.Fatal(err)
					}
				}
				if list, err := s.List(t.Context(), "many/"); err != nil || len(list) != 5 {
					t.Errorf("several pages: %+v, %v", list, err)
				}
				buckettest.Conform(t, s, false)
				if server.Store.Capacity = 1; dialect.Full.Status != 0 {
					if _, err := s.Put(t.Context(), "more", []byte("x"), time.Time{}); !errors.Is(err, syscall.ENOSPC) {
						t.Errorf("a full bucket: %v", err)
					}
				}
			})
		}
	}
}

// TestVersionsAreListedInOrder tries every history of five uploads and deletions of one key.
func TestVersionsAreListedInOrder(t *testing.T) {
	for history := range 1 << 4 {
		s, ctx := via(t, s3test.NewServer(s3test.Dialects["Ceph RGW"]), ""), t.Context()
		var want []string
		for step := range 5 {
			deletes := history<<1>>step&1 == 1
			if deletes {
				s.Delete(ctx, "key", "")
			} else {
				version, _ := s.Put(ctx, "key", nil, time.Time{})
				want = append(want, version)
			}
			list, err := s.List(ctx, "")
			var got []string
			for _, o := range list {
				if !o.DeleteMarker {
					got = append(got, o.Version)
				}
			}
			if err != nil || len(list) != step+1 || list[step].DeleteMarker != deletes || !slices.Equal(got, want) {
				t.Errorf("history %04b, step %d: %+v, %v", history, step, list, err)
			}
		}
	}
}

var badListings = []string{
	"", "<html><body>Please log in</body></html>", "<Error><Code>InternalError</Code></Error>",
	"<ListVersionsResult><Version><Key>a</Key></Version>",
	"<ListVersionsResult><IsTruncated>true</IsTruncated></ListVersionsResult>",
	"<ListVersionsResult><IsTruncated>true</IsTruncated><NextKeyMarker>same</NextKeyMarker></ListVersionsResult>",
}

func TestIncompleteListingFails(t *testing.T) {
	for _, text := range badListings {
		s := mocked(t, func(*http.Request) (int, io.Reader) { return http.StatusOK, strings.NewReader(text) })
		synctest.Test(t, func(t *testing.T) {
			if list, err := s.List(t.Context(), ""); err == nil {
				t.Errorf("%q is taken for %+v", text, list)
			}
		})
	}
}

func FuzzResponse(f *testing.F) {
	for _, seed := range append(badListings, "<ListBucketResult><Contents><Size>1</Size></Contents></ListBucketResult>") {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if _, err := parsePage(text); err == nil && !bytes.Contains(text, []byte("Result")) {
			t.Error("it passes for a listing")
		}
		if parseRefusal(&request{}, &response{status: http.StatusForbidden, body: text}).Code == "" {
			t.Error("a refusal without a code")
		}
	})
}

// TestOutages: each kind of request outlasts each fault of almost three minutes, and gives up on a
// permanent one.
func TestOutages(t *testing.T) {
	data := bytes.Repeat([]byte("0123456789"), 100)
	calls := map[string]func(context.Context, *Store) error{
		"put": func(ctx context.Context, s *Store) error {
			_, err := s.Put(ctx, "new", data, time.Time{})
			return err
		},
		"get": func(ctx context.Context, s *Store) error {
			got, err := s.Get(ctx, "key", "", 3, 900)
			if err == nil && !bytes.Equal(got, data[3:903]) {
				return errors.New("wrong data")
			}
			return err
		},
		"list": func(ctx context.Context, s *Store) error {
			_, err := s.List(ctx, "")
			return err
		},
		"delete": func(ctx context.Context, s *Store) error { return s.Delete(ctx, "key", "1") },
	}
	for name, call := range calls {
		for fault := s3test.Unavailable; fault <= s3test.Unanswered; fault++ {
			for _, length := range []time.Duration{outageMax - time.Second, 24 * time.Hour} {
				synctest.Test(t, func(t *testing.T) {
					line := &s3test.Line{To: s3test.NewServer(s3test.Dialect{})}
					s, warnings := via(t, line, ""), 0
					s.Warn = func(string) { warnings++ }
					s.Put(t.Context(), "key", data, time.Time{})
					begin := time.Now()
					line.Fault = func(*http.Request) s3test.Fault {
						if time.Since(begin) < length {
							return fault
						}
						return s3test.None
					}
					err := call(t.Context(), s)
					took, inBody := time.Since(begin), fault == s3test.Dropped || fault == s3test.Stalled
					switch {
					case length < outageMax || inBody && (name == "get" || name == "delete"): // it continues; it has no body
						if err != nil {
							t.Errorf("%s with fault %d for %s: %v", name, fault, length, err)
						}
					case !errors.Is(err, context.DeadlineExceeded) || took < outageMax || took > outageMax+2*silenceMax || warnings == 0:
						t.Errorf("%s with fault %d: %v after %s and %d warnings", name, fault, err, took, warnings)
					}
				})
			}
		}
	}
}

// TestLostAnswerAddsNoVersion: a second version would outlive the deletion of the first.
func TestLostAnswerAddsNoVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := via(t, &s3test.Line{To: s3test.NewServer(s3test.Dialect{}), Fault: func(r *http.Request) s3test.Fault {
			if r.Method == http.MethodPut {
				return s3test.Unanswered
			}
			return s3test.None
		}}, "")
		version, err := s.Put(t.Context(), "key", []byte("data"), time.Time{})
		if list, _ := s.List(t.Context(), ""); err != nil || len(list) != 1 || list[0].Version != version {
			t.Errorf("version %q of %+v, %v", version, list, err)
		}
	})
}

// TestBandwidth: the limit holds in each direction, and a slow transfer has no deadline.
func TestBandwidth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, data := via(t, s3test.NewServer(s3test.Dialect{}), ""), make([]byte, 600<<10)
		ctx, begin := flow.Limit(t.Context(), 1<<10), time.Now()
		_, err := s.Put(ctx, "key", data, time.Time{})
		up := time.Since(begin)
		if err == nil {
			_, err = s.Get(ctx, "key", "", 0, 0)
		}
		if both := time.Since(begin); err != nil || up.Round(time.Minute) != 10*time.Minute || both.Round(time.Minute) != 20*time.Minute {
			t.Errorf("%s and %s: %v", up, both, err)
		}
	})
}

// TestLockOverwritesNothing: rclone takes a request for a lock for an upload.
func TestLockOverwritesNothing(t *testing.T) {
	s, ctx := via(t, s3test.NewServer(s3test.Dialects["rclone"]), ""), t.Context()
	s.Put(ctx, "key", []byte("data"), time.Time{})
	err := s.Lock(ctx, "key", "", time.Now().Add(time.Hour))
	if got, _ := s.Get(ctx, "key", "", 0, 0); err == nil || string(got) != "data" {
		t.Errorf("%v, and the object holds %q", err, got)
	}
}
