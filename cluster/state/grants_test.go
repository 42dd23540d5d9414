package state

import (
	"fmt"
	"strings"
	"testing"
)

var idA, idB = strings.Repeat("a", 32), strings.Repeat("b", 32)

func newGrantCluster(t *testing.T) *portalCluster {
	c := newPortalCluster(t, "", "", "")
	c.do(Command{Raise: &Raise{Level: 5, Members: c.members()}})
	return c
}

// tell has a portal report one host, which is connected there if the news has an ID.
func (c *portalCluster) tell(id NodeID, host string, news HostReport) {
	c.t.Helper()
	news.NQN, news.Inc = host, c.export().Host(host).Inc
	r := PathReport{UUID: c.export().UUID, News: []HostReport{news}}
	for _, h := range c.export().Hosts {
		if h.NQN == host && news.ID != "" || h.NQN != host && h.Paths[c.export().Slot(id)] {
			r.Hosts = append(r.Hosts, h.NQN)
		}
	}
	c.do(Command{ReportPaths: &ReportPaths{By: c.m.Current(id), Exports: []PathReport{r}}})
}

// granted grants db to a host, and returns the name of its subsystem.
func (c *portalCluster) granted(host string) string {
	c.t.Helper()
	c.do(c.grant("db", host))
	name := c.export().NQNFor(c.export().Host(host))
	if x, _ := c.m.GrantOf(name, host); x != c.export() || c.m.ExportByNQN(name) != x {
		c.t.Fatalf("%s is not found", name)
	}
	return name
}

// fence revokes a host that is connected.
func (c *portalCluster) fence(host string) {
	c.tell(0, host, HostReport{ID: idA})
	c.do(revoke(host))
	c.tell(0, host, HostReport{Lost: true})
}

func TestNV10OnlyAHostThatHasShutDownKeepsItsIdentity(t *testing.T) {
	news := map[byte]HostReport{'+': {ID: idA}, '-': {ShutDown: true}, '!': {Lost: true}}
	for steps, keeps := range map[string]bool{
		"":                  true,
		"+0 +1 -1 -0":       true,
		"+0 +1 !1 +1 -1 -0": true,
		"+0 revoke -0":      true, // the revocation overtakes the report
		"+0 revoke !0":      false,
		"+0 !0":             false,
		"+0 +1 !1 -0":       false,
		"+0 +1 !1 -0 +0 -0": false,
		"+0 +1 restart -0":  false,
		"+0 +1 replace -0":  false,
	} {
		c := newGrantCluster(t)
		first := c.granted(hostA)
		for step := range strings.FieldsSeq(steps) {
			switch step {
			case "revoke":
				c.do(revoke(hostA))
			case "restart":
				c.m, _ = restarted(t, c.m, 1, nil)
			case "replace":
				c.do(Command{SetPortal: &SetPortal{By: c.m.Current(1)}})
			default:
				c.tell(NodeID(step[1]-'0'), hostA, news[step[0]])
			}
		}
		c.do(revoke(hostA))
		if next := c.granted(hostA); (next == first) != keeps {
			t.Errorf("after %q, %s has become %s", steps, first, next)
		}
		if x, _ := c.m.GrantOf(first, hostA); (x != nil) != keeps {
			t.Errorf("after %q, the first name finds %+v", steps, x)
		}
	}
}

func TestNV10ASpentGrantFollowsItsVDI(t *testing.T) {
	c := newGrantCluster(t)
	seen := map[string]bool{}
	for i, change := range []func(){
		func() { c.m = frozen(t, c.m, "db", "two") },
		func() { c.do(Command{Rollback: &Rollback{Name: "db", Snap: "one"}}) },
		func() {
			was := c.m.Working("db").Vid
			if c.m, _ = c.m.Apply(c.m.Index+1, &Command{Rollback: &Rollback{Name: "db", Undo: true}}); c.m.Working("db").Vid == was {
				t.Fatal("the rollback was not undone")
			}
		},
		func() {
			for i := range 2 * knownGrantsMax {
				c.granted(fmt.Sprint(hostB, i))
				c.fence(fmt.Sprint(hostB, i))
			}
		},
	} {
		seen[c.granted(hostA)] = true
		c.fence(hostA)
		if change(); seen[c.granted(hostA)] {
			t.Errorf("change %d has brought an old identity back", i)
		}
	}
	if n := len(c.m.Working("db").Grants); n > knownGrantsMax {
		t.Errorf("the VDI remembers %d hosts", n)
	}
}

