package main

import (
	"context"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

// controller manages volumes and snapshots. Several may work at once: the cluster decides which of
// them creates a VDI or a snapshot, and which node gets a ticket.
type controller struct {
	csi.UnimplementedControllerServer
	csi.UnimplementedGroupControllerServer
	cluster    *cluster
	prefix     prefix
	maxVolumes int64
	busy       busy
}

func (*controller) ControllerGetCapabilities(context.Context, *csi.ControllerGetCapabilitiesRequest) (*csi.ControllerGetCapabilitiesResponse, error) {
	var list []*csi.ControllerServiceCapability
	for _, t := range []csi.ControllerServiceCapability_RPC_Type{
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME,
		csi.ControllerServiceCapability_RPC_CLONE_VOLUME,
		csi.ControllerServiceCapability_RPC_EXPAND_VOLUME,
		csi.ControllerServiceCapability_RPC_MODIFY_VOLUME,
		csi.ControllerServiceCapability_RPC_GET_VOLUME,
		csi.ControllerServiceCapability_RPC_LIST_VOLUMES,
		csi.ControllerServiceCapability_RPC_LIST_VOLUMES_PUBLISHED_NODES,
		csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME,
		csi.ControllerServiceCapability_RPC_PUBLISH_READONLY,
		csi.ControllerServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER,
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_SNAPSHOT,
		csi.ControllerServiceCapability_RPC_GET_SNAPSHOT,
		csi.ControllerServiceCapability_RPC_LIST_SNAPSHOTS,
		csi.ControllerServiceCapability_RPC_GET_CAPACITY,
		csi.ControllerServiceCapability_RPC_GET_VOLUME_HEALTH,
		csi.ControllerServiceCapability_RPC_LIST_VOLUME_HEALTH,
	} {
		list = append(list, &csi.ControllerServiceCapability{Type: &csi.ControllerServiceCapability_Rpc{Rpc: &csi.ControllerServiceCapability_RPC{Type: t}}})
	}
	return &csi.ControllerGetCapabilitiesResponse{Capabilities: list}, nil
}

// change calls f with a volume that no other call of this process changes meanwhile.
func (c *controller) change(ctx context.Context, id string, f func(vdi) error) error {
	if err := c.busy.begin(id); err != nil {
		return err
	}
	defer c.busy.end(id)
	v, err := findVolume(ctx, id)
	if err != nil {
		return err
	}
	return f(v)
}

func (c *controller) ControllerExpandVolume(ctx context.Context, req *csi.ControllerExpandVolumeRequest) (*csi.ControllerExpandVolumeResponse, error) {
	if req.CapacityRange == nil {
		return nil, invalid("the request has no capacity range")
	}
	// Block volumes need the node too: it waits until the device has the new size.
	reply := &csi.ControllerExpandVolumeResponse{NodeExpansionRequired: true}
	err := c.change(ctx, req.VolumeId, func(v vdi) (err error) {
		reply.CapacityBytes, err = grow(ctx, v, req.CapacityRange)
		return err
	})
	if status.Code(err) == codes.FailedPrecondition { // the resizer would wait until the pod stops
		err = status.Error(codes.Unavailable, status.Convert(err).Message())
	}
	return reply, err
}

// grow brings a volume into a range and returns its size. It never shrinks it.
func grow(ctx context.Context, v vdi, r *csi.CapacityRange) (int64, error) {
	size, err := sizeFor(r, v.Size, sectorOf(v.Encryption != nil))
	if err != nil || size == v.Size {
		return size, err
	}
	return size, do(ctx, (*manage.Client).ResizeVDI, manage.ResizeRequest{Name: v.Name, Size: uint64(size)})
}

func (c *controller) ControllerModifyVolume(ctx context.Context, req *csi.ControllerModifyVolumeRequest) (*csi.ControllerModifyVolumeResponse, error) {
	return &csi.ControllerModifyVolumeResponse{}, c.change(ctx, req.VolumeId, func(v vdi) error {
		p, err := parseParameters(nil, req.MutableParameters)
		if err != nil {
			return err
		}
		return setLimits(ctx, v, p.limits)
	})
}

func setLimits(ctx context.Context, v vdi, limits map[string]string) error {
	if len(limits) == 0 {
		return nil
	}
	return do(ctx, (*manage.Client).ConfigureVDI, manage.SettingsRequest{Name: v.Name, Settings: limits})
}

func (*controller) ValidateVolumeCapabilities(ctx context.Context, req *csi.ValidateVolumeCapabilitiesRequest) (*csi.ValidateVolumeCapabilitiesResponse, error) {
	if len(req.VolumeCapabilities) == 0 {
		return nil, invalid("the request has no volume capability")
	}
	v, err := findVolume(ctx, req.VolumeId)
	if err != nil {
		return nil, err
	}
	if err := v.allows(req.VolumeCapabilities...); err != nil {
		return &csi.ValidateVolumeCapabilitiesResponse{Message: status.Convert(err).Message()}, nil
	}
	confirmed := &csi.ValidateVolumeCapabilitiesResponse_Confirmed{VolumeCapabilities: req.VolumeCapabilities}
	return &csi.ValidateVolumeCapabilitiesResponse{Confirmed: confirmed}, nil
}

func (c *controller) ControllerGetVolume(ctx context.Context, req *csi.ControllerGetVolumeRequest) (*csi.ControllerGetVolumeResponse, error) {
	v, err := findVolume(ctx, req.VolumeId)
	if err != nil {
		return nil, err
	}
	topology, err := c.cluster.topology(ctx)
	return &csi.ControllerGetVolumeResponse{
		Volume: &csi.Volume{VolumeId: v.Name, CapacityBytes: v.Size, AccessibleTopology: topology},
		Status: &csi.ControllerGetVolumeResponse_VolumeStatus{PublishedNodeIds: v.nodes()},
	}, err
}

func (c *controller) ListVolumes(ctx context.Context, req *csi.ListVolumesRequest) (*csi.ListVolumesResponse, error) {
	topology, err := c.cluster.topology(ctx)
	if err != nil {
		return nil, err
	}
	rows, next, err := c.volumePage(ctx, req)
	reply := &csi.ListVolumesResponse{NextToken: next}
	for _, v := range rows {
		reply.Entries = append(reply.Entries, &csi.ListVolumesResponse_Entry{
			Volume: &csi.Volume{VolumeId: v.Name, CapacityBytes: v.Size, AccessibleTopology: topology},
			Status: &csi.ListVolumesResponse_VolumeStatus{PublishedNodeIds: v.nodes()},
		})
	}
	return reply, err
}

func (c *controller) volumePage(ctx context.Context, req pageRequest) (rows []vdi, next string, err error) {
	if rows, err = listVDIs(ctx, c.prefix.hasVolume); err != nil {
		return nil, "", err
	}
	return page(rows, vdi.volumeID, req)
}

func (c *controller) GetCapacity(ctx context.Context, req *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
	p, err := parseParameters(req.Parameters, nil)
	if err != nil {
		return nil, err
	}
	if _, err := c.cluster.topology(ctx, req.AccessibleTopology); err != nil {
		return &csi.GetCapacityResponse{}, ignore(codes.ResourceExhausted, err)
	}
	available, err := availableBytes(ctx, p)
	return &csi.GetCapacityResponse{AvailableCapacity: int64(available)}, err
}
