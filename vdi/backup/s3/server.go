package s3

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7/pkg/s3utils"
	"github.com/minio/minio-go/v7/pkg/signer"
)

const (
	amazonHost = "s3.amazonaws.com"
	// defaultRegion is accepted by most servers that have no regions.
	defaultRegion = "us-east-1"
)

// regionName keeps a region from leading to another host, because it is part of Amazon's.
var regionName = regexp.MustCompile(`^[\w-]+$`)

// server is how a bucket is reached.
type server struct {
	bucket    string
	endpoint  url.URL
	virtual   bool // the bucket is part of the host name
	transport http.RoundTripper

	origin      *origin
	credentials atomic.Pointer[credentials]
	accepted    atomic.Bool // a request has succeeded

	mu     sync.Mutex
	region string // "": the server has not been asked yet
}

func newServer(bucket string, c Config) (s *server, err error) {
	host, secure, err := c.endpoint()
	if err != nil {
		return nil, err
	}
	if c.AccessKey == "" || c.SecretKey == "" {
		return nil, errNoCredentials
	}
	s = &server{origin: c.origin, bucket: bucket, transport: c.Transport}
	s.credentials.Store(new(c.credentials()))
	if s.endpoint = (url.URL{Scheme: "http", Host: strings.TrimSuffix(host, ":80")}); secure {
		s.endpoint = url.URL{Scheme: "https", Host: strings.TrimSuffix(host, ":443")}
	}
	s.region = cmp.Or(c.Region, s3utils.GetRegionFromURL(s.endpoint))
	if s.endpoint.Host == amazonHost && s.region != "" && !regionName.MatchString(s.region) {
		return nil, fmt.Errorf("invalid S3 region %q: use a name such as eu-central-1", s.region)
	}
	switch c.AddressingStyle {
	case "", "auto":
		s.virtual = s3utils.IsVirtualHostSupported(s.endpoint, bucket)
	case "virtual":
		if s.virtual = true; net.ParseIP(s.endpoint.Hostname()) != nil {
			return nil, errors.New("the addressing_style virtual needs an S3 endpoint with a host name: use path")
		}
	case "path":
	default:
		return nil, fmt.Errorf("invalid addressing_style %q: use auto, path or virtual", c.AddressingStyle)
	}
	if s.transport == nil {
		s.transport, err = newTransport(c.CABundle)
	}
	return s, err
}

// newTransport sets no timeouts for requests, because each attempt has a deadline for progress.
func newTransport(caBundle string) (http.RoundTripper, error) {
	t := &http.Transport{
		Proxy:                 http.ProxyFromEnvironment,
		DialContext:           (&net.Dialer{Timeout: silenceFirst}).DialContext,
		TLSClientConfig:       &tls.Config{},
		TLSHandshakeTimeout:   silenceFirst,
		MaxIdleConnsPerHost:   16,
		IdleConnTimeout:       time.Minute,
		ExpectContinueTimeout: 2 * time.Second,
		DisableCompression:    true,
	}
	if caBundle == "" {
		return t, nil
	}
	text, err := os.ReadFile(caBundle)
	if err != nil {
		return nil, fmt.Errorf("read the CA bundle for S3: %w", err)
	}
	if t.TLSClientConfig.RootCAs, err = x509.SystemCertPool(); err != nil {
		t.TLSClientConfig.RootCAs = x509.NewCertPool()
	}
	if !t.TLSClientConfig.RootCAs.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("the CA bundle %s has no certificate in PEM format", caBundle)
	}
	return t, nil
}

func (s *server) String() string { return s.endpoint.String() }

// findRegion asks the server for the bucket's region, unless it is known.
func (s *server) findRegion(ctx context.Context, a *attempt) (string, error) {
	s.mu.Lock()
	region := s.region
	s.mu.Unlock()
	if region != "" {
		return region, nil
	}
	got, err := a.exchange(ctx, &request{method: http.MethodGet, query: url.Values{"location": {""}}}, "")
	switch e, _ := errors.AsType[*serverError](err); {
	case err == nil:
		xml.Unmarshal(got.body, &region)
	case e != nil && e.foreign && e.status < http.StatusRequestTimeout && e.status != http.StatusNotFound: // a proxy may bar this request
		region = defaultRegion
	case code(err) == "", code(err) == noSuchBucket: // SeaweedFS would create it for an upload
		return "", err
	default: // the request itself may still succeed, or else gets a more telling refusal
		region = s.correctRegion(defaultRegion, err)
	}
	if region = strings.TrimSpace(region); region == "EU" {
		region = "eu-west-1"
	} else if !regionName.MatchString(region) {
		region = defaultRegion
	}
	return s.setRegion(region), nil
}

// correctRegion takes the result of a request, and returns the region that it should have used. A
// profile's region is often not that of the bucket.
func (s *server) correctRegion(used string, err error) string {
	switch e, _ := errors.AsType[*serverError](err); {
	case e == nil || e.status != http.StatusBadRequest && e.status != http.StatusForbidden && e.status/100 != 3:
	case regionName.MatchString(e.Region):
		return s.setRegion(e.Region)
	case strings.HasPrefix(e.Code, "InvalidRegion"):
		return s.setRegion(defaultRegion)
	}
	return used
}

func (s *server) setRegion(region string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.region = region
	return region
}

// url is the address of a request. region is "" while it is unknown.
func (s *server) url(r *request, region string) string {
	host, path := s.endpoint.Host, "/"+s3utils.EncodePath(r.key)
	if host == amazonHost && region != "" {
		if host = "s3.dualstack." + region + ".amazonaws.com"; strings.HasPrefix(region, "cn-") {
			host += ".cn"
		}
	}
	if s.virtual {
		host = s.bucket + "." + host
	} else {
		path = "/" + s.bucket + path
	}
	if len(r.query) > 0 {
		path += "?" + s3utils.QueryEncode(r.query)
	}
	return s.endpoint.Scheme + "://" + host + path
}

// sign returns the HTTP form of a request. body reads r.body.
func (s *server) sign(ctx context.Context, r *request, region string, body io.Reader) (*http.Request, error) {
	req, err := http.NewRequestWithContext(ctx, r.method, s.url(r, region), nil)
	if err != nil {
		return nil, err
	}
	maps.Copy(req.Header, r.header)
	req.Header.Set("User-Agent", "sheepdog")
	payload := "UNSIGNED-PAYLOAD" // an object is covered by its signed MD5
	if r.method != http.MethodPut || len(r.query) > 0 {
		payload = fmt.Sprintf("%x", sha256.Sum256(r.body))
	}
	req.Header.Set("X-Amz-Content-Sha256", payload)
	c := s.credentials.Load()
	req = signer.SignV4(*req, c.accessKey, c.secretKey, c.sessionToken, cmp.Or(region, defaultRegion))
	if len(r.body) > 0 {
		if req.Body, req.ContentLength = io.NopCloser(body), int64(len(r.body)); r.askFirst {
			req.Header.Set("Expect", "100-continue")
		}
	}
	return req, nil
}
