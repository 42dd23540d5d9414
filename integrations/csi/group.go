package main

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func (*controller) GroupControllerGetCapabilities(context.Context, *csi.GroupControllerGetCapabilitiesRequest) (*csi.GroupControllerGetCapabilitiesResponse, error) {
	rpc := &csi.GroupControllerServiceCapability_RPC{Type: csi.GroupControllerServiceCapability_RPC_CREATE_DELETE_GET_VOLUME_GROUP_SNAPSHOT}
	list := []*csi.GroupControllerServiceCapability{{Type: &csi.GroupControllerServiceCapability_Rpc{Rpc: rpc}}}
	return &csi.GroupControllerGetCapabilitiesResponse{Capabilities: list}, nil
}

func (c *controller) CreateVolumeGroupSnapshot(ctx context.Context, req *csi.CreateVolumeGroupSnapshotRequest) (*csi.CreateVolumeGroupSnapshotResponse, error) {
	if req.Name == "" || len(req.SourceVolumeIds) == 0 {
		return nil, invalid("a group snapshot needs a name and source volumes")
	}
	rows, err := c.takeSnapshots(ctx, groupPrefix+safeName(req.Name), req.SourceVolumeIds...)
	if err != nil {
		return nil, err
	}
	return &csi.CreateVolumeGroupSnapshotResponse{GroupSnapshot: groupSnapshot(rows)}, nil
}

func (*controller) GetVolumeGroupSnapshot(ctx context.Context, req *csi.GetVolumeGroupSnapshotRequest) (*csi.GetVolumeGroupSnapshotResponse, error) {
	rows, err := findGroup(ctx, req.GroupSnapshotId, req.SnapshotIds)
	if err != nil {
		return nil, err
	}
	return &csi.GetVolumeGroupSnapshotResponse{GroupSnapshot: groupSnapshot(rows)}, nil
}

func (*controller) DeleteVolumeGroupSnapshot(ctx context.Context, req *csi.DeleteVolumeGroupSnapshotRequest) (*csi.DeleteVolumeGroupSnapshotResponse, error) {
	rows, err := findGroup(ctx, req.GroupSnapshotId, req.SnapshotIds)
	for _, s := range rows {
		if err := deleteSnapshot(ctx, s); err != nil {
			return nil, err
		}
	}
	return &csi.DeleteVolumeGroupSnapshotResponse{}, ignore(codes.NotFound, err)
}

// findGroup returns a group's snapshots. If the caller lists members, the group may have no others.
// It may have fewer, after a deletion that was interrupted.
func findGroup(ctx context.Context, id string, members []string) ([]vdi, error) {
	if err := need("group snapshot id", id); err != nil {
		return nil, err
	}
	rows, err := tagged(ctx, id)
	if err != nil || len(rows) == 0 || !strings.HasPrefix(id, groupPrefix) {
		return nil, cmp.Or(err, status.Errorf(codes.NotFound, "there is no group snapshot %q", id))
	}
	for _, s := range rows {
		if len(members) > 0 && !slices.Contains(members, s.snapshotID()) {
			return nil, invalid("group snapshot %q also holds %q", id, s.snapshotID())
		}
	}
	return rows, nil
}

func groupSnapshot(rows []vdi) *csi.VolumeGroupSnapshot {
	g := &csi.VolumeGroupSnapshot{GroupSnapshotId: rows[0].Tag, ReadyToUse: true}
	for _, s := range rows {
		g.Snapshots = append(g.Snapshots, s.snapshot())
	}
	g.CreationTime = g.Snapshots[0].CreationTime
	return g
}
