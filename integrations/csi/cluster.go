package main

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"sync/atomic"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// topologyKey has a cluster's name as its value. A machine that reaches the cluster reaches all of
// its volumes, so the topology has no finer parts.
const topologyKey = driverName + "/cluster"

func askCluster(ctx context.Context) (info manage.Status, err error) {
	err = withCluster(ctx, func(c *manage.Client) (err error) {
		info, err = c.Status(ctx)
		return err
	})
	if err == nil && (info.Cluster == "" || len(info.Pools) == 0) {
		err = status.Errorf(codes.Unavailable, "the cluster is not ready: %s", info.Text)
	}
	return info, err
}

// cluster has the name by which the orchestrator knows the cluster. Volumes and machines carry it
// permanently, so a new cluster that backups were restored into must get the same one.
type cluster struct {
	chosen string                 // "": the part of the cluster's id that a rescue keeps
	known  atomic.Pointer[string] // the driver starts without it, even if no node answers
}

func (c *cluster) name(ctx context.Context) (string, error) {
	if c.chosen != "" {
		return c.chosen, nil
	}
	if id := c.known.Load(); id != nil {
		return *id, nil
	}
	info, err := askCluster(ctx)
	id := state.BaseIdentity(info.Cluster)
	if err == nil {
		c.known.Store(&id)
	}
	return id, err
}

// labelValue is what both CSI and Kubernetes allow in a topology.
var labelValue = regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?$`)

// topology is where volumes can be used. It fails if a request allows only other clusters.
func (c *cluster) topology(ctx context.Context, allowed ...*csi.Topology) ([]*csi.Topology, error) {
	id, err := c.name(ctx)
	if err != nil {
		return nil, err
	}
	ours := func(t *csi.Topology) bool { return cmp.Or(t.GetSegments()[topologyKey], id) == id }
	if len(allowed) > 0 && !slices.ContainsFunc(allowed, ours) {
		return nil, status.Errorf(codes.ResourceExhausted, "the requested topology excludes the cluster %s", id)
	}
	return []*csi.Topology{{Segments: map[string]string{topologyKey: id}}}, nil
}

// availableBytes is how much more can be written to volumes with these parameters.
func availableBytes(ctx context.Context, p parameters) (available uint64, err error) {
	err = withCluster(ctx, func(c *manage.Client) error {
		r := manage.SpaceRequest{Copies: p.copies, Code: p.code, Compress: p.compress, Class: p.class}
		space, err := c.SpaceFor(ctx, r)
		if err == nil && len(space.Pools) > 0 {
			available = space.Available
			if r != (manage.SpaceRequest{}) {
				available = space.Pools[0].Available
			}
		}
		return err
	})
	return available, err
}
