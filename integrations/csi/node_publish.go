package main

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// NodePublishVolume shows a staged volume at the path of one container.
//
// A read-only mount does not protect a device, and all containers of a machine share one. If the
// device is writable, the container runtime enforces a read-only publication: the kubelet grants
// that container only read access to it.
func (n *node) NodePublishVolume(ctx context.Context, req *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	if err := cmp.Or(need("target path", req.TargetPath), checkCapabilities(req.VolumeCapability)); err != nil {
		return nil, err
	}
	if err := n.busy.begin(req.VolumeId); err != nil {
		return nil, err
	}
	defer n.busy.end(req.VolumeId)
	s, err := n.stages.load(req.VolumeId)
	if ignore(codes.NotFound, err) != nil {
		return nil, err
	}
	readOnly := req.Readonly || s.ReadOnly
	switch before, repeated := s.Targets[req.TargetPath]; {
	case err != nil || s.Path != req.StagingTargetPath || s.Block != (req.VolumeCapability.GetBlock() != nil):
		err = status.Errorf(codes.FailedPrecondition, "volume %q is not staged at %q with this access type", req.VolumeId, req.StagingTargetPath)
	case repeated && before != readOnly:
		err = status.Errorf(codes.AlreadyExists, "volume %q is published there with readonly=%t", s.Volume, before)
	case hasMode(req.VolumeCapability, csi.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER):
		err = n.checkUnpublished(s, req.TargetPath)
	}
	if err != nil {
		return nil, err
	}
	source, err := n.source(ctx, s)
	if err != nil {
		return nil, err
	}
	s.Targets[req.TargetPath] = readOnly
	if err := cmp.Or(n.stages.save(s), makeTarget(req.TargetPath, s.Block)); err != nil {
		return nil, err
	}
	return &csi.NodePublishVolumeResponse{}, n.mounts.bind(source, req.TargetPath, readOnly)
}

// source is what containers get: the device or the mounted file system. It is never the bare
// staging directory, which lies on the machine's own disk.
func (n *node) source(ctx context.Context, s stage) (string, error) {
	if s.Block {
		d, err := n.deviceOf(ctx, s)
		return d.Path, err
	}
	mounted, err := n.mounts.mounted(s.Path)
	if err == nil && !mounted {
		err = status.Errorf(codes.FailedPrecondition, "volume %q is not mounted at %q: stage it first", s.Volume, s.Path)
	}
	return s.Path, err
}

func makeTarget(path string, block bool) error {
	if !block {
		return os.MkdirAll(path, 0o750)
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return nil
	} else if err != nil {
		return err
	}
	return f.Close()
}

// checkUnpublished fails if the volume is mounted at any target but one.
func (n *node) checkUnpublished(s stage, except string) error {
	for target := range s.Targets {
		if mounted, err := n.mounts.mounted(target); err != nil {
			return err
		} else if mounted && target != except {
			return status.Errorf(codes.FailedPrecondition, "volume %q is in use at %q", s.Volume, target)
		}
	}
	return nil
}

func (n *node) NodeUnpublishVolume(_ context.Context, req *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	if err := cmp.Or(need("volume id", req.VolumeId), need("target path", req.TargetPath)); err != nil {
		return nil, err
	}
	if err := n.busy.begin(req.VolumeId); err != nil {
		return nil, err
	}
	defer n.busy.end(req.VolumeId)
	if err := n.mounts.unmount(req.TargetPath); err != nil {
		return nil, err
	}
	if err := os.Remove(req.TargetPath); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	s, err := n.stages.load(req.VolumeId)
	if err == nil {
		delete(s.Targets, req.TargetPath)
		err = n.stages.save(s)
	}
	return &csi.NodeUnpublishVolumeResponse{}, ignore(codes.NotFound, err)
}
