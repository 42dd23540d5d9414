package health

import (
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestGuestWithoutAnAgent(t *testing.T) {
	for _, c := range []struct {
		markedGuest string
		stuck       uint64
		want        Code
	}{{"web", 0, ""}, {"other", 0, NotQuiesced}, {"web", 1, GuestFrozen}} {
		m := &state.Map{Sessions: []*state.Session{{ID: 1}}, VDIs: []*state.VDI{
			{Name: "data", Settings: map[string]string{state.GuestSetting: "web"}, Unquiesced: &state.Unquiesced{Stuck: c.stuck}},
			{Name: "root", Settings: map[string]string{state.GuestSetting: c.markedGuest}, Attributes: []state.Attribute{{Key: []byte(noAgentAttribute)}}},
		}}
		var got Code
		for _, f := range guestFindings(m) {
			got = f.Code
		}
		if got != c.want {
			t.Errorf("%+v: the finding is %q", c, got)
		}
	}
}
