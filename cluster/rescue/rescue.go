// Package rescue decides whether a cluster that has lost its quorum can continue from the nodes
// that are left, and what that costs. docs/design/rescue.md describes the whole procedure.
//
// The package does no I/O. Package node collects a [Report] from every node that answers, and
// [Survey.Preview] turns them into a [Preview] or a refusal. The admin API serves these types as
// they are.
package rescue

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Plan is a rescue that an administrator has confirmed. Every survivor saves it.
type Plan struct {
	Survivors []Peer `json:"survivors"` // ordered by node number
}

// Peer names a node.
type Peer struct {
	ID   state.NodeID `json:"id"`
	UUID string       `json:"uuid"`
	Addr string       `json:"addr"`
}

// Equal reports whether two plans name the same survivors. Either may be nil.
func (p *Plan) Equal(o *Plan) bool {
	return p != nil && o != nil && slices.EqualFunc(p.Survivors, o.Survivors, func(a, b Peer) bool { return a.UUID == b.UUID })
}

// Has reports whether a node is one of the survivors.
func (p *Plan) Has(uuid string) bool {
	return slices.ContainsFunc(p.Survivors, func(s Peer) bool { return s.UUID == uuid })
}

// IDs are the survivors' node numbers.
func (p *Plan) IDs() (list []state.NodeID) {
	for _, s := range p.Survivors {
		list = append(list, s.ID)
	}
	return list
}

// Report is what a node says about itself during a rescue.
type Report struct {
	UUID    string       `json:"uuid"`
	Addr    string       `json:"addr"`
	Cluster string       `json:"cluster"`
	Lease   bool         `json:"lease,omitempty"`
	End     state.LogEnd `json:"end"`     // of its raft log; zero if it has none
	Applied uint64       `json:"applied"` // the highest index that it knows to be committed
	// Marks are those of the history up to Applied, from level 4 on.
	Marks []state.Mark `json:"marks,omitempty"`
	// LostDrive means that a drive has failed or is missing, so the node lacks some of its copies.
	LostDrive bool `json:"lostDrive,omitempty"`

	Plan       *Plan `json:"plan,omitempty"`       // that it has saved
	Left       bool  `json:"left,omitempty"`       // it takes no part in raft, so End is final (N4)
	Superseded bool  `json:"superseded,omitempty"` // it has met a rescued node

	// Layers are those on its drives that are newer than the index which the request named.
	Layers []state.Layer `json:"layers,omitempty"`
	// Rescues are those of its cluster map. Member means that this map lists the node that asked.
	Rescues []state.Rescue `json:"rescues,omitempty"`
	Member  bool           `json:"member,omitempty"`
	// Needed are the groups that wait for the node that asked, if that is on another side.
	Needed []state.GroupID `json:"needed,omitempty"`

	// Older releases send none of these.
	Level    int         `json:"level,omitempty"`    // of its cluster map
	Now      time.Time   `json:"now,omitzero"`       // by its clock
	Served   time.Time   `json:"served,omitzero"`    // when its process was last seen in service
	Outlived []time.Time `json:"outlived,omitempty"` // the rescues that do not supersede it
}

// History is what the node knows to be committed.
func (r *Report) History() state.History { return state.History{Index: r.Applied, Marks: r.Marks} }

// Founder returns the report with the newest log (N1). Among equals the choice is the same on every
// node. reports must not be empty.
func Founder(reports []Report) Report {
	return slices.MaxFunc(reports, func(a, b Report) int {
		switch {
		case a.End.After(b.End):
			return 1
		case b.End.After(a.End):
			return -1
		}
		return strings.Compare(a.UUID, b.UUID)
	})
}

// Survey is what the node with the newest log knows.
type Survey struct {
	Map     *state.Map // the result of its whole log, including entries that may be uncommitted
	Voters  []string   // UUIDs, by that log
	Reports []Report   // of the nodes of Map that answer, ordered by node number
}

// Record describes the rescue that the survey leads to.
func (s *Survey) Record(now time.Time) state.Rescue {
	r := state.Rescue{From: s.Map.Cluster, Time: now, Survivors: s.Plan().IDs(), End: Founder(s.Reports).End, Complete: s.complete()}
	for _, rep := range s.Reports {
		r.Sure = max(r.Sure, rep.Applied)
		for _, l := range rep.Layers {
			i := slices.IndexFunc(r.Layers, func(k state.Layer) bool { return k.Vid == l.Vid && k.Gen == l.Gen })
			if i < 0 {
				r.Layers = append(r.Layers, l)
			} else {
				r.Layers[i].Bytes = max(r.Layers[i].Bytes, l.Bytes)
			}
		}
	}
	if r.Complete || r.Sure > r.End.Index {
		r.Sure = r.End.Index
	}
	return r
}

