package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// topologyKey has a cluster's id as its value. A machine that reaches the cluster reaches all of
// its volumes, so the topology has no finer parts.
const topologyKey = driverName + "/cluster"

// clusterInfo is the output of `sheep cluster info`.
type clusterInfo struct {
	Cluster string
	State   string
	Text    string
	Pools   []struct{ Copies int } // the first one has the default number
}

func askCluster(ctx context.Context) (clusterInfo, error) {
	info, err := ask[clusterInfo](ctx, "sheep", "cluster", "info", "--json")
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

// freeBytes is the free space on the disks of all nodes.
func freeBytes(ctx context.Context) (int64, error) {
	out, err := run(ctx, "sheep", "node", "info", "--raw")
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(out)) {
		var size, used, free int64
		if _, err := fmt.Sscanf(line, "Total %d %d %d", &size, &used, &free); err == nil {
			return free, nil
		}
	}
	return 0, fmt.Errorf("sheep node info printed no total: %q", out)
}
