package manage

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// A standby pulls a mirror set with the requests in this file. They are all that it may do at the
// other site. Package vdi/mirror has both ends.

// OfferRequest asks for the next round of a mirror set.
type OfferRequest struct {
	Set     string          `path:"set" json:"-"`
	Peer    string          `json:"peer" required:"true" description:"the identity of the standby's cluster"`
	Standby state.MirrorSet `json:"standby" description:"the standby's record of the set"`
	Copies  []HeldCopy      `json:"copies,omitempty"`
	Abandon string          `json:"abandon,omitempty" description:"a round that has an unreadable block"`
}

// HeldCopy is what a standby has of one VDI.
type HeldCopy struct {
	ID      string       `json:"id"`
	Origins []string     `json:"origins,omitempty" description:"of its mirror snapshots, newest first"`
	Holds   string       `json:"holds,omitempty" description:"the origin that the copy equals"`
	Digest  string       `json:"digest,omitempty" description:"of its name, size, key, settings and attributes"`
	Copies  int          `json:"copies,omitempty"`
	Code    state.Coding `json:"code,omitzero"`
}

// Offer is a round that a standby may pull.
type Offer struct {
	Cluster string          `json:"cluster" description:"the cluster's identity, with the part that a rescue adds"`
	Now     time.Time       `json:"now" description:"by this site's clock"`
	Set     state.MirrorSet `json:"set"`
	State   OfferState      `json:"state" description:"round, idle or none"`
	VDIs    []OfferedVDI    `json:"vdis,omitempty"`
	Nodes   []string        `json:"nodes,omitempty" description:"other addresses for the next requests"`
}

// OfferState says what an Offer holds.
type OfferState string

const (
	// OfferNone means that the roles of the two sites allow no round.
	OfferNone OfferState = "none"
	// OfferIdle means that the standby has everything that was written before the request.
	OfferIdle OfferState = "idle"
	// OfferRound means that the VDIs have heads.
	OfferRound OfferState = "round"
)

// OfferedVDI is one VDI of an Offer.
type OfferedVDI struct {
	ID        string          `json:"id"`
	Copies    int             `json:"copies"`
	Code      state.Coding    `json:"code,omitzero"`
	Head      json.RawMessage `json:"head,omitempty" description:"the header of its backup stream"`
	Unchanged bool            `json:"unchanged,omitempty" description:"its stream would hold no block"`
	Unfilled  bool            `json:"unfilled,omitempty" description:"its stream needs the source of a restore or an import"`
}

// ConfirmRequest tells a site what the other site has.
type ConfirmRequest struct {
	Set      string                `path:"set" json:"-"`
	Peer     string                `json:"peer" required:"true" description:"the identity of the caller's cluster"`
	Round    string                `json:"round,omitempty" description:"the round that the standby has received"`
	Joining  *[]state.MirrorJoiner `json:"joining,omitempty" description:"the VDIs that this round lacks at the standby"`
	Diverged uint64                `json:"diverged,omitempty" description:"the sites conflict: this site's 'since' of the set"`
}

// StreamRequest asks for one VDI of a round.
type StreamRequest struct {
	Set    string `path:"set"`
	Origin string `query:"origin"`
	Base   string `query:"base"`
	From   uint64 `query:"from"`
}

// WrittenRequest asks a node about the layers of VDIs.
type WrittenRequest struct {
	Vids []uint32 `json:"vids" required:"true"`
}

// Written is a node's answer to a WrittenRequest.
type Written struct {
	Vids   []uint32        `json:"vids" description:"those that may have blocks of their own"`
	Groups []state.GroupID `json:"groups" description:"the placement groups that the node has examined"`
}

// PullSite is a site as the node that serves a standby sees it. Its Cluster has the node's rights.
type PullSite struct {
	Cluster Cluster
	// Unwritten returns those of the VDIs that surely have no block of their own, by vid.
	Unwritten func(ctx context.Context, m *state.Map, vdis []*state.VDI) map[uint32]bool
}

// PullSource serves the requests of a standby on a node.
type PullSource interface {
	Offer(ctx context.Context, site PullSite, r OfferRequest) (Offer, error)
	Confirm(ctx context.Context, site PullSite, r ConfirmRequest) error
	// Stream writes a transfer stream. An error after the first byte is in the stream too.
	Stream(ctx context.Context, m *state.Map, r StreamRequest, w io.Writer) error
}

func pullPath(set, step string) string { return "/v1/pull/" + url.PathEscape(set) + "/" + step }

// PullOffer has the site take a round of a mirror set if that is needed, and describes it.
func (c *Client) PullOffer(ctx context.Context, r OfferRequest) (Offer, error) {
	return fetch[Offer](ctx, c, http.MethodPost, pullPath(r.Set, "offer"), r)
}

// PullConfirm reports a received round or a conflict to the other site.
func (c *Client) PullConfirm(ctx context.Context, r ConfirmRequest) error {
	return c.Call(ctx, http.MethodPost, pullPath(r.Set, "confirm"), r, nil)
}

// PullStream opens the transfer stream (package vdi/backup) of one VDI of a round.
func (c *Client) PullStream(ctx context.Context, r StreamRequest) (io.ReadCloser, error) {
	query := url.Values{"origin": {r.Origin}, "from": {strconv.FormatUint(r.From, 10)}}
	if r.Base != "" {
		query.Set("base", r.Base)
	}
	return c.do(ctx, http.MethodGet, pullPath(r.Set, "stream")+"?"+query.Encode(), nil)
}

// Written asks the node which vids have blocks in the groups that it is primary of.
func (c *Client) Written(ctx context.Context, r WrittenRequest) (Written, error) {
	return fetch[Written](ctx, c, http.MethodPost, "/v1/written", r)
}
