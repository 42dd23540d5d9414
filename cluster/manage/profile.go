package manage

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

// ProfileKinds are the profiles that a node offers.
var ProfileKinds = []string{"cpu", "heap", "allocs", "goroutine"}

// ProfileTimeMax bounds the duration of a CPU profile.
const ProfileTimeMax = 5 * time.Minute

// Profile fetches one of the node's ProfileKinds. Only a CPU profile takes a number of seconds; 0
// is the default.
func (c *Client) Profile(ctx context.Context, kind string, seconds int) ([]byte, error) {
	path := "/v1/profile/" + url.PathEscape(kind)
	if seconds != 0 {
		path += "?seconds=" + strconv.Itoa(seconds)
	}
	r, err := c.do(ctx, http.MethodGet, path, nil)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	profile, err := io.ReadAll(io.LimitReader(r, answerBytesMax))
	if err != nil {
		return nil, &ConnError{c.addr, err}
	}
	return profile, nil
}
