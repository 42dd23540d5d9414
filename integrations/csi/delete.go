package main

import (
	"context"
	"regexp"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// backupTag matches the snapshot that a backup run keeps as the base of the next one.
var backupTag = regexp.MustCompile(`^backup-.+-[0-9a-f]{8}-[0-9-]{10}T[0-9]{6}Z$`)

// DeleteVolume keeps the snapshots that the orchestrator or a person took, and protected ones. The
// automatic ones would use the tenant's quota unseen. They follow the VDI into the trash, so an
// undelete returns them.
func (c *controller) DeleteVolume(ctx context.Context, req *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	// The snapshots that a copy in a second cluster has received are the backups themselves. A
	// repeated call cannot tell whether the VDI was such a copy.
	original := false
	err := c.change(ctx, req.VolumeId, func(v vdi) error {
		if nodes := v.nodes(); len(nodes) > 0 {
			return status.Errorf(codes.FailedPrecondition, "volume %q is still published on %q", v.Name, nodes)
		}
		original = v.Attributes[backup.CopyAttribute] == ""
		return do(ctx, (*manage.Client).DeleteVDI, manage.DeleteRequest{Name: v.Name})
	})
	if err = ignore(codes.NotFound, err); err != nil || strings.ContainsAny(req.VolumeId, notInVolumeID) {
		return &csi.DeleteVolumeResponse{}, err
	}
	automatic, err := listVDIs(ctx, func(v vdi) bool {
		if !v.isSnapshot() || v.Tag == "" || v.Protected {
			return false
		}
		ofBackup := (original || !v.Restored) && backupTag.MatchString(v.Tag)
		return v.ByRule || ofBackup
	}, req.VolumeId)
	for _, s := range automatic {
		if err := deleteSnapshot(ctx, s); err != nil {
			return nil, err
		}
	}
	return &csi.DeleteVolumeResponse{}, ignore(codes.NotFound, err)
}
