package manage

import (
	"context"
	"net/url"
	"strconv"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Brief returns a client that shares c's connections, and whose operations cost the same with any
// number of placement groups: the families that its Cluster fetches are brief (state.Map.Brief). It
// is for the operations on VDIs only, except for ChangeCopies and AwaitCopies, which read groups.
func (c *Client) Brief() *Client {
	m := *c.Manager
	m.Cluster = briefCluster{c}
	return &Client{Manager: &m, addr: c.addr, http: c.http}
}

// briefCluster gets complete families from a node of an older release, which ignores the parameter.
type briefCluster struct{ *Client }

func (c briefCluster) Family(ctx context.Context, name string) (*state.Map, error) {
	return served(c.getMap(ctx, url.Values{"vdi": {name}, "brief": {"1"}}))
}

func (c briefCluster) FamilyAfter(ctx context.Context, name string, index uint64) (*state.Map, error) {
	return c.getMap(ctx, url.Values{"vdi": {name}, "brief": {"1"}, "after": {strconv.FormatUint(index, 10)}})
}
