// Package s3test has an S3 server in memory that imitates real ones, and a faulty line to it. Both
// are transports, so no request leaves the process, and both work with testing/synctest.
package s3test

import (
	"cmp"
	"crypto/md5"
	"encoding/base64"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket/buckettest"
)

// Refusal is an error response.
type Refusal struct {
	Status        int
	Code, Message string
}

// Dialect is how a server differs from the others.
type Dialect struct {
	Region   string  // the only one that it accepts; "": any
	Extra    string  // elements that it adds to listings
	Versions string  // it lists them (""), refuses that ("501"), or ignores the parameter ("ignored")
	FakeIDs  bool    // it returns version IDs, but refuses requests that name one
	NoRanges bool    // it ignores Range
	Lax      bool    // it answers a range with status 200, and ignores the parameter retention
	Full     Refusal // of an upload that does not fit
}

// Dialects imitate what is published about each server, and some tolerated deviations.
var Dialects = map[string]Dialect{
	"Amazon S3":    {Region: "eu-west-2"},
	"Ceph RGW":     {Extra: "<Tenant>acme</Tenant>", Full: Refusal{403, "QuotaExceeded", ""}},
	"MinIO":        {Full: Refusal{400, "XMinioAdminBucketQuotaExceeded", "Bucket quota exceeded"}},
	"Garage":       {Region: "garage", Versions: "501", FakeIDs: true, Full: Refusal{403, "AccessDenied", "Forbidden: Bucket size quota is reached"}},
	"R2":           {Versions: "501", FakeIDs: true},
	"Backblaze B2": {Full: Refusal{403, "AccessDenied", "Cannot upload files, storage cap exceeded."}},
	"Wasabi":       {Full: Refusal{400, "StorageQuotaExceeded", ""}},
	"rclone":       {Lax: true},
	"minimal":      {Versions: "ignored", NoRanges: true, Full: Refusal{507, "", ""}},
}

// pageKeys is small, so that listings have several pages.
const pageKeys = 2

// Server has one bucket, which it expects in the path. It does not verify signatures, and has no
// requests for retention.
type Server struct {
	Dialect
	Store *buckettest.Store
}

// NewServer returns an empty server. Its bucket has versions if the dialect allows that.
func NewServer(d Dialect) *Server {
	return &Server{d, &buckettest.Store{Versioned: d.Versions == ""}}
}

// RoundTrip implements http.RoundTripper.
func (s *Server) RoundTrip(r *http.Request) (*http.Response, error) {
	var body []byte
	if r.Body != nil {
		var err error
		if body, err = io.ReadAll(r.Body); err != nil {
			return nil, err
		}
	}
	w := httptest.NewRecorder()
	switch err := s.serve(w, r, body); {
	case errors.Is(err, fs.ErrNotExist):
		s.refuse(w, Refusal{Status: http.StatusNotFound, Code: "NoSuchKey"})
	case errors.Is(err, syscall.ENOSPC):
		s.refuse(w, s.Full)
	case errors.Is(err, errors.ErrUnsupported):
		s.refuse(w, Refusal{Status: http.StatusNotImplemented, Code: "NotImplemented"})
	case err != nil:
		return nil, err
	}
	if s.Lax && w.Code == http.StatusPartialContent {
		w.Code = http.StatusOK
	}
	return w.Result(), nil
}

