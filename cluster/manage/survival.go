package manage

import (
	"context"
	"fmt"
	"net/http"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// Formatted is the answer of /v1/format.
type Formatted struct {
	OK       bool     `json:"ok"`
	Warnings []string `json:"warnings,omitempty" description:"choices that defeat the layout of the nodes"`
}

// FormatWithWarnings is Format, and returns what the node has to say about the choices.
func (c *Client) FormatWithWarnings(ctx context.Context, r FormatRequest) (Formatted, error) {
	return fetch[Formatted](ctx, c, http.MethodPost, "/v1/format", r)
}

// Warnings names the choices of a format that defeat the layout of the nodes. A single node gets
// none: it is a trial, or the first of more.
func (r FormatRequest) Warnings(nodes []Node) (list []string) {
	var all, storing []string
	for _, n := range nodes {
		if all = append(all, n.Zone); n.VNodes > 0 {
			storing = append(storing, n.Zone)
		}
	}
	if len(all) < 2 || len(storing) == 0 {
		return nil
	}
	warn := func(format string, args ...any) { list = append(list, fmt.Sprintf(format, args...)) }
	l, _ := r.Layout()
	if err := l.CheckNodes(storing); err != nil {
		warn("%v. Add nodes, or choose other copies with `sheep cluster alter-copy`.", err)
	} else if r.Code != "" && l.Nodes() == len(storing) {
		warn("code %s uses all %d nodes, so no node can take over the shards of one that fails. Add a node.", r.Code, len(storing))
	}
	r.Copies = l.Copies
	least, copies := r.MinCopies, min(r.Copies, len(storing))
	if least == 0 {
		least = state.DefaultMinCopies(r.Copies)
	}
	switch {
	case r.Copies > len(storing):
		effect := "the cluster stays degraded"
		if copies <= least {
			effect += ", and writes wait unless " + units.Count(least, "storage node is", "storage nodes are") + " up"
		}
		warn("%s need as many nodes that store data, and there are %d: %s. Add nodes, or run `sheep cluster alter-copy -c %d`.",
			Copies(r.Copies), len(storing), effect, copies)
	case r.Copies == 1 && len(storing) > 1:
		warn("with 1 copy, the loss of any drive loses data of all VDIs. `sheep cluster alter-copy -c %d` keeps more.", min(3, len(storing)))
	case least == r.Copies && least > 1:
		warn("min-copies equals the number of copies, so writes wait whenever a node is down. `sheep cluster set min-copies default` changes that.")
	}
	zones, storingZones := health.CountZones(all), health.CountZones(storing)
	switch perZone := (copies + storingZones - 1) / storingZones; {
	case len(all) == 2:
		warn("two nodes have no quorum while either is down. Add a third node; %s.", health.AddWitness)
	case zones == 2:
		warn("with two zones, one holds the majority of the votes, and the cluster stops without it. Add a node in a third zone; %s.", health.AddWitness)
	case zones > 2 && perZone > 1 && copies-perZone < least:
		warn("%d of the %d copies share a zone, and writes wait without it. Add nodes that store data in another zone.", perZone, copies)
	}
	return list
}
