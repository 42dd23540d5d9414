package s3

import (
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
)

// The root elements of listings with and without versions.
const (
	versionsRoot = "ListVersionsResult"
	objectsRoot  = "ListBucketResult"
)

// page is a part of a listing. Servers add elements of their own, which are ignored.
type page struct {
	XMLName               xml.Name
	IsTruncated           bool
	NextKeyMarker         string
	NextVersionIDMarker   string `xml:"NextVersionIdMarker"`
	NextContinuationToken string
	Elements              []element `xml:",any"`
}

// element is an object, a version or a delete marker.
type element struct {
	XMLName      xml.Name
	Key          string
	VersionID    string `xml:"VersionId"`
	IsLatest     bool
	Size         int64
	LastModified time.Time
}

// history puts a listing into the order of bucket.Store.List. A server lists a key's newest version
// first, but may list the delete markers apart, as versitygw does. So only IsLatest tells whether a
// key is deleted. Times cannot, since they may be whole seconds.
func (s *Store) history(listed []element) []bucket.Object {
	var earlier, latest []bucket.Object
	for _, e := range slices.Backward(listed) {
		o := bucket.Object{Key: strings.TrimPrefix(e.Key, s.prefix), Version: e.VersionID,
			Size: e.Size, Modified: e.LastModified, DeleteMarker: e.XMLName.Local == "DeleteMarker"}
		if e.IsLatest {
			latest = append(latest, o)
		} else {
			earlier = append(earlier, o)
		}
	}
	return append(earlier, latest...)
}

// parsePage takes nothing else for an empty listing: an omitted point's packs would be deleted.
func parsePage(text []byte) (*page, error) {
	p := new(page)
	if err := xml.Unmarshal(text, p); err != nil {
		return nil, fmt.Errorf("the answer is no S3 listing: %w", err)
	}
	if root := p.XMLName.Local; root != versionsRoot && root != objectsRoot {
		return nil, fmt.Errorf("the answer is no S3 listing, but <%s>", root)
	}
	return p, nil
}

func (s *Store) List(ctx context.Context, prefix string) ([]bucket.Object, error) {
	versions := !s.unversioned.Load()
	list, err := s.list(ctx, prefix, versions, s.retry)
	if versions && code(err) == notImplemented {
		if list, err = s.list(ctx, prefix, false, s.retry); err == nil {
			s.unversioned.Store(true)
		}
	}
	if err != nil {
		return nil, s.wrap("list", prefix, err)
	}
	s.listed.Store(true)
	return list, nil
}

func (s *Store) list(ctx context.Context, prefix string, versions bool, retry func(context.Context, func(*attempt) error) error) ([]bucket.Object, error) {
	var list []element
	r := &request{method: http.MethodGet, query: url.Values{"prefix": {s.prefix + prefix}}}
	if versions {
		r.query.Set("versions", "")
	} else {
		r.query.Set("list-type", "2")
	}
	for seen := map[string]bool{}; !seen[r.query.Encode()]; {
		seen[r.query.Encode()] = true
		var p *page
		err := retry(ctx, func(a *attempt) error {
			got, err := a.send(ctx, r)
			if err != nil {
				return err
			}
			if p, err = parsePage(got.body); err != nil {
				return &lineError{err}
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
		if versions && p.XMLName.Local == objectsRoot { // the server has ignored the parameter
			return nil, &serverError{Code: notImplemented}
		}
		for _, e := range p.Elements {
			if kind := e.XMLName.Local; kind == "Contents" || kind == "Version" || kind == "DeleteMarker" {
				list = append(list, e)
			}
		}
		if !p.IsTruncated {
			return s.history(list), nil
		}
		for name, value := range map[string]string{
			"key-marker": p.NextKeyMarker, "version-id-marker": p.NextVersionIDMarker, "continuation-token": p.NextContinuationToken,
		} {
			if r.query.Del(name); value != "" {
				r.query.Set(name, value)
			}
		}
	}
	return nil, errors.New("the server cuts the listing short, and does not say how to continue it")
}
