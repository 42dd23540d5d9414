package main

import (
	"cmp"
	"context"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// ticketContext is a key of the publish context. It tells the node that the volume must have a
// ticket for it.
const ticketContext = "ticket"

func (c *controller) ControllerPublishVolume(ctx context.Context, req *csi.ControllerPublishVolumeRequest) (*csi.ControllerPublishVolumeResponse, error) {
	use := req.VolumeCapability
	if err := cmp.Or(need("node id", req.NodeId), checkCapabilities(use)); err != nil {
		return nil, err
	}
	readOnly := req.Readonly || readerOnly(use)
	reply := &csi.ControllerPublishVolumeResponse{PublishContext: map[string]string{ticketContext: "required"}}
	return reply, c.change(ctx, req.VolumeId, func(v vdi) error {
		if err := v.allows(use); err != nil {
			return err
		}
		if t := v.ticket(req.NodeId); t != "" {
			if t.readOnly() != readOnly {
				return status.Errorf(codes.AlreadyExists, "volume %q is published there with readonly=%t", v.Name, t.readOnly())
			}
			return nil
		}
		if err := c.checkNode(ctx, req.NodeId); err != nil {
			return err
		}
		for _, other := range v.nodes() {
			bothRead := hasMode(use, csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY) && v.ticket(other).readOnly()
			if !bothRead && !multiWriter(use) {
				return status.Errorf(codes.FailedPrecondition, "volume %q is published on %q", v.Name, other)
			}
		}
		return v.grant(ctx, req.NodeId, readOnly)
	})
}

// checkNode refuses a node that uses another cluster or has too many volumes.
func (c *controller) checkNode(ctx context.Context, node string) error {
	name, err := c.cluster.name(ctx)
	switch {
	case err != nil:
		return err
	case !strings.HasSuffix(node, "@"+name):
		return status.Errorf(codes.NotFound, "node %q does not use the cluster %s: check its SHEEP_ADDRESS and --cluster-name", node, name)
	case c.maxVolumes == 0:
		return nil
	}
	rows, err := listVDIs(ctx, func(v vdi) bool { return v.ticket(node) != "" })
	if int64(len(rows)) >= c.maxVolumes {
		return status.Errorf(codes.ResourceExhausted, "node %q has %d volumes: raise --max-volumes", node, len(rows))
	}
	return err
}

// ControllerUnpublishVolume withdraws the node's ticket. That fences a node that still writes the
// volume, and no other writer.
func (c *controller) ControllerUnpublishVolume(ctx context.Context, req *csi.ControllerUnpublishVolumeRequest) (*csi.ControllerUnpublishVolumeResponse, error) {
	err := c.change(ctx, req.VolumeId, func(v vdi) error {
		nodes := []string{req.NodeId} // even if v lacks the ticket: another controller may be ahead
		if req.NodeId == "" {
			nodes = v.named(nodeKey)
		}
		for _, node := range nodes {
			if err := deleteAttribute(ctx, v.Name, nodeKey+node); err != nil {
				return err
			}
		}
		return nil
	})
	return &csi.ControllerUnpublishVolumeResponse{}, ignore(codes.NotFound, err)
}
