package health

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// The cluster map refuses what it can tell is unsafe, but it knows nothing of drives and shards.
// The checks in this file ask it first, so they never permit what raft refuses (H3).

// Answer says whether an operation is permitted.
type Answer uint8

const (
	Yes     Answer = iota
	No             // it would be refused
	Unknown        // facts are missing, so it is refused for now (H2)
)

// Refusal is an obstacle that only the nodes' reports show.
type Refusal struct {
	Text    string
	Unknown bool // it may end when the nodes have reported
}

func (r *Refusal) Error() string { return r.Text }

func answerOf(err error) Answer {
	switch r, _ := errors.AsType[*Refusal](err); {
	case err == nil:
		return Yes
	case r != nil && r.Unknown:
		return Unknown
	}
	return No
}

// Obstacle is the part of a refusal that says what is in the way, without its advice.
func Obstacle(refusal error) string {
	text, _, _ := strings.Cut(refusal.Error(), ": ")
	return text
}

// apply returns the map after a command, or the cluster's refusal.
func apply(m *state.Map, c state.Command) (*state.Map, error) {
	if err := m.Admit(&c); err != nil {
		return nil, err
	}
	next, result := m.Apply(m.Index+1, &c)
	return next, result.Err()
}

func removal(id state.NodeID) state.Command {
	return state.Command{NodeOut: &state.NodeOut{Node: id, Remove: true}}
}

// mayRemove refuses the removal of a node that the map needs, or whose copies or shards are needed
// because other nodes lack theirs.
func (f *Facts) mayRemove(id state.NodeID, groups []group) error {
	if _, err := apply(f.Map, removal(id)); err != nil {
		return err
	}
	only, needed, unknown := 0, 0, 0
	gone := func(other state.NodeID) bool { return other == id }
	for i := range groups {
		g := &groups[i]
		member := slices.ContainsFunc(g.InSync, func(b state.Member) bool { return b.Node == id })
		if member && len(g.lacking)+len(g.incomplete) > 0 && !slices.Contains(g.lacking, id) && g.without(gone).Unreadable > 0 {
			only++
		}
		switch {
		case !slices.Contains(g.Holders, id):
		case g.unlisted:
			unknown++
		case !g.decodableWithout(gone):
			needed++
		}
	}
	switch name := f.Map.NodeName(id); {
	case only > 0:
		return &Refusal{Text: fmt.Sprintf("node %s holds the only current copy of %s, because other nodes have lost a drive", name, groupCount(only))}
	case needed > 0:
		return &Refusal{Text: fmt.Sprintf("node %s holds shards that %s cannot spare, because other holders lack theirs", name, groupCount(needed))}
	case unknown > 0:
		return &Refusal{fmt.Sprintf("node %s holds shards of %s whose primaries have not listed the other shards", name, groupCount(unknown)), true}
	}
	return nil
}

func groupCount(n int) string { return units.Count(n, "group", "groups") }

// mayGiveUp refuses to remove a drive that cannot be read while data waits that may be on it. A
// removed drive cannot come back.
func (f *Facts) mayGiveUp(drive Subject, groups []group) error {
	orForce := ": mount or repair the drive; " + ifImpossible
	if f.drive(drive).mayReturn() {
		orForce = ": repair the drive, or unmount it if it is beyond repair; " + SeeStatus
	}
	only, unknown := 0, false
	for i := range groups {
		g := &groups[i]
		if len(g.copies) == 0 && slices.Contains(g.lacking, drive.Node) {
			only++
		}
		if !slices.Contains(g.Holders, drive.Node) {
			continue
		}
		if g.led.Unreadable > 0 && slices.Contains(g.led.Lacking, drive.Node) {
			return &Refusal{Text: "some encoded data cannot be read without its shards" + orForce}
		}
		unknown = unknown || g.unlisted
	}
	switch {
	case only > 0:
		return &Refusal{Text: fmt.Sprintf("%d groups have their only copy on it, or on another lost drive of this node", only) + orForce}
	case unknown:
		return &Refusal{"it is not known yet whether encoded data needs its shards: try again when `sheep status --all` shows no waiting groups", true}
	}
	return nil
}

