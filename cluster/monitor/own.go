package monitor

import (
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// This file gathers what the node knows of itself.

// States of nodes that the cluster map does not describe.
const (
	stateUnformatted = "unformatted" // it belongs to no cluster
	stateWaiting     = "waiting"     // it belongs to one, and has no map yet
)

// ThisNode joins the map's words about this node with its own.
func (s *Monitor) ThisNode() manage.Node {
	self := s.Self()
	n := manage.Node{ID: s.node.ID(), UUID: s.node.UUID(), State: stateUnformatted}
	if s.node.Cluster() != "" || self.Formatted {
		n.State = stateWaiting
	}
	for _, known := range NodesOf(s.node.Map()) {
		if known.ID == n.ID {
			n = known
		}
	}
	n.Self = &self
	return n
}

// Self adds what the monitor knows to the node's own report.
func (s *Monitor) Self() manage.Self {
	self := s.node.Self()
	self.CopyPerSec = s.samples.perSec()
	self.Formatted, self.Formatting = s.cfg.Member(), s.cfg.Formatting()
	self.Clones = s.cfg.Clones()
	self.Clock, self.Crashes = time.Now(), s.cfg.Events.Crashes(health.CrashWindow)
	self.Certificates = slices.Concat(self.Certificates, Certificates(s.cfg.Trust))
	if s.cfg.TokensInUse != nil {
		self.TokensInUse = s.cfg.TokensInUse()
	}
	s.drives.describe(&self)
	self.Rescue, self.Fork = s.rescueStatus(s.node.Map()), s.cfg.Fork()
	return self
}

// selfIn returns this node's answer, which goes through all groups, and so is not made twice.
func (s *Monitor) selfIn(nodes []manage.Node) manage.Self {
	for _, n := range nodes {
		if n.UUID == s.node.UUID() && n.Self != nil {
			return *n.Self
		}
	}
	return s.Self()
}

// leased is Self().Lease, at a lower cost if the node can tell.
func (s *Monitor) leased() bool {
	if n, ok := s.node.(interface{ Leased() bool }); ok {
		return n.Leased()
	}
	return s.node.Self().Lease
}

// rescueStatus is nil for a cluster that has never had to do with a rescue.
func (s *Monitor) rescueStatus(m *state.Map) *manage.RescueStatus {
	st := &manage.RescueStatus{History: s.node.Cluster(), Count: len(m.Rescues), Pending: s.cfg.RescuePending(), Split: s.cfg.RescueSplit()}
	if st.Count > 0 {
		st.Last = m.Rescues[st.Count-1].Time
	} else if st.Pending == (rescue.Pending{}) && st.Split == nil {
		return nil
	}
	return st
}

// JoinFaults are the addresses of --join that a node without a cluster does not reach.
func (s *Monitor) JoinFaults() (faults []manage.JoinTarget) {
	if s.cfg.JoinTargets == nil || s.node.Map().Formatted() || s.SecurityStep() != state.SecurityOff {
		return nil
	}
	for _, t := range s.cfg.JoinTargets() {
		if t.Fault != "" {
			faults = append(faults, t)
		}
	}
	return faults
}

// movedFrom is the address that the other nodes of a secure cluster have for this node, if it now
// has another and has met none of them; otherwise "".
func (s *Monitor) movedFrom() string {
	if s.cfg.Trust == nil || s.cfg.Trust.Trust() == nil {
		return ""
	}
	known, met := s.cfg.Trust.Trust().Key(s.node.UUID()), s.node.Met()
	if known != nil && len(met) == 1 && met[0].Addr != known.Addr {
		return known.Addr
	}
	return ""
}

// factsOf joins what the node knows without asking others with the answers of nodes.
func (s *Monitor) factsOf(m *state.Map, self *manage.Self, nodes []manage.Node) health.Facts {
	own := &health.Own{UUID: s.node.UUID(), Cluster: s.node.Cluster(), Voters: s.node.Voters(), Lease: self.Lease, Secure: s.SecurityStep() >= state.PreferTLS,
		Formatted: self.Formatted, Outdated: self.Outdated, Fetching: self.Metadata != nil && self.Metadata.Fetching != "", Replacing: s.cfg.Replacing(),
		Rescue: s.cfg.RescuePending(), Split: s.cfg.RescueSplit(), Fork: self.Fork, Clones: self.Clones, MovedFrom: s.movedFrom()}
	for _, t := range s.JoinFaults() {
		own.Join = append(own.Join, t.Addr)
	}
	f := FactsOf(m, own, nodes, time.Now())
	f.Since = s.since()
	return f
}

// FactsOf is manage.FactsOf for a node that assesses.
func FactsOf(m *state.Map, own *health.Own, nodes []manage.Node, now time.Time) health.Facts {
	f := manage.FactsOf(m, nodes, now)
	f.Own, f.Voters = own, manage.VoterIDs(m, own.Voters)
	f.Waits = waitsOf(nodes)
	return f
}
