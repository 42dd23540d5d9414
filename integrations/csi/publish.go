package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// A ticket is a node's right to use a volume: "ro" or "rw", and a random word. It is an attribute
// of the VDI, and each publication makes a new one.
//
// The cluster's lock is not enough, because it ends with sheep-nbd while the mount stays. Another
// node may then write the volume and release it. If the old mount went on, it would write stale
// metadata. So a node serves a device again only while the volume has the same ticket.
type ticket string

func newTicket(readOnly bool) ticket {
	if readOnly {
		return ticket("ro " + rand.Text())
	}
	return ticket("rw " + rand.Text())
}

func (t ticket) readOnly() bool { return strings.HasPrefix(string(t), "ro ") }

func (v vdi) ticket(node string) ticket { return ticket(v.Attributes[nodeKey+node]) }

// nodes are the ids of the nodes that have a ticket.
func (v vdi) nodes() (ids []string) {
	for key := range v.Attributes {
		if id, ok := strings.CutPrefix(key, nodeKey); ok {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

func (c *controller) ControllerPublishVolume(ctx context.Context, req *csi.ControllerPublishVolumeRequest) (*csi.ControllerPublishVolumeResponse, error) {
	use := req.VolumeCapability
	if err := cmp.Or(need("node id", req.NodeId), checkCapabilities(use)); err != nil {
		return nil, err
	}
	readOnly := req.Readonly || readerOnly(use)
	return &csi.ControllerPublishVolumeResponse{}, c.change(ctx, req.VolumeId, func(v vdi) error {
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
		return setAttribute(ctx, v.Name, nodeKey+req.NodeId, string(newTicket(readOnly)))
	})
}

// checkNode refuses a node that uses another cluster or has too many volumes.
func (c *controller) checkNode(ctx context.Context, node string) error {
	id, err := c.cluster.id(ctx)
	switch {
	case err != nil:
		return err
	case !strings.HasSuffix(node, "@"+id):
		return status.Errorf(codes.NotFound, "node %q does not use the cluster %s: check its SHEEP_ADDRESS", node, id)
	case c.maxVolumes == 0:
		return nil
	}
	rows, err := listVDIs(ctx, func(v vdi) bool { return v.ticket(node) != "" })
	if int64(len(rows)) >= c.maxVolumes {
		return status.Errorf(codes.ResourceExhausted, "node %q has %d volumes: raise --max-volumes", node, len(rows))
	}
	return err
}

// ControllerUnpublishVolume breaks no lock. A node that still writes the volume keeps it, and the
// lock of a dead node ends by itself.
func (c *controller) ControllerUnpublishVolume(ctx context.Context, req *csi.ControllerUnpublishVolumeRequest) (*csi.ControllerUnpublishVolumeResponse, error) {
	err := c.change(ctx, req.VolumeId, func(v vdi) error {
		for _, node := range v.nodes() {
			if req.NodeId != "" && req.NodeId != node {
				continue
			}
			if err := deleteAttribute(ctx, v.Name, nodeKey+node); err != nil {
				return err
			}
		}
		return nil
	})
	return &csi.ControllerUnpublishVolumeResponse{}, ignore(codes.NotFound, err)
}
