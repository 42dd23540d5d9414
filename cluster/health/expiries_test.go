package health

import (
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestIssuedCertificatesEndWithAWarning(t *testing.T) {
	const day = 24 * time.Hour
	now, token := time.Unix(1e9, 0), state.UserToken{Key: "key"}
	server := func(hosts string, left time.Duration) state.Issued {
		return state.Issued{Hosts: hosts, Until: now.Add(left)}
	}
	for name, c := range map[string]struct {
		issued []state.Issued
		want   string
	}{
		"far off":       {[]state.Issued{server("a", 31*day)}, ""},
		"soon":          {[]state.Issued{server("a", 5*day)}, "warning server a"},
		"just ended":    {[]state.Issued{server("a", -time.Hour)}, "warning server a"},
		"retired":       {[]state.Issued{server("a", -2*day)}, ""},
		"replaced":      {[]state.Issued{server("a,b", day), server("c,b,a", 300*day)}, ""},
		"shared name":   {[]state.Issued{server("a,b", day), server("aa,b", 300*day)}, "warning server a,b"},
		"client":        {[]state.Issued{{User: "u", Token: token.ID(), Until: now.Add(day)}}, "warning token key"},
		"deleted token": {[]state.Issued{{User: "u", Token: "gone", Until: now.Add(day)}}, ""},
	} {
		m := state.New()
		m.Trust, m.Access.Users = &state.Trust{Issued: c.issued}, []*state.User{{Name: "u", Tokens: []state.UserToken{token}}}
		var got []string
		for _, f := range Assess(Facts{Now: now, Map: m}).All(CredentialsExpire) {
			got = append(got, string(f.Severity)+" "+f.Subject.Label())
		}
		if strings.Join(got, "; ") != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
