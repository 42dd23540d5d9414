package main

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

// topologyKey has a cluster's id as its value. A machine that reaches the cluster reaches all of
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

// cluster remembers the cluster's id. The driver starts without it, even if no node answers.
type cluster struct{ known atomic.Pointer[string] }

func (c *cluster) id(ctx context.Context) (string, error) {
	if id := c.known.Load(); id != nil {
		return *id, nil
	}
	info, err := askCluster(ctx)
	if err == nil {
		c.known.Store(&info.Cluster)
	}
	return info.Cluster, err
}

// topology is where volumes can be used. It fails if a request allows only other clusters.
func (c *cluster) topology(ctx context.Context, allowed ...*csi.Topology) ([]*csi.Topology, error) {
	id, err := c.id(ctx)
	if err != nil {
		return nil, err
	}
	ours := func(t *csi.Topology) bool { return cmp.Or(t.GetSegments()[topologyKey], id) == id }
	if len(allowed) > 0 && !slices.ContainsFunc(allowed, ours) {
		return nil, status.Errorf(codes.ResourceExhausted, "the requested topology excludes the cluster %s", id)
	}
	return []*csi.Topology{{Segments: map[string]string{topologyKey: id}}}, nil
}

// freeBytes is the free space on the drives of all nodes that answer.
func freeBytes(ctx context.Context) (free int64, err error) {
	err = withCluster(ctx, func(c *manage.Client) error {
		list, err := c.Nodes(ctx)
		for _, n := range list {
			if n.Self != nil {
				_, _, avail := n.Self.Space()
				free += int64(avail)
			}
		}
		return err
	})
	return free, err
}
