package s3

import (
	"cmp"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7/pkg/s3utils"
)

// Scheme begins the URL of a location in a bucket.
const Scheme = "s3://"

// Config says how to reach an S3 server.
type Config struct {
	Endpoint string // http(s)://HOST[:PORT]; the default is Amazon S3
	Region   string // the default is to ask the server
	// AddressingStyle is "path" for HOST/BUCKET, or "virtual" for BUCKET.HOST. With "" or "auto",
	// only the large providers that prefer it get the second.
	AddressingStyle string
	CABundle        string // a file of certificates to trust beside the system's

	AccessKey, SecretKey string
	SessionToken         string // only for temporary credentials

	Transport http.RoundTripper // nil: the network

	origin *origin // nil: the credentials cannot be renewed
}

// endpoint returns the server's host and port, and whether it speaks TLS.
func (c *Config) endpoint() (host string, secure bool, err error) {
	u, err := url.Parse(cmp.Or(c.Endpoint, "https://"+amazonHost))
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil || strings.Trim(u.Path, "/")+u.RawQuery != "" {
		return "", false, errors.New("invalid S3 endpoint: it must have the form https://HOST[:PORT] or http://HOST[:PORT]")
	}
	return u.Host, u.Scheme == "https", nil
}

// parseLocation splits s3://BUCKET/PATH. The prefix is empty or ends with a slash.
func parseLocation(location string) (name, prefix string, err error) {
	rest, ok := strings.CutPrefix(location, Scheme)
	name, path, _ := strings.Cut(rest, "/")
	if !ok || s3utils.CheckValidBucketName(name) != nil {
		return "", "", errors.New("invalid bucket name: the location must have the form s3://BUCKET/PATH")
	}
	parts := strings.FieldsFunc(path, func(r rune) bool { return r == '/' })
	for _, part := range parts {
		prefix += part + "/"
	}
	if slices.Contains(parts, ".") || slices.Contains(parts, "..") || s3utils.CheckValidObjectNamePrefix(prefix) != nil {
		return "", "", errors.New("invalid path in the bucket")
	}
	return name, prefix, nil
}
