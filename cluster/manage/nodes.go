package manage

import (
	"context"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// EndsLocalClients is the removal of a node from a secure cluster, which also ends the credentials
// of the clients on its machine.
const EndsLocalClients Reason = "ends-local-clients"

// NodeRequest names a node.
type NodeRequest struct {
	Node string `path:"id" json:"-"` // its number, name or address, or state.SelfName
}

// Drain is the state of a node that is being drained. It can be removed when Busy is 0 and Blocked
// is empty.
type Drain struct {
	state.Removal
	SameZone int `json:"sameZone,omitempty" description:"how many more groups will have several copies in one zone; only at the start"`
	// Blocked is set only at the end.
	Blocked string `json:"blocked,omitempty" description:"why the node cannot be removed although its data has moved"`
}

// DrainNode begins to move a node's data to other nodes. The node keeps serving meanwhile.
func (m *Manager) DrainNode(ctx context.Context, r NodeRequest) (Drain, error) {
	was, n, err := m.findNode(ctx, r.Node)
	if err != nil {
		return Drain{}, err
	}
	_, now, err := m.change(ctx, was, "", state.Command{NodeOut: &state.NodeOut{Node: n.ID, Drain: true, Out: true}})
	if err != nil {
		return Drain{}, err
	}
	if !n.Draining { // a repeated command may follow a new drive, which the reports do not show yet
		m.warnOfShortage(ctx, now)
	}
	return Drain{Removal: now.Removal(n.ID), SameZone: max(0, sameZone(now)-sameZone(was))}, nil
}

// warnOfShortage warns if the moves that a map asks for will not all fit.
func (m *Manager) warnOfShortage(ctx context.Context, now *state.Map) {
	if f, err := m.factsWith(ctx, now); err == nil {
		if short := health.Try(f, health.Op{Kind: health.Wait}).Settled().Shortages; len(short) > 0 {
			m.warn("", "Warning: not all data can move, because %s; %s.", health.SpaceMissing(short), health.SeeStatus)
		}
	}
}

// sameZone counts the groups that place two of their copies in one zone.
func sameZone(m *state.Map) (n int) {
	for _, g := range m.Groups {
		seen := map[string]bool{}
		for _, id := range g.Target {
			zone := m.Node(id).Zone
			if zone != "" && seen[zone] {
				n++
				break
			}
			seen[zone] = true
		}
	}
	return n
}

// CancelDrain has a drained node store data again.
func (m *Manager) CancelDrain(ctx context.Context, r NodeRequest) (Done, error) {
	_, n, err := m.findNode(ctx, r.Node)
	if err != nil {
		return Done{}, err
	}
	return m.done(ctx, state.Command{NodeOut: &state.NodeOut{Node: n.ID}})
}

// AwaitDrain reports the progress of a drain, and returns when no more data can move.
func (m *Manager) AwaitDrain(ctx context.Context, r NodeRequest) (d Drain, err error) {
	_, n, err := m.findNode(ctx, r.Node)
	if err != nil {
		return d, err
	}
	total, reported := 0, ""
	err = m.watch(ctx, func(now *state.Map) (bool, error) {
		if n := now.Node(n.ID); n == nil || n.Removed || !n.Draining {
			return false, Refuse(fs.ErrNotExist, "", "node %s is not being drained", now.NodeName(n.ID))
		}
		d.Removal = now.Removal(n.ID)
		total = max(total, d.Busy)
		if down := fmt.Sprint(d.Down); len(d.Down) > 0 && down != reported {
			reported = down
			m.warn("", "Waiting: %s", d.Remaining(now.NodeName))
		}
		m.progress(Step{What: "Groups moved", Done: int64(total - d.Busy), Total: int64(total)})
		return d.Busy == 0, nil
	})
	if err != nil {
		return d, err
	}
	verdict, err := m.tryRemoval(ctx, n.ID)
	if verdict.Refusal != nil {
		d.Blocked = health.Obstacle(verdict.Refusal)
	}
	return d, err
}

// Remaining describes the work that is left, and names the nodes that hold it up.
func (d Drain) Remaining(name func(state.NodeID) string) string {
	text, separator := fmt.Sprintf("%d groups left", d.Busy), "; down: node "
	for _, id := range d.Down {
		text, separator = text+separator+name(id), ", "
	}
	return text
}

// Cost describes the redundancy that is lost with the node's removal; "": none.
func (d Drain) Cost() string {
	var parts []string
	if d.Stalled > 0 {
		parts = append(parts, fmt.Sprintf("writes to %d groups would wait, fewer than min-copies would be left", d.Stalled))
	}
	for _, l := range d.Fewer {
		parts = append(parts, fmt.Sprintf("%d groups will have %s", l.Groups, Copies(l.Copies)))
	}
	if n := max(d.Unprotected, d.Undecodable); n > 0 {
		parts = append(parts, fmt.Sprintf("the encoded data of %d groups would have no redundancy", n))
	}
	if d.FewerShards > 0 {
		parts = append(parts, fmt.Sprintf("%d groups will lack a shard and encode nothing more", d.FewerShards))
	}
	return strings.Join(parts, ", ")
}

// CostNote is Cost as a sentence that begins with a space, or "".
func (d Drain) CostNote() string {
	if d.Cost() == "" {
		return ""
	}
	return " No other node can take all its copies, so they stay until it is removed; then " + d.Cost() + "."
}

// ZoneNote is SameZone as a sentence, or "".
func (d Drain) ZoneNote() string {
	if d.SameZone == 0 {
		return ""
	}
	return fmt.Sprintf("%d groups will have several copies in one zone.", d.SameZone)
}

// Outlook says how far the drain is. It is "" if the node is empty, and can be removed.
func (d Drain) Outlook(name func(state.NodeID) string) string {
	switch {
	case d.Busy > 0:
		return d.Remaining(name)
	case d.Stalled+d.Unprotected > 0:
		return "add a node before removing it"
	case d.Blocked != "":
		return "cannot be removed yet: " + d.Blocked
	case d.Cost() != "":
		return "can be removed: " + d.Cost()
	case d.InSync > 0:
		return "can be removed"
	}
	return ""
}

// RemoveNode removes a node permanently, after confirmation. The cluster refuses while it needs the
// node.
func (m *Manager) RemoveNode(ctx context.Context, r NodeRequest) (Done, error) {
	_, n, err := m.findNode(ctx, r.Node)
	if err != nil {
		return Done{}, err
	}
	remove := state.Command{NodeOut: &state.NodeOut{Node: n.ID, Remove: true}}
	now, err := m.Cluster.Map(ctx) // findNode's map has no exports and no sessions
	if err != nil {
		return Done{}, err
	}
	if err := now.Admit(&remove); err != nil {
		return Done{}, err
	}
	reason, text := Reason(""), fmt.Sprintf("Node %s will be removed permanently.", now.NodeName(n.ID))
	if now.MissedRescue(n.ID) {
		text += " If it can still be started or reached, do that instead: it may have writes that the rescued cluster lacks, and cannot return with them afterwards."
	} else if held := now.Removal(n.ID); !n.Draining && (!n.Up || held.InSync+held.Shards == 0) {
		text += " It cannot return with its data. The removal is refused while the cluster needs that data."
	} else if !n.Draining {
		text += fmt.Sprintf(" The removal is refused while the node holds data: first run `sheep node drain %s`.", state.Quote(now.NodeName(n.ID)))
	} else if cost := (Drain{Removal: held}).Cost(); cost != "" {
		text += " Without it " + cost + "."
	}
	m.warnOfAside(ctx, n)
	portals, served := portalNote(now, n.ID), servedBy(now, n.ID)
	if served != "" {
		text += " Guests that use its NBD server lose their connections to " + served + "."
	}
	text += portals
	if now.Trust != nil {
		reason, text = EndsLocalClients, text+" A sheep-nbd that runs on its machine without a token loses its VDI."
	}
	if err := m.confirm(reason, "%s", text); err != nil {
		return Done{}, err
	}
	if err := m.checkOtherDrives(ctx, now, n.ID); err != nil {
		return Done{}, err
	}
	if err := m.checkRemoval(ctx, n.ID); err != nil {
		return Done{}, err
	}
	done, err := m.done(ctx, remove)
	if err == nil && served != "" { // a forced removal has shown no question
		m.warn("", "Warning: node %s has served %s: point their guests to another node.", now.NodeName(n.ID), served)
	}
	if err == nil && portals != "" {
		m.warn("", "Warning: NVMe hosts remember node %s.%s", now.NodeName(n.ID), portals)
	}
	if err == nil && now.Security() >= state.PreferTLS {
		m.warn(KnowsAuthority, "The removed node still has the key of the certificate authority.")
	}
	return done, err
}

// servedShown is how many VDIs the question of a removal names.
const servedShown = 20

// servedBy names the VDIs that a node itself serves to guests; "": there are none.
func servedBy(now *state.Map, id state.NodeID) string {
	var names []string
	for _, g := range (survey{now: now}).guests(id) {
		names = append(names, g.VDI)
	}
	slices.Sort(names)
	return units.Some(slices.Compact(names), servedShown)
}

// AwaitRecovery reports the progress of recovery and rebalancing. It returns when every group has
// all its copies in sync on the nodes that should hold them, and no holder lacks shards.
func (m *Manager) AwaitRecovery(ctx context.Context, _ struct{}) (h Health, err error) {
	for coded := false; err == nil; err = wait.Sleep(ctx, healthPause) {
		err = m.watch(ctx, func(now *state.Map) (bool, error) {
			if h, coded = HealthOf(now), HasCodes(now); h.Full < h.Groups || !coded {
				m.progress(Step{What: "Healthy groups", Done: int64(h.Full), Total: int64(h.Groups)})
			}
			return h.Full == h.Groups, nil
		})
		if err != nil || !coded {
			return h, err
		}
		nodes, err := m.Reports.Nodes(ctx) // a rebuild of shards does not change the map
		if err != nil {
			return h, err
		}
		left := len(slices.DeleteFunc(ShardGroupsOf(nodes), func(g ShardGroup) bool { return !g.Pending && g.Missing == 0 }))
		if m.progress(Step{What: "Healthy groups", Done: int64(h.Full - left), Total: int64(h.Groups)}); left == 0 {
			return h, nil
		}
	}
	return h, err
}
