package s3

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7/pkg/s3utils"
	"gopkg.in/ini.v1"

	"github.com/sheepdog-go/sheepdog/cluster/textfile"
)

// Scheme begins the URL of a location in a bucket.
const Scheme = "s3://"

const amazon = "https://s3.amazonaws.com"

// Config says how to reach an S3 server.
type Config struct {
	Endpoint string // http(s)://HOST[:PORT]; the default is Amazon S3
	Region   string // the default is to ask the server

	AccessKey, SecretKey string
	SessionToken         string // only for temporary credentials

	Transport http.RoundTripper // nil: the network
}

// ErrNoCredentials means that neither the environment nor a file has an access key.
var ErrNoCredentials = errors.New("no S3 credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_SHARED_CREDENTIALS_FILE")

// FromEnvironment reads the usual AWS_* variables. Without an access key there, it reads the
// profile's static keys from the credentials file. It runs no program and contacts no service.
func FromEnvironment(getenv func(string) string) (Config, error) {
	c := Config{
		Endpoint:  cmp.Or(getenv("AWS_ENDPOINT_URL_S3"), getenv("AWS_ENDPOINT_URL")),
		Region:    cmp.Or(getenv("AWS_REGION"), getenv("AWS_DEFAULT_REGION")),
		AccessKey: getenv("AWS_ACCESS_KEY_ID"), SecretKey: getenv("AWS_SECRET_ACCESS_KEY"), SessionToken: getenv("AWS_SESSION_TOKEN"),
	}
	switch {
	case c.AccessKey != "" && c.SecretKey != "":
		return c, nil
	case c.AccessKey != "" || c.SecretKey != "":
		return c, errors.New("only one of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY is set")
	}
	named := getenv("AWS_SHARED_CREDENTIALS_FILE")
	if named == "" && getenv("HOME") == "" {
		return c, ErrNoCredentials
	}
	file := cmp.Or(named, filepath.Join(getenv("HOME"), ".aws", "credentials"))
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) && named == "" {
		return c, ErrNoCredentials
	}
	if err != nil {
		return c, fmt.Errorf("read the S3 credentials: %w", err)
	}
	if err := c.parseCredentials(text, cmp.Or(getenv("AWS_PROFILE"), "default")); err != nil {
		return c, fmt.Errorf("%s: %w", file, err)
	}
	return c, nil
}

func (c *Config) parseCredentials(text []byte, profile string) error {
	f, err := ini.LoadSources(ini.LoadOptions{InsensitiveKeys: true, SpaceBeforeInlineComment: true}, []byte(textfile.Decode(text)))
	if err != nil {
		return errors.New("not a valid credentials file") // the parser's error may quote a secret
	}
	keys := f.Section(profile).KeysHash()
	c.AccessKey, c.SecretKey, c.SessionToken = keys["aws_access_key_id"], keys["aws_secret_access_key"], keys["aws_session_token"]
	if c.AccessKey == "" || c.SecretKey == "" {
		return fmt.Errorf("the section [%s] needs aws_access_key_id and aws_secret_access_key", profile)
	}
	return nil
}

// endpoint returns the server's host and port, and whether it speaks TLS.
func (c *Config) endpoint() (host string, secure bool, err error) {
	u, err := url.Parse(cmp.Or(c.Endpoint, amazon))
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