func TestNV10GrantsFromBelowLevelFive(t *testing.T) {
	const gone, idle = hostA + "-gone", hostA + "-idle"
	c := newPortalCluster(t, "", "", "")
	first := c.granted(gone)
	c.do(revoke(gone))
	c.granted(hostA)
	c.granted(idle)
	c.report(0, hostA)
	c.do(Command{Raise: &Raise{Level: 5, Members: c.members()}})
	if c.granted(hostA) != first || c.granted(idle) != first || c.export().Host(idle).Lost() {
		t.Fatalf("the raise has changed grants: %+v", c.export())
	}
	c.tell(0, hostA, HostReport{ShutDown: true})
	for host, keeps := range map[string]bool{hostA: true, idle: false, gone: false} {
		if c.do(revoke(host)); (c.granted(host) == first) != keeps {
			t.Errorf("%s keeps its identity: %v", host, !keeps)
		}
	}
}

func TestNV11TheFirstMachineKeepsTheGrant(t *testing.T) {
	c := newGrantCluster(t)
	c.granted(hostA)
	c.tell(0, hostA, HostReport{ID: idA})
	c.tell(0, hostA, HostReport{ShutDown: true})
	if c.tell(1, hostA, HostReport{ID: idB}); c.export().Host(hostA).ID != idA {
		t.Errorf("a second machine has taken the grant: %+v", c.export())
	}
	bad := PathReport{UUID: c.export().UUID, News: []HostReport{{NQN: hostA, ID: "x"}}}
	refused(t, c.m, Command{ReportPaths: &ReportPaths{By: c.m.Current(0), Exports: []PathReport{bad}}}, Invalid, "host ID")
}

func TestSecretsInUseOutlastManyRenewals(t *testing.T) {
	c := newGrantCluster(t)
	c.do(Command{Trust: &TrustChange{Found: &Founding{Authority: []byte("ca"), Secret: "s", Founder: NodeKey{UUID: "node0", Key: []byte("k")}}}})
	c.granted(hostA)
	var used []uint64
	for i := range 10 {
		if i%3 == 2 {
			used = append(used, c.m.SecretOf(hostA).Version())
			c.tell(NodeID(i/3), hostA, HostReport{ID: idA, Secret: used[i/3]})
		}
		c.do(Command{RenewHostSecret: &RenewHostSecret{Host: []string{hostA, ""}[i%2]}})
	}
	kept := map[uint64]bool{}
	for _, s := range c.export().Host(hostA).Former {
		kept[s.Version()] = true
	}
	if !kept[used[0]] || !kept[used[1]] || !kept[used[2]] {
		t.Errorf("the paths use %v, and %v work", used, kept)
	}
	if c.do(Command{EndOldSecrets: &EndOldSecrets{Host: hostB}}); !c.export().Host(hostA).OldSecretsWork() {
		t.Error("another host's end has ended them")
	}
	if c.do(Command{EndOldSecrets: &EndOldSecrets{}}); c.export().Host(hostA).OldSecretsWork() {
		t.Error("they work after their end")
	}
}

func TestOnlyNewExportsHavePhysicalBlocksOf4KiB(t *testing.T) {
	for _, fresh := range []bool{false, true} {
		c := newPortalCluster(t, "", "", "")
		const host = "nqn.2026-12.test:host"
		if !fresh {
			c.granted(host)
		}
		c.do(Command{Raise: &Raise{Level: 5, Members: c.members()}})
		for range 2 {
			c.granted(host)
			if got := c.m.Working("db").Physical4K; got != fresh {
				t.Errorf("first granted at level 5: %t, but Physical4K is %t", fresh, got)
			}
			c.do(revoke(host))
		}
	}
}
