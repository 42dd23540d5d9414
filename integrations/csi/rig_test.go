package main

import (
	"context"
	"flag"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
)

// tests/e2e/integrations/s54-csi and tests/e2e/integrations/s55-csi-guest start a cluster and give
// these flags.
var (
	testCluster    = flag.String("cluster", "", "nodes of a cluster that the tests may change")
	testDriver     = flag.String("driver", "", "a built sheep-csi: use it, with true devices and mounts")
	testController = flag.String("controller", "", "with -driver: the address of a running controller")
	testOptions    = flag.String("nbd-options", "", "with -driver: its options for sheep-nbd")
	testKillNode   = flag.String("kill-node", "", "with -driver: a program that kills this machine's node, which then restarts")
	testPrefix     = flag.String("prefix", "", "that of the token's tenant, which has a quota")
)

const (
	mib            = 1 << 20
	testMaxVolumes = 4

	oneWriter   = csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER
	manyReaders = csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
	manyWriters = csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER
)

// rig is a running driver and its clients.
type rig struct {
	csi.ControllerClient
	csi.GroupControllerClient
	csi.NodeClient
	t                    *testing.T
	ctx                  context.Context
	dir                  string
	endpoint, controller string
	nodeID               string
	pod                  *pod              // with -driver
	secrets              map[string]string // for staging
}

func newRig(t *testing.T) *rig {
	if *testCluster == "" {
		t.Skip("needs a cluster: run tests/e2e/integrations/s54-csi")
	}
	t.Setenv("SHEEP_ADDRESS", *testCluster)
	r := &rig{t: t, ctx: context.Background(), dir: t.TempDir()}
	r.endpoint = "unix://" + r.dir + "/s"
	if *testDriver != "" {
		r.controller, r.pod = *testController, startPod(t, r.endpoint)
	} else {
		r.controller = r.endpoint
		fake := &fakeMachine{dir: r.dir}
		server := newServer(config{nodeName: "a", prefix: prefix(*testPrefix), stateDir: r.dir + "/state", maxVolumes: testMaxVolumes}, fake, fake)
		listener, err := listen(r.endpoint)
		r.ok(err)
		go server.Serve(listener)
		t.Cleanup(server.Stop)
	}
	conn := r.dial(r.controller)
	r.ControllerClient, r.GroupControllerClient = csi.NewControllerClient(conn), csi.NewGroupControllerClient(conn)
	r.NodeClient = csi.NewNodeClient(r.dial(r.endpoint))
	info, err := r.NodeGetInfo(r.ctx, &csi.NodeGetInfoRequest{})
	r.ok(err)
	r.nodeID = info.NodeId
	return r
}

func (r *rig) dial(address string) *grpc.ClientConn {
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
	r.ok(err)
	r.t.Cleanup(func() { conn.Close() })
	return conn
}

func (r *rig) ok(err error) { r.t.Helper(); r.want(codes.OK, err) }

func (r *rig) want(code codes.Code, err error) {
	r.t.Helper()
	if status.Code(err) != code {
		r.t.Fatalf("got %v, want %v", err, code)
	}
}

func errorOf[T any](_ T, err error) error { return err }

// capability is for a file system, or for "block".
func capability(kind string, mode csi.VolumeCapability_AccessMode_Mode) *csi.VolumeCapability {
	c := &csi.VolumeCapability{AccessMode: &csi.VolumeCapability_AccessMode{Mode: mode}}
	c.AccessType = &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{FsType: kind}}
	if kind == "block" {
		c.AccessType = &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}}
	}
	return c
}

func request(name string, size int64, use *csi.VolumeCapability) *csi.CreateVolumeRequest {
	return &csi.CreateVolumeRequest{Name: name, CapacityRange: &csi.CapacityRange{RequiredBytes: size}, VolumeCapabilities: []*csi.VolumeCapability{use}}
}

func cloneOf(volume string, req *csi.CreateVolumeRequest) *csi.CreateVolumeRequest {
	req.VolumeContentSource = &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Volume{Volume: &csi.VolumeContentSource_VolumeSource{VolumeId: volume}}}
	return req
}

