package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// NodeStageVolume attaches the volume and mounts its file system, once for all containers.
func (n *node) NodeStageVolume(ctx context.Context, req *csi.NodeStageVolumeRequest) (*csi.NodeStageVolumeResponse, error) {
	if err := cmp.Or(need("staging path", req.StagingTargetPath), checkCapabilities(req.VolumeCapability)); err != nil {
		return nil, err
	}
	if err := n.busy.begin(req.VolumeId); err != nil {
		return nil, err
	}
	defer n.busy.end(req.VolumeId)
	v, err := findVolume(ctx, req.VolumeId)
	if err != nil {
		return nil, err
	}
	cluster, err := n.cluster.name(ctx)
	if err != nil {
		return nil, err
	}
	t := v.ticket(n.id(cluster))
	switch others := v.nodes(); {
	case t != "":
	case len(others) > 0:
		return nil, status.Errorf(codes.FailedPrecondition, "volume %q is published on %q, not here", v.Name, others)
	case req.PublishContext[ticketContext] != "" || len(v.named(nodeKey)) > 0:
		// Kubernetes notices that from ListVolumes, and publishes the volume again.
		return nil, status.Errorf(codes.FailedPrecondition, "volume %q was restored or rolled back, and is not published here yet", v.Name)
	}
	s := stage{Volume: v.Name, Cluster: v.Cluster, Node: n.id(cluster), Ticket: t, Path: req.StagingTargetPath, Encrypted: v.Encryption != nil,
		Block: req.VolumeCapability.GetBlock() != nil, ReadOnly: t.readOnly() || readerOnly(req.VolumeCapability)}
	if old, err := n.stages.load(s.Volume); err == nil && old.Replaying { // by a driver that was killed
		if err := n.unstage(ctx, old); err != nil {
			return nil, err
		}
	}
	d, err := n.devices.find(ctx, s)
	switch {
	case err != nil:
		return nil, err
	case d.Path == "":
		err = n.stageNew(ctx, v, s, req)
		if errors.Is(err, errMount) && s.ReadOnly && v.Attributes[sourceKey] != "" && !v.MultiWriter {
			err = n.replayAndStage(context.WithoutCancel(ctx), v, s, req)
		}
	default:
		if err = n.checkRepeated(s, d); err == nil {
			err = n.mount(ctx, v, s, d.Path, req.VolumeCapability)
		}
	}
	return &csi.NodeStageVolumeResponse{}, err
}

var errMount = errors.New("the file system cannot be mounted")

// replayAndStage is for the copy of a file system that was mounted. Linux refuses that on a
// read-only device until its journal is replayed, so it is attached writable for one mount. The
// VDI's lock lets one machine do that, while the others repeat their calls.
func (n *node) replayAndStage(ctx context.Context, v vdi, s stage, req *csi.NodeStageVolumeRequest) error {
	replay := s
	replay.ReadOnly, replay.Replaying = false, true
	if err := n.stageNew(ctx, v, replay, req); err != nil {
		return err
	}
	if err := n.unstage(ctx, replay); err != nil {
		return err
	}
	return n.stageNew(ctx, v, s, req)
}

// stageNew leaves no device behind if it fails. The orchestrator would not unstage the volume, and
// the device would keep it locked.
func (n *node) stageNew(ctx context.Context, v vdi, s stage, req *csi.NodeStageVolumeRequest) error {
	if old, err := n.stages.load(s.Volume); err == nil && old.Cluster != s.Cluster {
		return status.Errorf(codes.FailedPrecondition, "volume %q is still staged from the cluster %s: reboot this machine", s.Volume, old.Cluster)
	}
	if err := n.checkFreeDevices(ctx); err != nil {
		return err
	}
	if err := n.stages.save(s); err != nil {
		return err
	}
	device, err := "", n.stages.saveKeys(ctx, v, req.Secrets)
	if err == nil {
		device, err = n.devices.attach(ctx, s)
	}
	ctx = context.WithoutCancel(ctx) // a slow mkfs must not start over with each repeated call
	if err == nil {
		err = n.mount(ctx, v, s, device, req.VolumeCapability)
	}
	if err == nil {
		return nil
	}
	if undo := n.unstage(ctx, s); undo != nil {
		return status.Errorf(codes.Unavailable, "%v; while cleaning up: %v", err, undo)
	}
	return err
}

