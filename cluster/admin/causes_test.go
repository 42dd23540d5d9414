package admin

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

func TestCauses(t *testing.T) {
	dial := func(err error) error { return &ConnError{Err: &net.OpError{Op: "dial", Net: "tls", Err: err}} }
	refusal := func(err error) error { return refuse(ErrUnauthenticated, "access denied: %v", err) }
	here, moved := &Peer{Addr: "10.0.0.3:7000"}, &Peer{Addr: "10.0.1.3:7000"}
	for i, c := range []struct {
		evidence
		kind string
	}{
		{evidence{err: dial(fmt.Errorf("%w (2020)", trust.ErrExpired))}, manage.WrongClock},
		{evidence{err: refusal(trust.ErrExpired), agreed: true}, manage.WrongClock},
		{evidence{err: refusal(errors.New("the certificate is not valid before 2030: check the clocks"))}, manage.WrongClock},
		{evidence{err: dial(trust.ErrForeign)}, manage.WrongCertificate},
		{evidence{err: refusal(trust.ErrUnlisted)}, manage.WrongCertificate},
		{evidence{err: dial(syscall.ECONNREFUSED), level: 2, required: 3}, manage.WrongLevel},
		{evidence{err: dial(syscall.ETIMEDOUT), gossip: here, silent: time.Minute}, manage.WrongAddress},
		{evidence{err: dial(syscall.ECONNREFUSED), gossip: moved, silent: time.Minute}, manage.WrongAddress},
		{evidence{err: dial(syscall.ECONNREFUSED), gossip: here, silent: 5 * time.Second}, ""}, // it has just died
		{evidence{err: dial(syscall.ECONNREFUSED), silent: time.Hour, level: 3, required: 3}, ""},
		{evidence{gossip: here, silent: time.Hour}, ""},
	} {
		f := situation(func(f *facts) { f.down(2) })
		cause := c.cause(&f.nodes[2])
		f.nodes[2].Cause = cause
		d := diagnose(f)
		down := strings.Contains(d.text, "is down") || strings.Contains(d.next, "start 10")
		if cause == nil != (c.kind == "") || cause != nil && (cause.Kind != c.kind || down || !strings.Contains(d.text, cause.Text) || d.next != cause.Next) {
			t.Errorf("case %d: %+v, %+v", i, cause, d)
		}
	}
}

func TestNobodyIsToldToStartNodesThatRun(t *testing.T) {
	clock := &manage.Cause{Kind: manage.WrongClock, Text: "its clock is wrong", Next: "correct the clock"}
	wrongClocks := func(f *facts) {
		for i := 1; i < 3; i++ {
			f.nodes[i].Self, f.nodes[i].Cause = nil, clock
		}
	}
	for want, change := range map[string]func(f *facts){
		"run `sheep cluster format` again": func(f *facts) {},
		"being formatted by 10.0.0.2:7000": func(f *facts) { f.nodes[1].Self.Formatting = true },
		"was interrupted, run it again":    func(f *facts) { f.voters = nil },
		"enough of its nodes run":          func(f *facts) { f.nodes[1].Self.Formatted = true },
		"10.0.0.2:7000, 10.0.0.3:7000 cannot be used: its clock is wrong": func(f *facts) {
			f.formatted = true
			wrongClocks(f)
		},
		"can use only 1 of the 3 voters": func(f *facts) {
			f.m = situation(func(*facts) {}).m
			wrongClocks(f)
		},
		"sheep cluster rescue": func(f *facts) {
			f.m = situation(func(*facts) {}).m
			wrongClocks(f)
			f.nodes[2].Cause = &manage.Cause{Kind: manage.WrongAddress, Text: "no identity", Next: "mount it"}
		},
	} {
		f := situation(func(f *facts) {})
		f.m, f.self, f.lease = state.New(), "a", false
		for i := range f.nodes {
			f.nodes[i].Self = &Self{Level: 3}
		}
		change(f)
		if d := diagnose(f); !strings.Contains(d.text+d.next, want) || d.next == "" || strings.HasPrefix(d.next, "start") {
			t.Errorf("%s: %+v", want, d)
		}
	}
}

func TestAddressesInTextGetNames(t *testing.T) {
	labels := manage.Labels{"10.0.0.1:7000": "a", "[fd00::2]:7000": "b"}
	const text = "10.0.0.1:7000: see [fd00::2]:7000, 110.0.0.1:7000 and 10.0.0.1:70001; run `sheep -a 10.0.0.1:7000`"
	const want = "a (10.0.0.1:7000): see b ([fd00::2]:7000), 110.0.0.1:7000 and 10.0.0.1:70001; run `sheep -a 10.0.0.1:7000`"
	if got := labels.Apply(labels.Apply(text)); got != want {
		t.Errorf("got %q", got)
	}
}