func (s *Server) refuse(w http.ResponseWriter, r Refusal) {
	w.WriteHeader(r.Status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%s</Message><Region>%s</Region></Error>", r.Code, r.Message, s.Region)
}

func (s *Server) serve(w http.ResponseWriter, r *http.Request, body []byte) error {
	_, key, _ := strings.Cut(r.URL.Path[1:], "/")
	ctx, query := r.Context(), r.URL.Query()
	version := query.Get("versionId")
	switch {
	case s.Region != "" && !strings.Contains(r.Header.Get("Authorization"), "/"+s.Region+"/s3/"):
		s.refuse(w, Refusal{Status: http.StatusBadRequest, Code: "AuthorizationHeaderMalformed"})
	case query.Has("location"):
		fmt.Fprintf(w, "<LocationConstraint>%s</LocationConstraint>", s.Region)
	case query.Has("retention") && !s.Lax, query.Has("versions") && s.Versions == "501", version != "" && s.FakeIDs:
		return errors.ErrUnsupported
	case key == "":
		return s.list(w, r)
	case r.Method == http.MethodPut:
		if sum := md5.Sum(body); r.Header.Get("Content-MD5") != base64.StdEncoding.EncodeToString(sum[:]) {
			s.refuse(w, Refusal{Status: http.StatusBadRequest, Code: "BadDigest"})
			return nil
		}
		version, err := s.Store.Put(ctx, key, body, time.Time{})
		if s.FakeIDs {
			version = "7e3f"
		}
		w.Header().Set("X-Amz-Version-Id", version)
		w.Header().Set("ETag", fmt.Sprintf(`"%x"`, md5.Sum(body)))
		return err
	case r.Method == http.MethodDelete:
		if err := s.Store.Delete(ctx, key, version); err != nil {
			return err
		}
		w.WriteHeader(http.StatusNoContent)
	default:
		return s.get(w, r, key, version)
	}
	return nil
}

func (s *Server) get(w http.ResponseWriter, r *http.Request, key, version string) error {
	body, err := s.Store.Get(r.Context(), key, version, 0, 0)
	if err != nil {
		return err
	}
	if versions, _ := s.Store.List(r.Context(), key); r.Method == http.MethodHead {
		versions = slices.DeleteFunc(versions, func(o bucket.Object) bool { return o.Key != key })
		w.Header().Set("X-Amz-Version-Id", versions[len(versions)-1].Version)
	}
	w.Header().Set("ETag", fmt.Sprintf(`"%x"`, md5.Sum(body)))
	if r = r.Clone(r.Context()); s.NoRanges {
		r.Header.Del("Range")
	}
	http.ServeContent(w, r, "", time.Time{}, strings.NewReader(string(body)))
	return nil
}

// list is like that of versitygw: each page has its delete markers before its versions.
func (s *Server) list(w io.Writer, r *http.Request) error {
	query := r.URL.Query()
	objects, err := s.Store.List(r.Context(), query.Get("prefix"))
	latest := map[string]string{}
	for _, o := range objects {
		latest[o.Key] = o.Version
	}
	slices.Reverse(objects)
	slices.SortStableFunc(objects, func(a, b bucket.Object) int { return strings.Compare(a.Key, b.Key) })
	after := cmp.Or(query.Get("key-marker"), query.Get("continuation-token"))
	afterVersion, _ := strconv.Atoi(query.Get("version-id-marker"))
	objects = slices.DeleteFunc(objects, func(o bucket.Object) bool {
		version, _ := strconv.Atoi(o.Version)
		return o.Key < after || o.Key == after && version >= afterVersion
	})
	root, item, next := "ListBucketResult", "Contents", "<NextContinuationToken>%s</NextContinuationToken>%s"
	if query.Has("versions") && s.Versions == "" {
		root, item, next = "ListVersionsResult", "Version", "<NextKeyMarker>%s</NextKeyMarker><NextVersionIdMarker>%s</NextVersionIdMarker>"
	}
	fmt.Fprintf(w, `<%s xmlns="http://s3.amazonaws.com/doc/2006-03-01/">%s<IsTruncated>%t</IsTruncated>`, root, s.Extra, len(objects) > pageKeys)
	if len(objects) > pageKeys {
		objects = objects[:pageKeys]
		fmt.Fprintf(w, next, escape(objects[pageKeys-1].Key), objects[pageKeys-1].Version)
	}
	for _, name := range []string{"DeleteMarker", item} {
		for _, o := range objects {
			if o.DeleteMarker == (name == "DeleteMarker") {
				fmt.Fprintf(w, "<%s><Key>%s</Key><VersionId>%s</VersionId><IsLatest>%t</IsLatest><Size>%d</Size><LastModified>%s</LastModified></%[1]s>",
					name, escape(o.Key), o.Version, latest[o.Key] == o.Version, o.Size, o.Modified.UTC().Format(time.RFC3339Nano))
			}
		}
	}
	fmt.Fprintf(w, "</%s>", root)
	return err
}

func escape(text string) string {
	var b strings.Builder
	xml.EscapeText(&b, []byte(text))
	return b.String()
}
