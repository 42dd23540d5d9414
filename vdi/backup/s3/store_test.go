package s3

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket/buckettest"
)

// TestRealServer needs the server and the buckets of tests/e2e/lib/lib-s3.sh, which runs it.
func TestRealServer(t *testing.T) {
	if os.Getenv("SHEEP_TEST_S3") == "" {
		t.Skip("the end-to-end tests s77-s3 and s140-s3-ceph run this test")
	}
	c, err := FromEnvironment(os.Getenv)
	if err != nil || !strings.HasPrefix(c.Endpoint, "http://127.0.0.1:") {
		t.Fatalf("the test needs a server on loopback: %q, %v", c.Endpoint, err)
	}
	for name, locking := range map[string]bool{"plain": false, "locked": true} {
		t.Run(name, func(t *testing.T) {
			s, err := New(Scheme+name+"/conformance", c)
			if err != nil {
				t.Fatal(err)
			}
			buckettest.Conform(t, s, locking)
			listsSeveralPages(t, s, locking)
		})
	}
}

// listsSeveralPages: a page has 1,000 entries, so with versions it ends among those of one key.
func listsSeveralPages(t *testing.T, s *Store, versioned bool) {
	const entries = 1002
	each := 1
	if versioned {
		each = 3
	}
	var g errgroup.Group
	g.SetLimit(8)
	for key := range entries / each {
		g.Go(func() (err error) {
			for size := 1; size <= each && err == nil; size++ {
				_, err = s.Put(t.Context(), fmt.Sprint("pages/", key), make([]byte, size), time.Time{})
			}
			return err
		})
	}
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
	list, err := s.List(t.Context(), "pages/")
	if err != nil || len(list) != entries {
		t.Fatalf("%d of %d entries are listed: %v", len(list), entries, err)
	}
	seen := map[string]int64{}
	for _, o := range list {
		if seen[o.Key]++; o.Size != seen[o.Key] {
			t.Fatalf("version %d of %s is listed in place %d", o.Size, o.Key, seen[o.Key])
		}
	}
}

func TestStoreInMemory(t *testing.T) {
	buckettest.Conform(t, &buckettest.Store{}, false)
	buckettest.Conform(t, &buckettest.Store{Versioned: true}, true)
}

const mockEndpoint = "http://127.0.0.1:9"

// mock answers requests without a network.
type mock func(*http.Request) (status int, body io.Reader)

func (m mock) RoundTrip(r *http.Request) (*http.Response, error) {
	status, body := m(r)
	header := http.Header{"Etag": {`"0"`}, "Last-Modified": {time.Now().UTC().Format(http.TimeFormat)}}
	return &http.Response{StatusCode: status, Header: header, Body: io.NopCloser(body), Request: r}, nil
}

func refusal(status int, code string) (int, io.Reader) {
	return status, strings.NewReader("<Error><Code>" + code + "</Code><Message>no</Message></Error>")
}

func mocked(t *testing.T, m mock) *Store {
	s, err := New("s3://bucket/path", Config{Endpoint: mockEndpoint, Region: "test", AccessKey: "id", SecretKey: "secret", Transport: m})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func environment(pairs ...string) func(string) string {
	return func(name string) string {
		for i := 0; i < len(pairs); i += 2 {
			if pairs[i] == name {
				return pairs[i+1]
			}
		}
		return ""
	}
}

// TestOnlyTheEndpointIsContacted: without a key there is no client at all, and a key that the
// server refuses does not send the client elsewhere for another.
func TestOnlyTheEndpointIsContacted(t *testing.T) {
	requests := 0
	refuse := mock(func(r *http.Request) (int, io.Reader) {
		if requests++; "http://"+r.URL.Host != mockEndpoint || !strings.Contains(r.Header.Get("Authorization"), "Credential=id/") {
			t.Errorf("%s %s, authorized by %q", r.Method, r.URL, r.Header.Get("Authorization"))
		}
		return refusal(http.StatusForbidden, "InvalidAccessKeyId")
	})
	c, err := FromEnvironment(environment("HOME", t.TempDir(), "AWS_ENDPOINT_URL", mockEndpoint))
	if !errors.Is(err, errNoCredentials) {
		t.Errorf("no key in the environment: %v", err)
	}
	c.Transport = refuse
	if _, err := New("s3://bucket", c); !errors.Is(err, errNoCredentials) || requests > 0 {
		t.Errorf("a client without a key: %v, %d requests", err, requests)
	}
	c.AccessKey, c.SecretKey = "id", "secret"
	s, err := New("s3://bucket", c)
	if err != nil {
		t.Fatal(err)
	}
	ctx := t.Context()
	_, put := s.Put(ctx, "key", nil, time.Time{})
	_, get := s.Get(ctx, "key", "", 0, 0)
	_, list := s.List(ctx, "")
	for _, err := range []error{put, get, list, s.Delete(ctx, "key", "1"), s.Lock(ctx, "key", "1", time.Now())} {
		if err == nil || !strings.Contains(err.Error(), "InvalidAccessKeyId") {
			t.Errorf("a refused request: %v", err)
		}
	}
}

// TestOnlyStaticCredentials keeps the library's credential providers out of this package.
func TestOnlyStaticCredentials(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", ".").Output()
	if err != nil || strings.Contains(string(out), "minio-go/v7/pkg/credentials") {
		t.Errorf("the package links credential providers (%v)", err)
	}
}

func TestCredentialsFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "credentials")
	text := "\ufeff[default]\r\naws_access_key_id = id\r\naws_secret_access_key = a#b;c \r\n[program]\r\ncredential_process = false now\r\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if c, err := FromEnvironment(environment("AWS_SHARED_CREDENTIALS_FILE", file)); err != nil || c.AccessKey != "id" || c.SecretKey != "a#b;c" {
		t.Errorf("%+v, %v", c, err)
	}
	for _, env := range [][]string{{"AWS_PROFILE", "program"}, {"AWS_PROFILE", "missing"}, {"AWS_ACCESS_KEY_ID", "half"}} {
		if _, err := FromEnvironment(environment(append(env, "AWS_SHARED_CREDENTIALS_FILE", file)...)); err == nil {
			t.Errorf("%v is accepted", env)
		}
	}
}

