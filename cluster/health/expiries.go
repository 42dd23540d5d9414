package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const (
	// expiryWarning leaves time to hand out new credentials.
	expiryWarning = 30 * 24 * time.Hour
	// expiredShown is how long a token or an issued certificate stays a finding after its end,
	// which may be intended.
	expiredShown = 24 * time.Hour
)

// reminders are the times before the end at which the finding counts as worse.
var reminders = []time.Duration{7 * 24 * time.Hour, 24 * time.Hour, 0}

// Expiry is the end of a certificate.
type Expiry struct {
	Of    string    `json:"of" enum:"node,authority,nbd,api"`
	Until time.Time `json:"until"`
}

// renewals say what each kind of certificate is, and how to renew it.
var renewals = map[string]struct{ what, next string }{
	"node":      {"the certificate of ", "nodes renew theirs by themselves: check its clock and its log"},
	"authority": {"the certificate authority of ", "replace it with `sheep cluster rotate-ca`"},
	"nbd":       {"the NBD certificate of ", "replace the files in its --nbd-tls-dir"},
	"api":       {"the certificate for the page and the API of ", "replace the file of its --api-cert"},
}

// findExpiries makes one finding for each certificate that ends soon, and for each such token that
// is its user's last or is still in use. It names a token and not its user, because readers may not
// know the names of other users.
func (v *View) findExpiries() {
	find := func(about Subject, what, next string, until time.Time) {
		left := until.Sub(v.Now)
		text := what + " expires in " + Span(left)
		if left <= 0 {
			text = what + " expired " + Span(-left) + " ago"
		}
		if left < expiryWarning {
			passed := slices.DeleteFunc(slices.Clone(reminders), func(d time.Duration) bool { return left > d })
			v.observe(Finding{Key: Key{CredentialsExpire, about}, Text: text, Extent: len(passed), Remedies: Advice(next)})
		}
		if left <= 0 && about.Kind == KindCertificate { // clients are refused
			v.Find(Key{CredentialsExpire, about}).Severity = Critical
		}
	}
	for _, p := range v.peers(func(r *Report) bool { return len(r.Expiries) > 0 }) {
		for _, x := range p.Report.Expiries {
			about, whose := Subject{KindCertificate, p.ID, x.Of}, p.Addr
			if x.Of == "authority" { // all nodes report the same one
				about.Node, whose = 0, "the cluster"
			}
			if r, known := renewals[x.Of]; known {
				find(about, r.what+whose, r.next, x.Until)
			}
		}
	}
	inUse := map[string]bool{}
	for _, p := range v.peers(func(r *Report) bool { return len(r.TokensInUse) > 0 }) {
		for _, id := range p.Report.TokensInUse {
			inUse[id] = true
		}
	}
	for _, u := range v.Map.Access.Users {
		last, ends := LastToken(u)
		for _, t := range u.Tokens {
			about, whose := Subject{Kind: KindToken, Name: t.ID()}, "`sheep access token list` names the user of token "+t.ID()
			switch {
			case v.Stale || t.Until.IsZero() || v.Now.Sub(t.Until) >= expiredShown:
			case ends && t.Key == last.Key:
				find(about, "the last token of a user", whose+"; if it still needs access, give it a new one from `sheep access token create USER`", t.Until)
			case inUse[t.ID()]:
				find(about, "a token that is still in use", whose+"; restart its programs with a newer token, and then run `sheep access token delete USER "+t.ID()+"`", t.Until)
			}
		}
	}
	if v.Stale {
		return
	}
	for _, c := range Issued(v.Map, v.Now.Add(-expiredShown), v.Now.Add(expiryWarning)) {
		if token := (Subject{Kind: KindToken, Name: c.Token}); c.User == "" {
			find(Subject{Kind: KindServer, Name: c.Hosts}, "the certificate of the NBD server "+c.Hosts,
				"if that server is still in use, run `sheep access certificate DIR --server "+state.Quote(c.Hosts)+"` there, with its --tls-dir as DIR", c.Until)
		} else if v.Find(Key{CredentialsExpire, token}) == nil {
			find(token, "the certificate of an NBD client", "run `sheep access certificate DIR` again with token "+c.Token, c.Until)
		}
	}
}

// Issued returns the certificates from `sheep access certificate` that end between two times. It
// leaves out a server's if a later one has all its hosts.
func Issued(m *state.Map, from, to time.Time) (list []state.Issued) {
	if m.Trust == nil {
		return nil
	}
	for _, c := range m.Trust.Issued {
		replaces := func(later state.Issued) bool {
			lacks := func(host string) bool { return !strings.Contains(","+later.Hosts+",", ","+host+",") }
			return c.User == "" && later.User == "" && later.Until.After(c.Until) && !slices.ContainsFunc(strings.Split(c.Hosts, ","), lacks)
		}
		if c.Until.Before(to) && m.StillValid(c, from) && !slices.ContainsFunc(m.Trust.Issued, replaces) {
			list = append(list, c)
		}
	}
	return list
}

// LastToken returns the token with which a user loses its access, if that ever happens.
func LastToken(u *state.User) (last state.UserToken, ends bool) {
	for _, t := range u.Tokens {
		if t.Until.IsZero() {
			return t, false
		}
		if t.Until.After(last.Until) {
			last = t
		}
	}
	return last, len(u.Tokens) > 0
}

// Span writes a duration with a suitable unit.
func Span(d time.Duration) string {
	switch {
	case d < 10*time.Millisecond:
		return fmt.Sprintf("%.2f ms", d.Seconds()*1000)
	case d < time.Second:
		return fmt.Sprintf("%.0f ms", d.Seconds()*1000)
	case d < 2*time.Minute:
		return fmt.Sprintf("%.1f s", d.Seconds())
	case d < 2*time.Hour:
		return fmt.Sprintf("%.0f minutes", d.Minutes())
	case d < 48*time.Hour:
		return fmt.Sprintf("%.0f hours", d.Hours())
	}
	return fmt.Sprintf("%.0f days", d.Hours()/24)
}
