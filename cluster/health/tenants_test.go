package health

import (
	"fmt"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestNoLargerQuotaOnFullDrives(t *testing.T) {
	c := newModel(t, 3, 4)
	c.do(state.Command{CreateVDI: &state.CreateVDI{Name: "acme.vm", Size: 1 << 30}})
	c.Map.Tenants = []*state.Tenant{{Name: "acme", Quota: state.Quota{VDIs: new(uint64(1))}}}
	for _, full := range []bool{false, true} {
		c.Reports[0].Drives[0].Full = full
		advice := Assess(c.Facts).Remedies(Key{QuotaNear, Subject{Kind: KindTenant, Name: "acme"}})[0].Text
		if strings.Contains(advice, "sheep tenant set acme") == full {
			t.Errorf("a drive is full: %v; the advice is %q", full, advice)
		}
	}
}

func TestAQuotaThatIsExceededIsWorse(t *testing.T) {
	c := newModel(t, 3, 4)
	c.Map.Tenants = []*state.Tenant{{Name: "acme", Quota: state.Quota{Stored: new(uint64(100))}}}
	for stored, want := range map[uint64]int{95: 1, 100: 1, 101: 2} {
		c.Map.Tenants[0].Holds = &state.Holdings{VDIs: stored}
		if f := Assess(c.Facts).Find(Key{QuotaNear, Subject{Kind: KindTenant, Name: "acme"}}); f == nil || f.Extent != want {
			t.Errorf("with %d bytes of 100: %+v", stored, f)
		}
	}
}

func TestOnlyAnExceededQuotaIsAWarning(t *testing.T) {
	c := newModel(t, 3, 4)
	for i := range 10 {
		name := fmt.Sprint("acme.vm", i)
		c.do(state.Command{CreateVDI: &state.CreateVDI{Name: name, Size: 1 << 20}})
	}
	for _, v := range c.Map.VDIs { // quotas need no index
		snapshot := *v
		snapshot.State, snapshot.SnapID, snapshot.ByTenant = state.Frozen, 1, true
		c.Map.VDIs = append(c.Map.VDIs, &snapshot)
	}
	c.Map.Tenants = []*state.Tenant{{Name: "acme", Holds: &state.Holdings{VDIs: 10}}}
	for limit, want := range map[uint64]Severity{11: Info, 10: Info, 9: Warning} {
		size := limit << 20
		for _, q := range []state.Quota{{Size: &size}, {VDIs: &limit}, {Snapshots: &limit}, {Stored: &limit},
			{Size: &size, VDIs: &limit, Snapshots: &limit, Stored: &limit}} {
			c.Map.Tenants[0].Quota = q
			if f := Assess(c.Facts).Find(Key{QuotaNear, Subject{Kind: KindTenant, Name: "acme"}}); f == nil || f.Severity != want {
				t.Errorf("with a quota of %s: %+v", q, f)
			}
		}
	}
}
