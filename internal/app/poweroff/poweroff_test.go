package poweroff

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const never = time.Hour

// site is three machines as machine a sees them. All times count from a's call of Linger.
type site struct {
	spare      bool
	guest      manage.Guest // that depends on a
	lock       manage.Lock
	closes     time.Duration    // the lock ends
	announces  [2]time.Duration // of b and c
	quorumLost time.Duration

	start time.Time
}

func (s *site) OKToStop(ctx context.Context, _ manage.StopRequest) (manage.StopCheck, error) {
	if time.Since(s.start) >= s.quorumLost {
		<-ctx.Done()
	}
	return manage.StopCheck{OK: s.spare, Guests: []manage.Guest{s.guest}}, ctx.Err()
}

func (s *site) ListLocks(context.Context, struct{}) ([]manage.Lock, error) {
	if time.Since(s.start) >= s.closes {
		return nil, nil
	}
	return []manage.Lock{s.lock}, nil
}

func (s *site) Nodes(context.Context) (nodes []manage.Node, _ error) {
	for i, at := range []time.Duration{0, s.announces[0], s.announces[1]} {
		host := string(rune('a' + i))
		nodes = append(nodes, manage.Node{Host: host, Port: 7000, Self: &manage.Self{Hostname: host}})
		if time.Since(s.start) >= at {
			nodes[i].Maintenance = &state.Maintenance{Restart: true}
		}
	}
	return nodes, nil
}

func TestLinger(t *testing.T) {
	const s, limit = time.Second, 6 * time.Minute
	on := func(host string) manage.Lock { return manage.Lock{Name: "vm", Owner: "sheep-nbd 1 on " + host} }
	type at = [2]time.Duration
	for _, c := range []struct {
		name string
		site site
		want time.Duration
	}{
		{"one machine of a healthy cluster", site{spare: true, lock: on("b"), closes: never, announces: at{never, never}}, 0},
		{"one machine that is needed", site{lock: on("b"), closes: never, announces: at{never, never}}, aloneGrace},
		{"all machines", site{lock: on("b"), closes: 90 * s}, 90 * s},
		{"this machine fills the guest's VDI", site{spare: true, guest: manage.Guest{Fills: true}, lock: on("b"), closes: 90 * s}, 90 * s},
		{"this node is the guest's server", site{spare: true, guest: manage.Guest{Served: true}, lock: manage.Lock{Owner: "a:7000"}, closes: 90 * s}, 90 * s},
		{"a migrated guest has not written yet", site{lock: manage.Lock{Owner: "sheep-nbd 1 on b", ReadOnly: true, Heir: true}, closes: 90 * s}, 90 * s},
		{"the others learn it later", site{lock: on("b"), closes: 90 * s, announces: at{25 * s, 5 * s}}, 90 * s},
		{"the guest's machine stays up", site{lock: on("b"), closes: never, announces: at{never, 0}}, jointGrace},
		{"a guest that never stops", site{lock: on("b"), closes: never}, limit},
		{"a machine without a node", site{lock: on("d"), closes: 90 * s, announces: at{never, 0}}, 90 * s},
		{"a guest at a node's own server", site{lock: manage.Lock{Owner: "b:7000"}, closes: 90 * s}, 90 * s},
		{"an NVMe host", site{lock: manage.Lock{Owner: state.PortalOwner + "a"}, closes: 90 * s}, 90 * s},
		{"a backup", site{lock: manage.Lock{Owner: "sheep 1 on b", ReadOnly: true}, closes: never}, 0},
		{"a leftover of this machine", site{lock: on("a"), closes: never}, 0},
		{"the quorum goes", site{lock: on("b"), closes: never, quorumLost: 40 * s}, 40*s + silenceMax},
	} {
		synctest.Test(t, func(t *testing.T) {
			if c.site.start = time.Now(); c.site.quorumLost == 0 {
				c.site.quorumLost = never
			}
			Linger(t.Context(), &c.site, "a", limit, io.Discard)
			if got := time.Since(c.site.start); got != c.want {
				t.Errorf("%s: the node stays for %v, not %v", c.name, got, c.want)
			}
		})
	}
}