// create makes a volume that is removed when the test ends.
func (r *rig) create(req *csi.CreateVolumeRequest) string {
	r.t.Helper()
	reply, err := r.CreateVolume(r.ctx, req)
	r.ok(err)
	id := reply.Volume.VolumeId
	r.t.Cleanup(func() {
		r.release(id)
		r.ok(r.delete(id))
	})
	return id
}

func (r *rig) delete(id string) error {
	return errorOf(r.DeleteVolume(r.ctx, &csi.DeleteVolumeRequest{VolumeId: id}))
}

func (r *rig) staging(id string) string { return filepath.Join(r.dir, id+".staged") }
func (r *rig) target(id string) string  { return filepath.Join(r.dir, id+".target") }

func (r *rig) assign(id, node string, use *csi.VolumeCapability) error {
	return errorOf(r.ControllerPublishVolume(r.ctx, &csi.ControllerPublishVolumeRequest{VolumeId: id, NodeId: node, VolumeCapability: use}))
}

func (r *rig) unassign(id string) {
	r.t.Helper()
	r.ok(errorOf(r.ControllerUnpublishVolume(r.ctx, &csi.ControllerUnpublishVolumeRequest{VolumeId: id})))
}

func (r *rig) stage(id string, use *csi.VolumeCapability) error {
	return errorOf(r.NodeStageVolume(r.ctx, &csi.NodeStageVolumeRequest{VolumeId: id, StagingTargetPath: r.staging(id), VolumeCapability: use, Secrets: r.secrets}))
}

// use makes the calls that start a pod, and returns the pod's path.
func (r *rig) use(id string, use *csi.VolumeCapability, readOnly bool) string {
	r.t.Helper()
	r.ok(r.assign(id, r.nodeID, use))
	r.ok(r.stage(id, use))
	r.ok(errorOf(r.NodePublishVolume(r.ctx, &csi.NodePublishVolumeRequest{VolumeId: id, StagingTargetPath: r.staging(id), TargetPath: r.target(id), VolumeCapability: use, Readonly: readOnly})))
	return r.target(id)
}

// release makes the calls that end a pod.
func (r *rig) release(id string) {
	r.t.Helper()
	r.ok(errorOf(r.NodeUnpublishVolume(r.ctx, &csi.NodeUnpublishVolumeRequest{VolumeId: id, TargetPath: r.target(id)})))
	var err error
	eventually(r.t, "the driver takes the call", func() bool {
		_, err = r.NodeUnstageVolume(r.ctx, &csi.NodeUnstageVolumeRequest{VolumeId: id, StagingTargetPath: r.staging(id)})
		return status.Code(err) != codes.Aborted
	})
	r.ok(err)
	r.unassign(id)
}

// fakeMachine has files as devices, and a set as its mounts.
type fakeMachine struct {
	dir              string
	attached, mounts sync.Map
}

func (f *fakeMachine) find(ctx context.Context, s stage) (device, error) {
	if _, ok := f.attached.Load(s.Volume); !ok {
		return device{}, nil
	}
	v, err := findVolume(ctx, s.Volume)
	return device{Path: filepath.Join(f.dir, s.Volume), Size: v.Size, Served: true}, err
}

func (f *fakeMachine) attach(_ context.Context, s stage) (string, error) {
	file, err := os.OpenFile(filepath.Join(f.dir, s.Volume), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return "", err
	}
	defer file.Close()
	f.attached.Store(s.Volume, true)
	return file.Name(), file.Truncate(4 * mib)
}

func (f *fakeMachine) detach(_ context.Context, s stage) error {
	f.attached.Delete(s.Volume)
	return nil
}

func (f *fakeMachine) mounted(path string) (bool, error) {
	_, ok := f.mounts.Load(path)
	return ok, nil
}

func (f *fakeMachine) mount(device, path, _ string, _ []string) error {
	return f.bind(device, path, false)
}

func (f *fakeMachine) bind(_, target string, _ bool) error { f.mounts.Store(target, true); return nil }
func (f *fakeMachine) unmount(path string) error           { f.mounts.Delete(path); return nil }
func (f *fakeMachine) grow(_, _ string) error              { return nil }
