package main

import (
	"context"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// devices are the machine's block devices. Tests without root fake them.
type devices interface {
	// find returns the volume's device. Its Path is empty if there is none.
	find(ctx context.Context, s stage) (device, error)
	// attach gives a device to a volume that has none, and returns its path.
	attach(ctx context.Context, s stage) (string, error)
	// detach returns nil when the volume has no device and its lock is released.
	detach(ctx context.Context, s stage) error
}

// mounts are the machine's file systems. Tests without root fake them.
type mounts interface {
	mounted(path string) (bool, error)
	mount(device, path, fsType string, options []string) error
	// bind shows source at target as well. It may be repeated.
	bind(source, target string, readOnly bool) error
	// unmount returns nil when nothing is mounted at path.
	unmount(path string) error
	// grow lets a mounted file system fill its device.
	grow(device, path string) error
}

// node brings volumes to the containers of one machine.
type node struct {
	csi.UnimplementedNodeServer
	cluster    *cluster
	name       string
	maxVolumes int64
	stages     stages
	devices    devices
	mounts     mounts
	busy       busy
}

func (*node) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	var list []*csi.NodeServiceCapability
	for _, t := range []csi.NodeServiceCapability_RPC_Type{
		csi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME,
		csi.NodeServiceCapability_RPC_EXPAND_VOLUME,
		csi.NodeServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER,
		csi.NodeServiceCapability_RPC_GET_VOLUME_STATS,
		csi.NodeServiceCapability_RPC_GET_VOLUME_HEALTH,
		csi.NodeServiceCapability_RPC_GET_STORAGE_HEALTH,
	} {
		list = append(list, &csi.NodeServiceCapability{Type: &csi.NodeServiceCapability_Rpc{Rpc: &csi.NodeServiceCapability_RPC{Type: t}}})
	}
	return &csi.NodeGetCapabilitiesResponse{Capabilities: list}, nil
}

func (n *node) id(cluster string) string { return safeName(n.name) + "@" + cluster }

func (n *node) NodeGetInfo(ctx context.Context, _ *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	topology, err := n.cluster.topology(ctx)
	if err != nil {
		return nil, err
	}
	here := topology[0]
	return &csi.NodeGetInfoResponse{NodeId: n.id(here.Segments[topologyKey]), MaxVolumesPerNode: n.maxVolumes, AccessibleTopology: here}, nil
}

// stagedAt returns the record of a volume that is staged or published at a path.
func (n *node) stagedAt(volume, path string) (stage, error) {
	if err := need("volume path", path); err != nil {
		return stage{}, err
	}
	s, err := n.stages.load(volume)
	// For a block volume the kubelet may name a link of its own.
	if _, published := s.Targets[path]; err == nil && !published && path != s.Path && !(s.Block && isDevice(path)) {
		err = status.Errorf(codes.NotFound, "volume %q is not at %q", volume, path)
	}
	return s, err
}

func isDevice(path string) bool {
	var st unix.Stat_t
	return unix.Stat(path, &st) == nil && st.Mode&unix.S_IFMT == unix.S_IFBLK
}

// deviceOf fails for a volume without a device.
func (n *node) deviceOf(ctx context.Context, s stage) (device, error) {
	d, err := n.devices.find(ctx, s)
	if err == nil && d.Path == "" {
		err = status.Errorf(codes.FailedPrecondition, "volume %q has no device: stage it first", s.Volume)
	}
	return d, err
}

func (n *node) NodeGetVolumeStats(ctx context.Context, req *csi.NodeGetVolumeStatsRequest) (*csi.NodeGetVolumeStatsResponse, error) {
	s, err := n.stagedAt(req.VolumeId, req.VolumePath)
	if err != nil {
		return nil, err
	}
	if s.Block {
		d, err := n.deviceOf(ctx, s)
		return &csi.NodeGetVolumeStatsResponse{Usage: []*csi.VolumeUsage{{Unit: csi.VolumeUsage_BYTES, Total: d.Size}}}, err
	}
	var st unix.Statfs_t
	if err := unix.Statfs(req.VolumePath, &st); err != nil {
		return nil, status.Errorf(codes.Internal, "statfs %q: %v", req.VolumePath, err)
	}
	bytes := func(blocks uint64) int64 { return int64(blocks) * int64(st.Bsize) }
	return &csi.NodeGetVolumeStatsResponse{Usage: []*csi.VolumeUsage{
		{Unit: csi.VolumeUsage_BYTES, Total: bytes(st.Blocks), Available: bytes(st.Bavail), Used: bytes(st.Blocks - st.Bfree)},
		{Unit: csi.VolumeUsage_INODES, Total: int64(st.Files), Available: int64(st.Ffree), Used: int64(st.Files - st.Ffree)},
	}}, nil
}

// NodeExpandVolume waits until sheep-nbd has told the kernel the new size.
func (n *node) NodeExpandVolume(ctx context.Context, req *csi.NodeExpandVolumeRequest) (*csi.NodeExpandVolumeResponse, error) {
	if err := n.busy.begin(req.VolumeId); err != nil {
		return nil, err
	}
	defer n.busy.end(req.VolumeId)
	s, err := n.stagedAt(req.VolumeId, req.VolumePath)
	if err != nil {
		return nil, err
	}
	v, err := findVolume(ctx, s.Volume)
	if err != nil {
		return nil, err
	}
	if v.Size < req.CapacityRange.GetRequiredBytes() {
		return nil, status.Errorf(codes.OutOfRange, "volume %q has %d bytes: the controller must expand it first", v.Name, v.Size)
	}
	const largestSector = 4096 // a device ends at a whole sector
	d, err := n.deviceOf(ctx, s)
	for err == nil && d.Size < v.Size&^(largestSector-1) {
		time.Sleep(200 * time.Millisecond)
		d, err = n.deviceOf(ctx, s) // fails when ctx ends
	}
	if err == nil && !s.Block && !s.ReadOnly {
		err = n.mounts.grow(d.Path, s.Path)
	}
	return &csi.NodeExpandVolumeResponse{CapacityBytes: d.Size}, err
}
