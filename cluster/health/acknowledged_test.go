package health

import (
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestAnAcknowledgedTokenAlertsAgainBeforeItExpires(t *testing.T) {
	const day = 24 * time.Hour
	start, m := time.Unix(1e9, 0), state.New()
	m.Access.Users = []*state.User{{Name: "u", Tokens: []state.UserToken{{Until: start.Add(20 * day)}}}}
	find := func(after time.Duration) Finding {
		return Assess(Facts{Now: start.Add(after), Map: m}).All(CredentialsExpire)[0]
	}
	f := find(0)
	m.Acknowledgements = []*state.Acknowledgement{{Code: string(f.Code), Subject: f.Subject.Label(), Extent: f.Extent, Time: start, Until: start.Add(30 * day)}}
	// An acknowledgement from the future was made with a wrong clock.
	for after, want := range map[time.Duration]bool{-time.Hour: false, -time.Minute: true, 12 * day: true, 14 * day: false, 20 * day: false} {
		if got := find(after).Acknowledged != nil; got != want {
			t.Errorf("after %v: acknowledged is %v", after, got)
		}
	}
}
