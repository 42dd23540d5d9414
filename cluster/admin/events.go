package admin

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/events"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Event is something that happened to the cluster.
type Event struct {
	Time    time.Time `json:"time"`
	Warning bool      `json:"warning"`
	Text    string    `json:"text"`
}

// eventsMax is how many events /v1/events and the page have.
const eventsMax = 50

func (s *Server) getEvents(_ http.ResponseWriter, r *http.Request) (any, error) {
	return released(s.latestEvents(r.Context(), s.node.Map())), nil
}

// latestEvents are the newest first.
func (s *Server) latestEvents(ctx context.Context, m *state.Map) []events.Entry {
	list := s.eventLog(ctx, m, events.Filter{Limit: eventsMax}).Entries
	slices.Reverse(list)
	return list
}

// released gives entries the form of /v1/events. Readers see them, so they name no user.
func released(list []events.Entry) []Event {
	all := []Event{}
	for _, e := range events.Public(list) {
		all = append(all, Event{e.Time, e.Warning, e.Text})
	}
	return all
}

// rescueEvents come from the map, since a rescue is no command.
func rescueEvents(m *state.Map) (list []events.Entry) {
	for _, r := range m.Rescues {
		var lost []string
		for _, n := range r.Lost {
			lost = append(lost, m.NodeTitle(n.Node))
		}
		list = append(list, events.Entry{Time: r.Time, Kind: events.Deletion, Operation: "rescue", Warning: true,
			Text: "The cluster was rescued, and continued without " + cmp.Or(health.Some(lost), "its quorum")})
	}
	return list
}

// eventsOfMap are the events that have left a trace in the cluster map.
func eventsOfMap(m *state.Map) []Event {
	if !m.Formatted() {
		return nil
	}
	return slices.Concat([]Event{{Time: m.Created, Text: "The cluster was formatted"}}, nodeEvents(m), vdiEvents(m))
}

// nodeEvents are the differences between the epochs.
func nodeEvents(m *state.Map) (list []Event) {
	for i := max(1, len(m.Epochs)-eventsMax); i < len(m.Epochs); i++ {
		before, e := m.Epochs[i-1], m.Epochs[i]
		for _, n := range m.Nodes {
			switch was, is := slices.Contains(before.Nodes, n.ID), slices.Contains(e.Nodes, n.ID); {
			case was && !is:
				list = append(list, Event{e.Time, true, fmt.Sprintf("Node %s went out of service", m.NodeTitle(n.ID))})
			case is && !was:
				list = append(list, Event{e.Time, false, fmt.Sprintf("Node %s came into service", m.NodeTitle(n.ID))})
			}
		}
	}
	return list
}

// vdiEvents tell how today's VDIs and snapshots began. Snapshots by rule would hide all else.
func vdiEvents(m *state.Map) (list []Event) {
	for _, v := range m.VDIs {
		if v.State == state.Deleted {
			continue
		}
		if v.State == state.Frozen && !v.ByRule {
			list = append(list, Event{Time: v.Frozen, Text: "Snapshot " + v.Address() + " was taken"})
		}
		if v.Gen != v.Disk {
			continue
		}
		how := "created"
		if p := m.VDI(v.Parent); p != nil && p.State == state.Frozen {
			how = "cloned from " + p.Address()
			if p.Name == v.Name {
				how = "rolled back to " + p.Address()
			}
		}
		list = append(list, Event{Time: v.Created, Text: "VDI " + v.Name + " was " + how})
	}
	return list
}
