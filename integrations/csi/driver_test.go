package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestSnapshotOutlivesItsVolume(t *testing.T) {
	r := newRig(t)
	use := capability("block", oneWriter)
	id := r.create(request("--a name: with/ä", mib, use))
	fill := exec.Command("sheep", "vdi", "write", id)
	fill.Stdin = strings.NewReader(strings.Repeat("data", 128))
	r.ok(fill.Run())
	s, err := r.CreateSnapshot(r.ctx, &csi.CreateSnapshotRequest{Name: "1", SourceVolumeId: id})
	r.ok(err)
	r.ok(r.delete(s.Snapshot.SnapshotId)) // this is no volume
	r.ok(errorOf(r.DeleteSnapshot(r.ctx, &csi.DeleteSnapshotRequest{SnapshotId: id + ":"})))
	r.ok(errorOf(findVolume(r.ctx, id)))
	r.ok(r.delete(id))
	r.create(request("--a name: with/ä", mib, use))

	req := request("restored", 2*mib, use)
	from := &csi.VolumeContentSource_SnapshotSource{SnapshotId: s.Snapshot.SnapshotId}
	req.VolumeContentSource = &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Snapshot{Snapshot: from}}
	r.create(req)
	r.ok(errorOf(r.DeleteSnapshot(r.ctx, &csi.DeleteSnapshotRequest{SnapshotId: from.SnapshotId})))
	if data, err := run(r.ctx, "sheep", "vdi", "read", r.create(req)); len(data) != 2*mib || string(data[:4]) != "data" {
		t.Errorf("restored %d bytes, %.4q: %v", len(data), data, err)
	}
	r.want(codes.AlreadyExists, errorOf(r.CreateVolume(r.ctx, request("restored", 2*mib, use))))
}

func TestInterruptedClone(t *testing.T) {
	r := newRig(t)
	use := capability("block", oneWriter)
	req := cloneOf(r.create(request("source", mib, use)), request("clone", 2*mib, use))
	o, err := parseOrder(req, prefix(*testPrefix))
	r.ok(err)
	r.ok(o.makeVDI(r.ctx))
	if v, err := findVolume(r.ctx, r.create(req)); v.Size != 2*mib {
		t.Errorf("the clone has %d bytes: %v", v.Size, err)
	}
	if left, err := listVDIs(r.ctx, vdi.isSnapshot, o.fromVolume); err != nil || len(left) > 0 {
		t.Errorf("snapshots are left: %v, %v", left, err)
	}
}

func TestRefusalsLeaveNothing(t *testing.T) {
	r := newRig(t)
	req := request("bad", mib, capability("block", oneWriter))
	for _, req.Parameters = range []map[string]string{{"iops": "many"}, {"copies": "0"}, {"copies": "4:0"}, {"compress": "maybe"}, {"colour": "red"}, {"class": "Fast!"}, {"encrypted": "maybe"}} {
		r.want(codes.InvalidArgument, errorOf(r.CreateVolume(r.ctx, req)))
	}
	r.want(codes.InvalidArgument, errorOf(r.CreateVolume(r.ctx, request("bad", mib, capability("ext4", manyWriters)))))
	req.Parameters = nil
	req.AccessibilityRequirements = &csi.TopologyRequirement{Requisite: []*csi.Topology{{Segments: map[string]string{topologyKey: "other"}}}}
	r.want(codes.ResourceExhausted, errorOf(r.CreateVolume(r.ctx, req)))
	r.want(codes.NotFound, errorOf(findVolume(r.ctx, *testPrefix+"csi-bad")))
}

func TestSecondNode(t *testing.T) {
	r := newRig(t)
	for mode, code := range map[csi.VolumeCapability_AccessMode_Mode]codes.Code{oneWriter: codes.FailedPrecondition, manyReaders: codes.OK, manyWriters: codes.OK} {
		use := capability("block", mode)
		id := r.create(request(mode.String(), mib, use))
		r.ok(r.assign(id, "other-"+r.nodeID, use))
		r.want(code, r.assign(id, r.nodeID, use))
		r.want(code, r.stage(id, use))
		r.want(codes.FailedPrecondition, r.delete(id))
	}
}

