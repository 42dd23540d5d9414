package main

import (
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

func TestPrefixes(t *testing.T) {
	for p, valid := range map[prefix]bool{"": true, "acme.": true, "acme": false, ".": false, "a.b.": false, "fifteen-letters.": false} {
		if err := p.check(); valid != (err == nil) {
			t.Errorf("%q: %v", p, err)
		}
	}
	const claim = "pvc-0b1c5f6e-8a57-4f0e-9f57-0e6f1d3c2b1a"
	if id := prefix("fourteen-bytes.").volumeID(claim); id != "fourteen-bytes.csi-"+claim {
		t.Errorf("the name of a claim is hashed: %s", id)
	}
}

func tenantRig(t *testing.T) *rig {
	if *testPrefix == "" {
		t.Skip("needs a tenant: run tests/e2e/integrations/s181-tenant-platforms")
	}
	return newRig(t)
}

func TestQuota(t *testing.T) {
	r := tenantRig(t)
	use := capability("block", oneWriter)
	capacity := func() int64 {
		reply, err := r.GetCapacity(r.ctx, &csi.GetCapacityRequest{})
		r.ok(err)
		return reply.AvailableCapacity
	}
	trashed := func() (items []manage.TrashItem) {
		r.ok(withCluster(r.ctx, func(c *manage.Client) (err error) {
			items, err = c.Trash(r.ctx, "")
			return err
		}))
		return items
	}
	quota := capacity()
	id := r.create(request("first", mib, use))
	if got := capacity(); got != quota-mib {
		t.Errorf("%d bytes are available, and %d were before", got, quota)
	}
	before := len(trashed())
	r.want(codes.ResourceExhausted, errorOf(r.CreateVolume(r.ctx, request("large", quota, use))))
	r.want(codes.ResourceExhausted, errorOf(r.CreateVolume(r.ctx, cloneOf(id, request("large", quota, use)))))
	r.want(codes.ResourceExhausted, errorOf(r.ControllerExpandVolume(r.ctx, &csi.ControllerExpandVolumeRequest{VolumeId: id, CapacityRange: &csi.CapacityRange{RequiredBytes: quota + mib}})))
	if got := capacity(); got != quota-mib || len(trashed()) != before {
		t.Errorf("the refusals have left something: %d bytes are available, and the trash has %v", got, trashed())
	}
}

// A volume from before the tenant, or of another one, must not count as deleted.
func TestVolumesOfOthers(t *testing.T) {
	r := tenantRig(t)
	r.ok(r.delete("unknown"))
	for _, id := range []string{"csi-older", "other.csi-theirs"} {
		err := r.delete(id)
		if r.want(codes.FailedPrecondition, err); !strings.Contains(err.Error(), "--prefix="+*testPrefix) {
			t.Error(err)
		}
	}
	t.Setenv("SHEEP_TOKEN", "invalid")
	if code := status.Code(r.delete("unknown")); code != codes.Internal && code != codes.PermissionDenied {
		t.Errorf("with an invalid token: %v", code)
	}
}
