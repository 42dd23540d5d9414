package monitor

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

func TestCauses(t *testing.T) {
	dial := func(err error) error { return &manage.ConnError{Err: &net.OpError{Op: "dial", Net: "tls", Err: err}} }
	refusal := func(err error) error { return manage.Refuse(manage.ErrUnauthenticated, "", "access denied: %v", err) }
	const here, moved = "10.0.0.3:7000", "10.0.1.3:7000"
	type known = health.Evidence
	for i, c := range []struct {
		err error
		known
		kind string
	}{
		{dial(fmt.Errorf("%w (2020)", trust.ErrExpired)), known{}, manage.WrongClock},
		{refusal(trust.ErrExpired), known{Agreed: true}, manage.WrongClock},
		{refusal(errors.New("the certificate is not valid before 2030: check the clocks")), known{}, manage.WrongClock},
		{dial(trust.ErrForeign), known{}, manage.WrongCertificate},
		{refusal(trust.ErrUnlisted), known{}, manage.WrongCertificate},
		{dial(syscall.ECONNREFUSED), known{Level: 2, Required: 3}, manage.WrongLevel},
		{dial(syscall.ETIMEDOUT), known{Gossip: here, Silent: time.Minute}, manage.WrongAddress},
		{dial(syscall.ECONNREFUSED), known{Gossip: moved, Silent: time.Minute}, manage.WrongAddress},
		{dial(syscall.ECONNREFUSED), known{Gossip: here, Silent: 5 * time.Second}, ""}, // it has just died
		{dial(syscall.ECONNREFUSED), known{Silent: time.Hour, Level: 3, Required: 3}, ""},
		{nil, known{Gossip: here, Silent: time.Hour}, ""},
	} {
		c.Addr = here
		c.Failure, c.Refusal = failureOf(c.err)
		if cause := cmp.Or(c.Cause(), new(health.Cause)); cause.Kind != c.kind || (cause.Next == "") != (c.kind == "") {
			t.Errorf("case %d: %+v", i, cause)
		}
	}
}

func TestAddressesInTextGetNames(t *testing.T) {
	labels := manage.Labels{"10.0.0.1:7000": "a", "[fd00::2]:7000": "b"}
	const text = "10.0.0.1:7000: see [fd00::2]:7000, 110.0.0.1:7000 and 10.0.0.1:70001; run `sheep -a 10.0.0.1:7000`"
	const labelled = "a (10.0.0.1:7000): see b ([fd00::2]:7000), 110.0.0.1:7000 and 10.0.0.1:70001; run `sheep -a 10.0.0.1:7000`"
	for given, want := range map[string]string{
		text:                           "a: see b, 110.0.0.1:7000 and 10.0.0.1:70001; run `sheep -a 10.0.0.1:7000`",
		labelled:                       "a: see b, 110.0.0.1:7000 and 10.0.0.1:70001; run `sheep -a 10.0.0.1:7000`",
		"it waits (for 10.0.0.1:7000)": "it waits (for a)",
		"ca (10.0.0.1:7000) is old":    "ca (10.0.0.1:7000) is old",
	} {
		if got := labels.Spell(given); got != want {
			t.Errorf("%q is spelled %q", given, got)
		}
	}
}
