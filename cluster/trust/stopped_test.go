package trust

import (
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestSpareCredentialsStandInForAStoppedNode(t *testing.T) {
	a := onLoopback(t)
	b := (&testNode{r: a.r, name: "b", cutOff: true}).start("127.0.0.1:0")
	must(b.Join(t.Context(), a.token()))
	spare := b.RootCredentials()
	b.stop()
	says(t, spare.Others(), a.cfg.Addr)

	d := NewDialer(DialerConfig{Spare: spare})
	d.Follow(a.Map()) // otherwise it would ask a, which is on this machine too
	says(t, a.sees(d, http), "root on node b")

	// A running node of the machine comes first.
	says(t, a.sees(NewDialer(DialerConfig{Spare: spare}), http), "root on node a")

	d = NewDialer(DialerConfig{Spare: spare})
	d.Follow(a.Map())
	a.r.agree(&state.Command{Trust: &state.TrustChange{Expel: "b"}})
	if seen := a.sees(d, http); strings.HasSuffix(seen, "root on node b") {
		t.Errorf("after the removal of b, a sees %s", seen)
	}
}
