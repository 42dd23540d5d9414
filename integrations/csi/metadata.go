package main

import (
	"cmp"
	"context"
	"errors"
	"log/slog"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// rangesPerMessage keeps a message far below gRPC's limit of 4 MiB.
const rangesPerMessage = 4096

// snapshotMetadata tells backup programs which blocks of a snapshot hold data, or have changed
// since an earlier one. It reads no data, so it needs no key.
type snapshotMetadata struct {
	csi.UnimplementedSnapshotMetadataServer
}

func (snapshotMetadata) GetMetadataAllocated(req *csi.GetMetadataAllocatedRequest, stream csi.SnapshotMetadata_GetMetadataAllocatedServer) error {
	return sendRanges(stream.Context(), req.SnapshotId, "", req, func(size int64, list []*csi.BlockMetadata) error {
		return stream.Send(&csi.GetMetadataAllocatedResponse{BlockMetadataType: csi.BlockMetadataType_VARIABLE_LENGTH, VolumeCapacityBytes: size, BlockMetadata: list})
	})
}

func (snapshotMetadata) GetMetadataDelta(req *csi.GetMetadataDeltaRequest, stream csi.SnapshotMetadata_GetMetadataDeltaServer) error {
	if err := need("base snapshot id", req.BaseSnapshotId); err != nil {
		return err
	}
	return sendRanges(stream.Context(), req.TargetSnapshotId, req.BaseSnapshotId, req, func(size int64, list []*csi.BlockMetadata) error {
		return stream.Send(&csi.GetMetadataDeltaResponse{BlockMetadataType: csi.BlockMetadataType_VARIABLE_LENGTH, VolumeCapacityBytes: size, BlockMetadata: list})
	})
}

type rangesRequest interface {
	GetStartingOffset() int64
	GetMaxResults() int32
}

// sendRanges sends at least one message, so that the caller always learns the size. baseID may be
// empty.
func sendRanges(ctx context.Context, id, baseID string, req rangesRequest, send func(size int64, list []*csi.BlockMetadata) error) error {
	s, err := findSnapshot(ctx, id)
	var base vdi
	if err == nil && baseID != "" {
		base, err = findSnapshot(ctx, baseID)
	}
	from, most := req.GetStartingOffset(), min(cmp.Or(int(req.GetMaxResults()), rangesPerMessage), rangesPerMessage)
	switch {
	case err != nil:
		return err
	case most < 0:
		return invalid("max_results is negative")
	case from < 0 || from > s.Size:
		return status.Errorf(codes.OutOfRange, "the offset %d is outside the snapshot's %d bytes", from, s.Size)
	}
	var list []*csi.BlockMetadata
	err = eachRange(ctx, s, base, uint64(from), func(offset, length uint64) (err error) {
		start, end := int64(offset), min(int64(offset+length), s.Size) // ciphertext ends at a whole block
		switch n := len(list); {
		case start >= end:
			return nil
		case n > 0 && list[n-1].ByteOffset+list[n-1].SizeBytes == start:
			list[n-1].SizeBytes += end - start
			return nil
		case n == most:
			err, list = send(s.Size, list), nil
		}
		list = append(list, &csi.BlockMetadata{ByteOffset: start, SizeBytes: end - start})
		return err
	})
	if err != nil {
		return err
	}
	return send(s.Size, list)
}

// eachRange opens the snapshots for backup.ChangedRanges. base may be the zero value.
func eachRange(ctx context.Context, s, base vdi, from uint64, f func(offset, length uint64) error) error {
	return withData(ctx, func(c *client.Client) error {
		var disks [2]*client.Disk
		for i, v := range []vdi{s, base} {
			if v.Name == "" {
				continue
			}
			d, err := c.Open(ctx, v.Name, v.Tag, client.OpenOptions{ReadOnly: true, Ciphertext: true, Identity: v.Identity})
			if err != nil {
				return err
			}
			defer d.Close(ctx) // if that fails, the session expires
			disks[i] = d
		}
		m := c.Map()
		if b := disks[1]; b != nil && m.VDI(b.Vid()) != nil && state.IsAltered(m.OriginOf(m.VDI(b.Vid()))) {
			slog.Warn("all blocks are reported as changed, because the base may no longer hold what it held", "base", b.Name())
		}
		err := backup.ChangedRanges(ctx, m, disks[0], disks[1], from, f)
		if errors.Is(err, backup.ErrUnrelated) {
			return status.Error(codes.FailedPrecondition, "the target snapshot does not descend from the base: make a full backup")
		}
		return err
	})
}