// checkFreeDevices fails while a container has a block volume whose device was detached. The kernel
// would reuse the device's number, and that container would see another volume.
func (n *node) checkFreeDevices(ctx context.Context) error {
	for _, s := range n.stages.all() {
		if !s.Block {
			continue
		}
		if d, err := n.devices.find(ctx, s); err != nil {
			return err
		} else if d.Path == "" && n.checkUnpublished(s, "") != nil {
			return status.Errorf(codes.FailedPrecondition, "block volume %q lost its device: end the containers that use it here", s.Volume)
		}
	}
	return nil
}

// checkRepeated refuses to use a device that was attached for another request.
func (n *node) checkRepeated(s stage, d device) error {
	switch old, err := n.stages.load(s.Volume); {
	case status.Code(err) == codes.NotFound:
		return status.Errorf(codes.FailedPrecondition, "another program attached volume %q: sheep-nbd -d %s detaches it", s.Volume, d.Path)
	case err != nil:
		return err
	case old.Ticket != s.Ticket:
		return status.Errorf(codes.FailedPrecondition, "volume %q was taken from this node while it was staged: end the containers that use it here", s.Volume)
	case old.Path != s.Path || old.Block != s.Block || old.ReadOnly != s.ReadOnly:
		return status.Errorf(codes.AlreadyExists, "volume %q is staged at %q in another way", s.Volume, old.Path)
	}
	return nil
}

// mount mounts the volume's file system, unless it is mounted or the volume is a block volume.
func (n *node) mount(ctx context.Context, v vdi, s stage, device string, use *csi.VolumeCapability) error {
	if s.Block {
		return nil
	}
	if err := os.MkdirAll(s.Path, 0o750); err != nil {
		return err
	}
	mounted, err := n.mounts.mounted(s.Path)
	if err != nil {
		return err
	}
	options := use.GetMount().GetMountFlags()
	readOnly := s.ReadOnly || s.Replaying
	if readOnly {
		options = append(options, "ro")
	}
	if !mounted {
		fsType, err := prepare(ctx, v, device, use.GetMount().GetFsType(), readOnly)
		if err != nil {
			return err
		}
		if err := n.mounts.mount(device, s.Path, fsType, slices.Concat(fileSystems[fsType].options, options)); err != nil {
			return fmt.Errorf("%w: %w", errMount, err)
		}
	}
	if slices.Contains(options, "ro") {
		return nil
	}
	// A clone may be larger than its source. Data that cannot grow must still be reachable.
	if err := n.mounts.grow(device, s.Path); err != nil {
		slog.Warn("the file system keeps its size", "volume", s.Volume, "err", err)
	}
	return nil
}

// NodeUnstageVolume asks the cluster nothing, so it also works for a deleted volume.
func (n *node) NodeUnstageVolume(ctx context.Context, req *csi.NodeUnstageVolumeRequest) (*csi.NodeUnstageVolumeResponse, error) {
	if err := need("staging path", req.StagingTargetPath); err != nil {
		return nil, err
	}
	if err := n.busy.begin(req.VolumeId); err != nil {
		return nil, err
	}
	defer n.busy.end(req.VolumeId)
	s, err := n.stages.load(req.VolumeId)
	if err != nil || s.Path != req.StagingTargetPath {
		return &csi.NodeUnstageVolumeResponse{}, ignore(codes.NotFound, err)
	}
	// A target that outlived its device would show the next volume with the same device number.
	if err := n.checkUnpublished(s, ""); err != nil {
		return nil, err
	}
	return &csi.NodeUnstageVolumeResponse{}, n.unstage(ctx, s)
}

func (n *node) unstage(ctx context.Context, s stage) error {
	if err := n.mounts.unmount(s.Path); err != nil {
		return err
	}
	// A container with a hostPath may have a private copy of the mount, which keeps the device in
	// use. Linux drops such copies when their mount point is removed. The directory belongs to the
	// orchestrator, so it is made again.
	if !s.Block && os.Remove(s.Path) == nil {
		if err := os.Mkdir(s.Path, 0o750); err != nil {
			return err
		}
	}
	if err := n.devices.detach(ctx, s); err != nil {
		return err
	}
	return n.stages.remove(s)
}
