package main

import (
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestTheAdviceToAttachFollowsTheGrant(t *testing.T) {
	for pattern, want := range map[string]string{"a": "-r -c /dev/nbd0 a", "a:one": "-r -c /dev/nbd0 a:one", "a:gone": ""} {
		for _, tenant := range []string{"", "acme"} {
			d := vdiDetails{family: state.New().View(&state.User{Name: "u", Tenant: tenant, Grants: []state.Grant{{Pattern: pattern}}})}
			d.Name, d.Snapshots = "a", []manage.Snapshot{{ID: 1, Tag: "one", Export: "a:one"}, {ID: 2, Tag: "two", Export: "a:two"}}
			if _, got, _ := strings.Cut(strings.Join(d.attachLines("a", ""), ""), "machine: sheep-nbd "); got != want {
				t.Errorf("%s for the tenant %q: got %q, want %q", pattern, tenant, got, want)
			}
		}
	}
}

func TestALockOfANodeHasItsName(t *testing.T) {
	locks := []manage.Lock{{Owner: "10.0.0.1:7000"}, {Owner: "10.0.0.2:7000"}}
	nameOwners(&state.Map{Nodes: []*state.Node{{Name: "one", Addr: "10.0.0.1:7000"}, {ID: 1, Addr: "10.0.0.2:7000"}}}, locks)
	if locks[0].Owner != "one" || locks[1].Owner != "10.0.0.2:7000" {
		t.Errorf("got %+v", locks)
	}
}