// complete reports whether the cluster has two nodes, which both vote. Then neither commits
// anything without the other.
func (s *Survey) complete() bool {
	nodes := 0
	for _, n := range s.Map.Nodes {
		if !n.Removed {
			nodes++
		}
	}
	return nodes == 2 && len(s.Voters) == 2 && slices.Contains(s.Voters, Founder(s.Reports).UUID)
}

// Plan names the nodes that answered.
func (s *Survey) Plan() *Plan {
	p := new(Plan)
	for _, r := range s.Reports {
		p.Survivors = append(p.Survivors, Peer{ID: s.Map.NodeByUUID(r.UUID).ID, UUID: r.UUID, Addr: r.Addr})
	}
	return p
}

// check returns the reason why no rescue may begin, or nil.
func (s *Survey) check() error {
	plan, voting, cancel := s.Plan(), 0, ""
	for _, r := range s.Reports {
		if slices.Contains(s.Voters, r.UUID) && r.End.Index != 0 {
			voting++
		}
		if r.Left {
			cancel = ". `sheep cluster rescue --cancel` ends the rescue that was begun"
		}
	}
	for _, r := range s.Reports {
		switch {
		case r.Superseded:
			return Refuse(state.Wrong, "the cluster was rescued already, without node %s. Start the rescued nodes: "+
				"`sheep cluster rescue --join --dry-run` then shows what joining them loses. If they are lost, "+
				"`sheep cluster rescue --cancel` continues without what was written there", r.Addr)
		case r.Lease:
			return Refuse(state.Busy, "the cluster has a quorum: node %s is in service%s", r.Addr, cancel)
		}
	}
	// With the plan on all of them, they have left raft or are about to, and elect nobody.
	agreed := !slices.ContainsFunc(s.Reports, func(r Report) bool { return !plan.Equal(r.Plan) })
	if voting > len(s.Voters)/2 && !agreed {
		return Refuse(state.Busy, "%d of the %d voters answer, which is a quorum: see `sheep status`%s", voting, len(s.Voters), cancel)
	}
	for _, r := range s.Reports {
		if r.Plan != nil && !plan.Equal(r.Plan) {
			return Refuse(state.Busy, "a rescue was begun with %s, but now %s answer. Start the missing nodes, or run "+
				"`sheep cluster rescue --cancel` and begin again", r.Plan.Addrs(), plan.Addrs())
		}
	}
	return nil
}

// Addrs lists the survivors' addresses, for messages.
func (p *Plan) Addrs() string {
	var list []string
	for _, s := range p.Survivors {
		list = append(list, s.Addr)
	}
	return strings.Join(list, ", ")
}

// Refuse returns an error that keeps its kind on the way to other nodes and to the admin API.
func Refuse(code state.Code, format string, args ...any) error {
	return &state.Error{Code: code, Text: fmt.Sprintf(format, args...)}
}

// Pending is a node's part in a rescue that is not finished. At most one field is set.
type Pending struct {
	Plan      *Plan      `json:"plan,omitempty"`      // the node is a survivor, and waits for the others
	Successor *Successor `json:"successor,omitempty"` // the cluster was rescued without the node
}

// Successor is the rescued cluster, as a node that was left out sees it.
type Successor struct {
	Cluster string    `json:"cluster"`
	Addr    string    `json:"addr"` // of a rescued node
	Time    time.Time `json:"time"` // of the rescue
	// Diverged means that this node's log has entries which the rescued cluster lacks. If the node
	// joins, its copies are overwritten, or served only after `sheep cluster recover force`.
	Diverged bool `json:"diverged"`
}

// Advice is the next step for the superseded node.
func (s *Successor) Advice() string {
	if !s.Diverged {
		return "run `sheep cluster rescue --join` on this node, which loses nothing"
	}
	return "this node may have writes that the rescued cluster lacks. To keep them, stop the rescued nodes and run " +
		"`sheep cluster rescue --cancel` here, which deletes nothing on either side; or stop this node and save them with " +
		"`sheep disk export`. `sheep cluster rescue --join` on this node discards them"
}
