package manage

import (
	"context"
	"net/http"
	"net/url"
	"strconv"

	"github.com/sheepdog-go/sheepdog/cluster/health"
)

// TopRequest selects the busiest VDIs.
type TopRequest struct {
	VDI   string `query:"vdi" json:"-" description:"only this VDI"`
	Sort  string `query:"sort" json:"-" description:"requests (default), bytes or latency"`
	Limit int    `query:"limit" json:"-" description:"at most so many; default: all that have requests"`
}

// BusyVDI is a VDI's traffic of the last seconds, and where its time goes.
type BusyVDI struct {
	Name string `json:"name"`
	health.Load
	Delay health.Delay `json:"delay"`
}

// Top lists the VDIs that have requests: those that are paused, and then the busiest. It takes
// about a second.
func (c *Client) Top(ctx context.Context, r TopRequest) ([]BusyVDI, error) {
	query := url.Values{"limit": {strconv.Itoa(r.Limit)}}
	for key, value := range map[string]string{"vdi": r.VDI, "sort": r.Sort} {
		if value != "" {
			query.Set(key, value)
		}
	}
	return fetch[[]BusyVDI](ctx, c, http.MethodGet, "/v1/top?"+query.Encode(), nil)
}