func TestErrorKinds(t *testing.T) {
	for code, want := range map[string]error{"NoSuchBucket": fs.ErrNotExist, "QuotaExceeded": syscall.ENOSPC} {
		s := mocked(t, func(*http.Request) (int, io.Reader) { return refusal(http.StatusForbidden, code) })
		if _, err := s.Put(t.Context(), "key", []byte("x"), time.Time{}); !errors.Is(err, want) {
			t.Errorf("%s: %v", code, err)
		}
	}
}

// TestLockIsInComplianceMode: no other lock passes for it, and none is shortened.
func TestLockIsInComplianceMode(t *testing.T) {
	until := time.Now().Add(time.Hour).Truncate(time.Second)
	for _, c := range []struct {
		mode    string
		longer  bool
		ignores bool // the server accepts every request, and changes nothing
		want    string
	}{
		{"COMPLIANCE", true, false, "<nil>"},
		{"GOVERNANCE", false, false, "<nil>"},
		{"GOVERNANCE", true, false, "governance mode, which its owner can lift"},
		{"GOVERNANCE", true, true, "does not report it"},
	} {
		mode, end := c.mode, until.Add(-time.Minute)
		if c.longer {
			end = until.Add(time.Minute)
		}
		s := mocked(t, func(r *http.Request) (int, io.Reader) {
			switch {
			case r.Method == http.MethodGet, c.ignores:
			case r.Header.Get("X-Amz-Bypass-Governance-Retention") == "":
				return refusal(http.StatusForbidden, "AccessDenied")
			default:
				mode, end = "COMPLIANCE", until
			}
			return http.StatusOK, strings.NewReader("<Retention><Mode>" + mode + "</Mode><RetainUntilDate>" +
				end.UTC().Format(time.RFC3339) + "</RetainUntilDate></Retention>")
		})
		err := s.Lock(t.Context(), "key", "1", until)
		if !strings.Contains(fmt.Sprint(err), c.want) || err == nil && mode != "COMPLIANCE" || c.longer && !end.After(until) {
			t.Errorf("%+v: %v, and the lock is %s until %s", c, err, mode, end)
		}
	}
}

func TestServerWithoutVersions(t *testing.T) {
	s := mocked(t, func(r *http.Request) (int, io.Reader) {
		if r.URL.Query().Has("versions") {
			return refusal(http.StatusNotImplemented, "NotImplemented")
		}
		return http.StatusOK, strings.NewReader("<ListBucketResult><Contents><Key>path/a</Key></Contents></ListBucketResult>")
	})
	if list, err := s.List(t.Context(), ""); err != nil || len(list) != 1 || list[0].Key != "a" {
		t.Errorf("%+v, %v", list, err)
	}
}

// TestInterruptedListingFails: a listing that lacks points would have their packs deleted.
func TestInterruptedListingFails(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	s := mocked(t, func(*http.Request) (int, io.Reader) {
		cancel()
		return http.StatusOK, strings.NewReader("<ListVersionsResult><IsTruncated>true</IsTruncated><NextKeyMarker>a</NextKeyMarker></ListVersionsResult>")
	})
	if _, err := s.List(ctx, ""); !errors.Is(err, context.Canceled) {
		t.Errorf("an interrupted listing: %v", err)
	}
}

func TestBrokenDownloadIsRepeated(t *testing.T) {
	tries := 0
	s := mocked(t, func(*http.Request) (int, io.Reader) {
		if tries++; tries == 1 {
			return http.StatusOK, io.MultiReader(strings.NewReader("ha"), iotest.ErrReader(syscall.ECONNRESET))
		}
		return http.StatusOK, strings.NewReader("whole")
	})
	if body, err := s.Get(t.Context(), "key", "", 0, 0); err != nil || string(body) != "whole" {
		t.Errorf("%q, %v", body, err)
	}
}

func FuzzConfiguration(f *testing.F) {
	for _, seed := range []string{"s3://bucket//a/b/", "s3://bucket/../x", "s3://", "https://host:1/x", "[default]\naws_access_key_id=a\naws_secret_access_key=b",
		"[default]\nservices=a\n[services a]\ns3=\n endpoint_url=http://host"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if _, prefix, err := parseLocation(text); err == nil && (strings.Contains("/"+prefix, "//") || strings.Contains("/"+prefix, "/../")) {
			t.Errorf("prefix %q", prefix)
		}
		c := Config{Endpoint: text}
		if host, _, err := c.endpoint(); err == nil && host == "" {
			t.Error("an endpoint without a host")
		}
		file := filepath.Join(t.TempDir(), "profile")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		c, err := FromEnvironment(environment("AWS_CONFIG_FILE", file, "AWS_SHARED_CREDENTIALS_FILE", file))
		if err == nil && (c.AccessKey == "" || c.SecretKey == "") {
			t.Error("incomplete credentials")
		}
	})
}