// StopObstacles says why guests would have to wait if these nodes stopped now, together.
func (v *View) StopObstacles(ids ...state.NodeID) state.Obstacles {
	m := v.Map
	// A silent node may still vote and serve. So it is no help if it stays, and a loss if it stops.
	leased := slices.DeleteFunc(inService(m), func(b state.Member) bool { return v.unknown(b.Node) && !slices.Contains(ids, b.Node) })
	o := m.StopObstacles(ids, v.Voters, leased)
	stops := func(id state.NodeID) bool { return slices.Contains(ids, id) && !v.unknown(id) }
	gone := func(id state.NodeID) bool { return slices.Contains(ids, id) || m.InMaintenance(id) || v.unknown(id) }
	copies, unproven, shards, unlisted := 0, 0, 0, 0
	for i := range v.groups {
		g := &v.groups[i]
		if needed := g.neededUnproven(gone); len(needed) > 0 && slices.ContainsFunc(g.copies, stops) {
			unproven, o.Lacking, o.Temporary = unproven+1, append(o.Lacking, needed...), true
		}
		if !g.guests || len(g.lacking) == 0 && g.led.Missing == 0 && !g.unlisted {
			continue // the map has told all
		}
		impact := g.without(gone)
		if len(g.lacking) > 0 && slices.ContainsFunc(g.copies, stops) && impact.Unreadable+impact.Unwritable > 0 {
			copies, o.Lacking = copies+1, append(o.Lacking, g.lacking...)
		}
		switch left := len(slices.DeleteFunc(slices.Clone(g.holders), gone)); {
		case !slices.ContainsFunc(g.holders, stops) || left < g.needed:
			continue
		case impact.Undecodable > 0:
			shards++
		case g.unlisted:
			unlisted, o.Lacking = unlisted+1, append(o.Lacking, g.Primary.Node)
		default:
			continue
		}
		o.Lacking = append(o.Lacking, slices.DeleteFunc(slices.Clone(g.led.Lacking), gone)...)
		o.Temporary = o.Temporary || g.led.Problem == ""
	}
	if id, ok := v.neededVote(ids, leased); ok && len(o.Reasons) == 0 {
		o.Reasons = append(o.Reasons, fmt.Sprintf("the cluster would lose its quorum: node %s does not serve, but still votes", m.NodeName(id)))
	}
	if apart := v.cutApart(gone); len(apart) > 0 && slices.ContainsFunc(ids, stops) {
		o.Reasons = append(o.Reasons, "some of the other nodes cannot reach each other")
		o.Lacking, o.Temporary = append(o.Lacking, apart...), true
	}
	slices.Sort(o.Lacking)
	o.Lacking = slices.Compact(o.Lacking)
	reason := func(groups int, format string) {
		if groups > 0 {
			o.Reasons = append(o.Reasons, fmt.Sprintf(format, groupCount(groups)))
		}
	}
	reason(copies, "too few copies would remain: %s would wait, because other nodes have lost the drives with their copies")
	reason(unproven, "too few complete copies of %s would remain: other nodes are still listing their files, or fetching missing ones")
	reason(shards, "too few shards would remain: %s could not be decoded until missing shards are rebuilt")
	reason(unlisted, "the shards of %s have not been listed since a node or a drive came or went")
	return o
}

// neededUnproven lists the copies that may lack objects, if guests would depend on them.
func (g *group) neededUnproven(gone func(state.NodeID) bool) []state.NodeID {
	if !g.guests || len(g.unproven) == 0 {
		return nil
	}
	impact := g.without(func(id state.NodeID) bool { return gone(id) || slices.Contains(g.unproven, id) })
	if impact.Unreadable+impact.Unwritable == 0 {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(g.unproven), gone)
}

// neededVote finds a node among ids that runs without being in service, if the voters that are in
// service have no quorum without it. The map cannot tell such a node from one that has stopped.
func (v *View) neededVote(ids []state.NodeID, leased []state.Member) (state.NodeID, bool) {
	left, needed := 0, state.NoNode
	for _, id := range v.Voters {
		serves := slices.ContainsFunc(leased, func(b state.Member) bool { return b.Node == id })
		switch stops := slices.Contains(ids, id); {
		case stops && !serves && v.Reports[id] != nil:
			needed = id
		case !stops && serves && !v.Map.InMaintenance(id):
			left++
		}
	}
	return needed, needed != state.NoNode && left <= len(v.Voters)/2
}
