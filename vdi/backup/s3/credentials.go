package s3

import (
	"errors"
	"net/http"
)

// credentials sign a request.
type credentials struct{ accessKey, secretKey, sessionToken string }

func (c *Config) credentials() credentials {
	return credentials{c.AccessKey, c.SecretKey, c.SessionToken}
}

// origin is where FromEnvironment has found credentials in a file.
type origin struct {
	getenv   func(string) string
	endpoint string // that they were meant for
}

// renew takes the result of a request. If the server has refused it, renew reads the credentials
// file again, and reports whether that has other credentials now. Servers differ too much in their
// error codes to do so only for some.
func (s *server) renew(used credentials, err error) bool {
	if err == nil {
		s.accepted.Store(true)
	}
	e, _ := errors.AsType[*serverError](err)
	if s.origin == nil || e == nil || e.status < http.StatusBadRequest || e.status > http.StatusForbidden {
		return false
	}
	e.renewable = s.accepted.Load() && (e.Code == "ExpiredToken" || e.Code == "TokenRefreshRequired")
	c, err := FromEnvironment(s.origin.getenv)
	if err != nil || c.Endpoint != s.origin.endpoint { // the file may be half written
		return false
	}
	s.credentials.Store(new(c.credentials()))
	return c.credentials() != used
}
