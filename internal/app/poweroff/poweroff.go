// Package poweroff keeps the node of a machine that powers off running while guests on other
// machines need it to shut down.
//
// A machine announces its power-off before it stops its guests, by putting its node into
// maintenance for a restart. When its guests have stopped, it calls Linger. The first row that fits
// decides:
//
//	the cluster can spare the node, and it serves no client      leave
//	no other machine has a VDI open for writing                  leave
//	no other node has announced a stop                           stay for aloneGrace
//	a writer's machine has announced a stop, or has no node      stay up to the limit
//	otherwise                                                    stay for jointGrace
//
// Nodes in maintenance count as stopped, so of the machines that power off together only as many
// leave early as the cluster can spare. A node's clients are those of its own NBD server, and the
// guests of a VDI that a restore or an import on its machine still fills.
package poweroff

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// Machines on one UPS do not learn of a power failure at the same moment. By default, NUT's clients
// poll every 5 s, and its primary follows them within 20 s.
const (
	aloneGrace = 6 * time.Second
	jointGrace = 30 * time.Second
)

const (
	pollEvery = time.Second
	// silenceMax outlasts an election. A cluster that is silent for longer serves no guest.
	silenceMax = 10 * time.Second
)

// Cluster is asked through this machine's node.
type Cluster interface {
	OKToStop(context.Context, manage.StopRequest) (manage.StopCheck, error)
	ListLocks(context.Context, struct{}) ([]manage.Lock, error)
	Nodes(context.Context) ([]manage.Node, error)
}

// Linger returns when the node may stop, after limit at the latest. host is this machine's name. It
// reports to out for whom it waits.
func Linger(ctx context.Context, c Cluster, host string, limit time.Duration, out io.Writer) {
	start, answered, reported := time.Now(), time.Now(), ""
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		stay, vdis, err := look(ctx, c, host, limit)
		switch {
		case ctx.Err() != nil:
		case err != nil && time.Since(answered) >= silenceMax:
			fmt.Fprintf(out, "The cluster does not answer: %v\n", err)
			return
		case err != nil:
		case time.Since(start) >= stay:
			return
		default:
			answered = time.Now()
			if text := strings.Join(vdis, ", "); text != reported {
				reported = text
				fmt.Fprintf(out, "The node stays for up to %v, because guests of other machines use %s\n", stay, text)
			}
		}
		if wait.Sleep(ctx, pollEvery) != nil {
			fmt.Fprintln(out, "The time is up: the node stops although guests may need it")
			return
		}
	}
}

// look returns how long the node should stay as things are now, and for which VDIs.
func look(ctx context.Context, c Cluster, host string, limit time.Duration) (time.Duration, []string, error) {
	ctx, cancel := context.WithTimeout(ctx, silenceMax)
	defer cancel()
	check, err := c.OKToStop(ctx, manage.StopRequest{Nodes: state.SelfName})
	if err != nil || check.OK && !slices.ContainsFunc(check.Guests, servesOthers) {
		return 0, nil, err
	}
	locks, err := c.ListLocks(ctx, struct{}{})
	if err != nil {
		return 0, nil, err
	}
	nodes, err := c.Nodes(ctx)
	if err != nil {
		return 0, nil, err
	}
	stay, vdis := decide(nodes, locks, host, limit)
	return stay, vdis, nil
}

// servesOthers reports whether guests of other machines may depend on this one through g.
func servesOthers(g manage.Guest) bool { return g.Fills || g.Served }

// decide is the table of the package comment, for a node that is needed.
func decide(nodes []manage.Node, locks []manage.Lock, host string, limit time.Duration) (stay time.Duration, vdis []string) {
	announced := func(n manage.Node) bool { return n.Maintenance != nil && n.Maintenance.Restart }
	joint := slices.ContainsFunc(nodes, func(n manage.Node) bool { return announced(n) && hostOf(n) != host })
	for _, l := range locks {
		portal := strings.HasPrefix(l.Owner, state.PortalOwner) // its NVMe hosts may be anywhere
		if l.ReadOnly && !l.Heir || runsOn(l, host) && !portal {
			continue
		}
		i := slices.IndexFunc(nodes, func(n manage.Node) bool { return n.Self != nil && (runsOn(l, hostOf(n)) || l.Owner == n.Addr()) })
		switch {
		case !joint:
			stay = aloneGrace
		case i < 0 || portal || announced(nodes[i]):
			stay = max(stay, limit)
		default:
			stay = max(stay, jointGrace)
		}
		vdis = append(vdis, l.Name)
	}
	slices.Sort(vdis)
	return min(stay, limit), slices.Compact(vdis)
}

// hostOf is "" for a node that does not respond.
func hostOf(n manage.Node) string {
	if n.Self == nil {
		return ""
	}
	return n.Self.Hostname
}

// runsOn recognises the programs that call themselves "PROGRAM PID on HOST".
func runsOn(l manage.Lock, host string) bool { return strings.HasSuffix(l.Owner, " on "+host) }
