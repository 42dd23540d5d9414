package health

import (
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
