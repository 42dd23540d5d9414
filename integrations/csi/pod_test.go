package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
)

// pod is the built driver in namespaces of its own. As in a container, its end kills all its
// children, and its mounts reach the host by propagation.
type pod struct {
	t        *testing.T
	endpoint string
	cmd      *exec.Cmd
}

func startPod(t *testing.T, endpoint string) *pod {
	p := &pod{t: t, endpoint: endpoint}
	p.start()
	t.Cleanup(func() { p.stop(syscall.SIGTERM) })
	return p
}

func (p *pod) start() {
	p.cmd = exec.Command(*testDriver, "--max-volumes", fmt.Sprint(testMaxVolumes), "--nbd-options", *testOptions)
	p.cmd.Env = append(os.Environ(), "CSI_ENDPOINT="+p.endpoint)
	p.cmd.Stderr = os.Stderr
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWNS}
	if err := p.cmd.Start(); err != nil {
		p.t.Fatal(err)
	}
}

func (p *pod) stop(signal syscall.Signal) {
	p.cmd.Process.Signal(signal)
	p.cmd.Wait()
}

func newPodRig(t *testing.T) *rig {
	if *testDriver == "" {
		t.Skip("needs true devices: run tests/e2e/integrations/s55-csi-guest")
	}
	return newRig(t)
}

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for end := time.Now().Add(2 * time.Minute); !holds(); time.Sleep(300 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("waited in vain until %s", what)
		}
	}
}

func write(path, text string) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(errorOf(f.WriteString(text)), f.Sync(), f.Close())
}

func (r *rig) beginsWith(path, text string) {
	r.t.Helper()
	if head, err := readHead(path); !bytes.HasPrefix(head, []byte(text)) {
		r.t.Fatalf("%s holds %.20q, want %q: %v", path, head, text, err)
	}
}

func (r *rig) largerThan(id string, size int64) {
	r.t.Helper()
	stats, err := r.NodeGetVolumeStats(r.ctx, &csi.NodeGetVolumeStatsRequest{VolumeId: id, VolumePath: r.target(id)})
	if r.ok(err); stats.Usage[0].Total <= size {
		r.t.Fatalf("%s has %v, want more than %d bytes", id, stats.Usage[0], size)
	}
}

// TestPodRestart: a mounted file system and an idle block volume outlive the driver.
func TestPodRestart(t *testing.T) {
	r := newPodRig(t)
	ext4, block := capability("ext4", oneWriter), capability("block", oneWriter)
	files, raw := r.create(request("files", 32*mib, ext4)), r.create(request("raw", 8*mib, block))
	dir, device := r.use(files, ext4, false), r.use(raw, block, false)
	r.ok(write(dir+"/before", "before"))
	for _, signal := range []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM} {
		r.ok(write(device, signal.String()))
		r.pod.stop(signal)
		written := make(chan error, 1)
		go func() { written <- write(dir+"/"+signal.String(), "meanwhile") }()
		list, err := listDevices(r.ctx)
		if err != nil || len(list) != 2 || list[0].Served || list[1].Served || len(written) > 0 {
			t.Errorf("%v: two devices and a write should wait: %+v, %v", signal, list, err)
		}
		r.pod.start()
		r.ok(<-written)
		r.beginsWith(device, signal.String())
	}
	r.release(files)
	r.use(files, capability("ext4", manyReaders), false) // a new device, with an empty cache
	r.beginsWith(dir+"/before", "before")
	r.beginsWith(dir+"/killed", "meanwhile")
	r.beginsWith(dir+"/terminated", "meanwhile")
}

// TestPodDirect: a mounted file system outlives the node that serves it.
func TestPodDirect(t *testing.T) {
	if *testKillNode == "" {
		t.Skip("needs a node on this machine: run tests/e2e/integrations/csi-direct")
	}
	r := newPodRig(t)
	ext4 := capability("ext4", oneWriter)
	id := r.create(request("direct", 32*mib, ext4))
	dir := r.use(id, ext4, false)
	r.ok(write(dir+"/before", "before"))
	if out, err := exec.Command(*testKillNode).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	r.ok(write(dir+"/after", "after"))
	r.release(id)
	r.use(id, capability("ext4", manyReaders), false)
	r.beginsWith(dir+"/before", "before")
	r.beginsWith(dir+"/after", "after")
}

// TestPodLostVolume: an old mount does not write a volume that was taken from its node.
func TestPodLostVolume(t *testing.T) {
	r := newPodRig(t)
	ext4 := capability("ext4", oneWriter)
	id := r.create(request("lost", 32*mib, ext4))
	dir := r.use(id, ext4, false)
	r.ok(write(dir+"/file", "good"))
	block := capability("block", oneWriter)
	raw := r.create(request("lost-raw", mib, block))
	r.use(raw, block, false)
	r.pod.stop(syscall.SIGTERM)
	r.unassign(id)
	r.unassign(raw)
	r.pod.start()
	if write(dir+"/file", "stale") == nil {
		t.Error("the old mount wrote the volume")
	}
	r.release(id)
	eventually(t, "the block volume is cut off", func() bool {
		list, err := listDevices(r.ctx)
		return err == nil && len(list) == 0
	})
	r.want(codes.FailedPrecondition, r.stage(id, ext4)) // it could get the number of that device
	r.release(raw)
	r.beginsWith(r.use(id, ext4, false)+"/file", "good")
}

// TestPodGrowAndClone: a mounted volume grows, and a larger clone is mounted beside it.
func TestPodGrowAndClone(t *testing.T) {
	r := newPodRig(t)
	for kind, size := range map[string]int64{"ext4": 32 * mib, "xfs": 300 * mib} {
		use := capability(kind, oneWriter)
		id := r.create(request(kind, size, use))
		dir := r.use(id, use, false)
		r.ok(write(dir+"/file", kind))
		twice := &csi.CapacityRange{RequiredBytes: 2 * size}
		r.ok(errorOf(r.ControllerExpandVolume(r.ctx, &csi.ControllerExpandVolumeRequest{VolumeId: id, CapacityRange: twice})))
		r.ok(errorOf(r.NodeExpandVolume(r.ctx, &csi.NodeExpandVolumeRequest{VolumeId: id, VolumePath: dir, CapacityRange: twice})))
		r.largerThan(id, size)

		clone := r.create(cloneOf(id, request(kind+"-clone", 3*size, use)))
		dir = r.use(clone, use, true)
		r.beginsWith(dir+"/file", kind)
		r.largerThan(clone, 2*size)
		if err := write(dir+"/file", "x"); !errors.Is(err, syscall.EROFS) {
			t.Errorf("a write to a read-only target: %v", err)
		}
	}
}

// TestPodEncrypted: the next driver still has the key, and a shared clone takes writes of any size.
func TestPodEncrypted(t *testing.T) {
	r := newPodRig(t)
	r.secrets = map[string]string{"key": testKey}
	ext4, many := capability("ext4", oneWriter), capability("block", manyWriters)
	id := r.create(encrypted(request("secret", 32*mib, ext4)))
	dir := r.use(id, ext4, false)
	r.pod.stop(syscall.SIGKILL)
	r.pod.start()
	r.ok(write(dir+"/file", "secret"))
	r.release(id)
	r.beginsWith(r.use(id, ext4, false)+"/file", "secret")

	clone := r.create(cloneOf(id, encrypted(request("secret-clone", 32*mib, many))))
	r.ok(write(r.use(clone, many, false), "shared"))
	r.release(clone)
	r.beginsWith(r.use(clone, many, false), "shared")
}
