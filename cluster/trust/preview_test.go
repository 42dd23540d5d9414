package trust

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestAPreviewTriesATokenWithoutUsingIt(t *testing.T) {
	simulated(t, func(t *testing.T, r *rig, a *testNode) {
		b, token, late := r.blank("b"), a.token(), a.token()
		index := a.Map().Index
		p := must(token.Preview(t.Context(), r.net("b"), Newcomer{Addr: "b:7000", Gossip: "b:7946"}))
		if p.Cluster != "c" || len(p.Nodes) != 1 || !slices.Equal(p.Unreached, []string{"b:7946"}) || a.Map().Index != index {
			t.Errorf("%+v, index %d after %d", p, a.Map().Index, index)
		}
		refused := func(token Token, uuid, why string) {
			t.Helper()
			_, err := token.Preview(t.Context(), r.net("b"), Newcomer{UUID: uuid})
			if !errors.Is(err, state.ErrWrong) || !strings.Contains(err.Error(), why) {
				t.Errorf("got %v, want %q", err, why)
			}
		}
		refused(Token{ID: token.ID, Addr: token.Addr, secret: late.secret}, "", "is wrong")
		refused(Token{ID: "00000000", Addr: token.Addr, secret: token.secret}, "", "no such join token")
		must(b.Join(t.Context(), token))
		refused(token, "", "used up")
		refused(token, "a", "used up")
		must(token.Preview(t.Context(), r.net("b"), Newcomer{UUID: "b"})) // it may have missed the answer
		time.Sleep(2 * time.Minute)
		refused(late, "", "has expired")
	})
}

func TestAJoinRefusesTheNameOfAnotherMachine(t *testing.T) {
	for _, c := range []struct {
		name, boot string
		up, joins  bool
	}{
		{"HOST", "other", true, false},
		{"host", "same", true, true},
		{"host", "other", false, true},
		{"host2", "other", true, true},
	} {
		simulated(t, func(t *testing.T, r *rig, a *testNode) {
			b, token := r.blank("b"), a.token()
			r.locked(func() {
				m, n := *r.m, *r.m.Nodes[0]
				n.Name, n.Boot, n.Up = "host", "same", c.up
				m.Nodes, m.Raised = []*state.Node{&n}, 3 // the level of names
				r.m = &m
			})
			b.cfg.Name, b.cfg.Boot = c.name, c.boot
			if !c.joins {
				if _, err := b.Join(t.Context(), token); !errors.Is(err, state.ErrWrong) || !strings.Contains(err.Error(), "is named host too") {
					t.Errorf("%+v: %v", c, err)
				}
				b.cfg.Name = "renamed" // the token is still good
			}
			must(b.Join(t.Context(), token))
		})
	}
}

func TestTheStandingOfAStoppedNode(t *testing.T) {
	simulated(t, func(t *testing.T, r *rig, a *testNode) {
		b := r.join("b", a)
		b.stop()
		other := &rig{t: t, net: r.net}
		other.found("a:7001")
		keys := must(OpenSavedKeys("b", b.saved))
		expect := func(addr string, want Standing) {
			t.Helper()
			if got := keys.StandingAt(t.Context(), r.net("b"), addr); got != want {
				t.Errorf("at %s: got %d, want %d", addr, got, want)
			}
		}
		expect("a:7000", StandingMember)
		expect("a:7001", StandingStranger)
		expect("a:7002", StandingUnknown)
		r.remove(b)
		expect("a:7000", StandingRemoved)
	})
}
