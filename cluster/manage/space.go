package manage

import (
	"context"
	"net/http"
	"net/url"
	"strconv"

	"github.com/sheepdog-go/sheepdog/cluster/health"
)

// Space says how much more can be written to VDIs. Sizes are in bytes as guests see them, not
// multiplied by the number of copies, unless a field says otherwise.
type Space struct {
	Available   uint64      `json:"available" description:"of the first of pools: the default one, or the selected one"`
	Provisioned uint64      `json:"provisioned" description:"the sizes of all VDIs, without snapshots and the trash"`
	Pools       []PoolSpace `json:"pools" description:"pools that share drives share this space: do not add them up"`
	Rebuild     *Rebuild    `json:"rebuild,omitempty" description:"of the node that holds the most data"`
	Silent      []string    `json:"silent,omitempty" description:"nodes with data that did not answer; their drives are left out"`
	Warnings    []string    `json:"warnings,omitempty"`
	Tenant      *Tenant     `json:"tenant,omitempty" description:"only for a tenant's user; available is then bounded by its quota, and used is what counts against that"`
}

// PoolSpace is the space of one pool.
type PoolSpace struct {
	Pool    uint16 `json:"pool"`
	Copies  int    `json:"copies"`
	Class   string `json:"class,omitempty"`
	Default bool   `json:"default,omitempty"`
	Encoding

	Available   uint64     `json:"available" description:"what can be written before the first drive is full"`
	FromTrash   uint64     `json:"fromTrash,omitempty" description:"about how much more becomes available when the trash is purged, which the cluster does before writes fail"`
	Used        uint64     `json:"used" description:"with snapshots and the trash"`
	Stored      uint64     `json:"stored" description:"what used takes on all drives: with copies and parity, after compression"`
	Provisioned uint64     `json:"provisioned"`
	Limit       SpaceLimit `json:"limit"`
	Forecast    *Forecast  `json:"forecast,omitempty" description:"absent: no growth, or less than a day of history"`
}

// Total is the pool's usable size.
func (p PoolSpace) Total() uint64 { return p.Used + p.Available }

// For returns the space of VDIs with so many copies and this drive class; 0 and "" mean those of
// the default pool. If there is no such pool yet, it is estimated from the most similar one. ok is
// false if no pool uses that class; Client.SpaceFor has an answer then, too.
func (s *Space) For(copies int, class string) (space PoolSpace, ok bool) {
	var encoding Encoding
	for _, p := range s.Pools {
		if p.Default && copies == 0 {
			copies, encoding = p.Copies, p.Encoding
		}
		if p.Default && class == "" {
			class = p.Class
		}
	}
	for _, p := range s.Pools {
		if p.Class == class && p.Copies == copies && p.Encoding == encoding {
			return p, true
		}
		if p.Class == class && (!ok || p.Default) && copies > 0 {
			available := uint64(float64(p.Available) * health.Overhead(p.layout(p.Copies)) / health.Overhead(encoding.layout(copies)))
			space, ok = PoolSpace{Copies: copies, Class: class, Encoding: encoding, Available: available, Limit: p.Limit}, true
		}
	}
	return space, ok
}

// SpaceRequest selects one pool, which need not exist yet. If all fields are zero, it selects all.
type SpaceRequest struct {
	Copies int    `query:"copies"` // 0: as new VDIs
	Class  string `query:"class"`  // "": as new VDIs; state.AnyClass: none

	// Code and Compress are as in CreateRequest.
	Code     string `query:"code"`
	Compress *bool  `query:"compress"`
}

// Space returns how much more can be written to each pool.
func (c *Client) Space(ctx context.Context) (Space, error) { return c.SpaceFor(ctx, SpaceRequest{}) }

// SpaceFor is Space for the pool that a new VDI with these settings would be in.
func (c *Client) SpaceFor(ctx context.Context, r SpaceRequest) (Space, error) {
	query := url.Values{}
	if r.Copies != 0 {
		query.Set("copies", strconv.Itoa(r.Copies))
	}
	if r.Class != "" {
		query.Set("class", r.Class)
	}
	if r.Code != "" {
		query.Set("code", r.Code)
	}
	if r.Compress != nil {
		query.Set("compress", strconv.FormatBool(*r.Compress))
	}
	target := url.URL{Path: "/v1/space", RawQuery: query.Encode()}
	return fetch[Space](ctx, c, http.MethodGet, target.String(), nil)
}
