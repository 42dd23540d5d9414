package manage

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/events"
)

// EventLog is the history of a cluster.
type EventLog struct {
	Entries []events.Entry `json:"entries" description:"oldest first"`
	Missing []string       `json:"missing,omitempty" description:"the nodes whose logs could not be read, and why"`
}

// Events returns the events that f selects. Its limit must be positive.
func (c *Client) Events(ctx context.Context, f events.Filter) (EventLog, error) {
	return c.events(ctx, f, false)
}

// OwnEvents is Events for the log of the client's node alone.
func (c *Client) OwnEvents(ctx context.Context, f events.Filter) (EventLog, error) {
	return c.events(ctx, f, true)
}

func (c *Client) events(ctx context.Context, f events.Filter, self bool) (EventLog, error) {
	q := url.Values{"since": {f.Since.Format(time.RFC3339Nano)}, "limit": {strconv.Itoa(f.Limit)},
		"all": {strconv.FormatBool(f.Routine)}, "local": {strconv.FormatBool(f.Local)}, "self": {strconv.FormatBool(self)}}
	if f.Subject != "" { // an empty parameter is refused
		q.Set("vdi", f.Subject)
	}
	return fetch[EventLog](ctx, c, http.MethodGet, "/v1/events/log?"+q.Encode(), nil)
}