func TestGroupSnapshot(t *testing.T) {
	r := newRig(t)
	use := capability("block", oneWriter)
	req := &csi.CreateVolumeGroupSnapshotRequest{Name: "g", SourceVolumeIds: []string{r.create(request("log", mib, use)), r.create(request("data", mib, use))}}
	r.ok(errorOf(r.CreateVolumeGroupSnapshot(r.ctx, req)))
	g, err := r.CreateVolumeGroupSnapshot(r.ctx, req)
	if r.ok(err); len(g.GroupSnapshot.Snapshots) != 2 {
		t.Errorf("got %v", g)
	}
	req.SourceVolumeIds = req.SourceVolumeIds[:1]
	r.want(codes.AlreadyExists, errorOf(r.CreateVolumeGroupSnapshot(r.ctx, req)))
	r.ok(errorOf(r.DeleteVolumeGroupSnapshot(r.ctx, &csi.DeleteVolumeGroupSnapshotRequest{GroupSnapshotId: g.GroupSnapshot.GroupSnapshotId})))
	r.want(codes.NotFound, errorOf(findGroup(r.ctx, g.GroupSnapshot.GroupSnapshotId, nil)))
}

func TestDataIsNotFormatted(t *testing.T) {
	r := newRig(t)
	ext4 := capability("ext4", oneWriter)
	id := r.create(request("precious", 4*mib, ext4))
	device := filepath.Join(r.dir, id)
	r.ok(os.WriteFile(device, []byte("precious"), 0o600))
	r.want(codes.FailedPrecondition, r.stage(id, ext4))
	r.beginsWith(device, "precious")
	r.want(codes.NotFound, errorOf(r.NodeGetVolumeHealth(r.ctx, &csi.NodeGetVolumeHealthRequest{VolumeId: id})))

	v, err := findVolume(r.ctx, id)
	r.ok(err)
	for _, copied := range []string{"ext4", vdi{Cluster: "other", Identity: v.Identity}.scope(), vdi{Cluster: v.Cluster}.scope()} {
		r.ok(setAttribute(r.ctx, id, formattingKey, copied))
		r.want(codes.FailedPrecondition, r.stage(id, ext4))
		r.beginsWith(device, "precious")
	}

	r.ok(setAttribute(r.ctx, id, formattingKey, v.scope())) // as after an interrupted mkfs
	r.use(id, ext4, false)
	r.release(id)

	r.ok(write(device, "boot sector")) // which mkfs would clear
	r.ok(setAttribute(r.ctx, id, formattingKey, v.scope()))
	r.use(id, ext4, false)
	r.release(id)
	r.beginsWith(device, "boot sector")
	if v, err = findVolume(r.ctx, id); err != nil || v.Attributes[formattingKey] != "" {
		t.Errorf("a complete file system keeps its mark: %v", err)
	}
	r.want(codes.FailedPrecondition, r.stage(id, capability("xfs", oneWriter)))
}

func FuzzSize(f *testing.F) {
	for _, s := range [][2]int64{{0, 0}, {1, 0}, {0, 1}, {513, 1000}, {-1, 0}, {1<<63 - 1, 0}, {0, 5000}} {
		f.Add(s[0], s[1])
	}
	f.Fuzz(func(t *testing.T, required, limit int64) {
		size, err := sizeFor(&csi.CapacityRange{RequiredBytes: required, LimitBytes: limit}, 0, sectorBytes)
		if err == nil && (size < max(required, 1) || size%sectorBytes != 0 || size > maxBytes || limit != 0 && size > limit) {
			t.Errorf("%d to %d gives %d", required, limit, size)
		}
	})
}

func FuzzText(f *testing.F) {
	for _, s := range []string{"", "pvc-1", "../a:b\n", "-3", "\x00\x00x", "unix:///a", "tcp://0.0.0.0:1", strings.Repeat("x", 56), strings.Repeat("x", 128)} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if name := safeName(text); strings.ContainsAny(name, "/:\n\x00") || len(namePrefix+name+":"+groupPrefix+name) > 128 {
			t.Errorf("the name is %q", name)
		}
		for _, p := range []prefix{"", "a.", "fourteen-bytes.", prefix(text)} {
			id := p.volumeID(text)
			if p.check() == nil && (state.CheckNewName(id) != nil || len(id+":"+groupPrefix+safeName(text)) > 128 || !p.hasVolume(vdi{Name: id})) {
				t.Errorf("the id is %q", id)
			}
		}
		if p, err := parseParameters(map[string]string{"copies": text}, nil); err == nil && p.copies < 1 && p.code == "" {
			t.Errorf("%d copies", p.copies)
		}
		if network, address, _ := parseEndpoint(text); network == "tcp" && strings.HasPrefix(address, "0.") {
			t.Errorf("it would listen at %s", address)
		}
		if identify([]byte(text)) == blank && strings.Trim(text, "\x00") != "" {
			t.Error("data counts as blank")
		}
	})
}
