package access

import (
	"crypto/x509"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

func TestTokensInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		host := s.user("host", state.Client, time.Now().Add(time.Hour))
		id := state.UserToken{Key: host.Key}.ID()
		want := func(when string, ids ...string) {
			t.Helper()
			if got := s.TokensInUse(); !slices.Equal(got, ids) {
				t.Errorf("%s: %q, want %q", when, got, ids)
			}
		}
		s.Rights(s.m, s.ann) // hers never expires
		s.Rights(s.m, &Caller{Identity: trust.Identity{Kind: trust.Client, Name: "host", Key: "made up"}})
		want("before its first use")
		s.Rights(s.m, host)
		want("after a request", id)
		time.Sleep(inUseFor)
		want("later")

		host.Cert = new(x509.Certificate)
		forget := s.NoteClient(host, "mine")
		time.Sleep(2 * time.Hour)
		want("with an idle NBD client", id)
		forget()
		time.Sleep(inUseFor)
		want("after it has left")

		if _, err := s.Rights(s.m, host); err == nil {
			t.Error("the token has not expired")
		}
		want("while a program is refused", id)
	})
}
