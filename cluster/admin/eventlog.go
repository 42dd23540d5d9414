package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"slices"
	"sync"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/events"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

var eventQuery = []param{
	{"since", "only events since this time, in RFC 3339"}, {"limit", "the maximum number of events, the newest; default 1000"},
	{"all", "1: also routine events"}, {"self", "1: only this node's log"},
	{"local", "1: only the events that a single node has"}, {"vdi", "only the events of VDIs with this name"},
}

func (s *Server) getEventLog(_ http.ResponseWriter, r *http.Request) (any, error) {
	picked, err := parseFilter(r.URL.Query())
	if err != nil {
		return nil, err
	}
	var flags struct {
		All   bool `query:"all"`
		Self  bool `query:"self"`
		Local bool `query:"local"`
	}
	if err := bind(r, &flags); err != nil {
		return nil, refuse(fs.ErrInvalid, "%v", err)
	}
	f := events.Filter{Since: picked.Since, Limit: picked.Limit, Routine: flags.All, Local: flags.Local, Subject: picked.VDI}
	if v := below(r.Context(), access.Reader); v != nil {
		return s.tenantEvents(v.rights.User.Tenant, f)
	}
	var log manage.EventLog
	if flags.Self {
		log = s.ownEvents(f)
	} else {
		log = s.eventLog(r.Context(), s.node.Map(), f)
	}
	if below(r.Context(), access.Operator) != nil || log.Entries == nil {
		log.Entries = events.Public(log.Entries)
	}
	return log, nil
}

// tenantEvents tells a tenant when one of its own names was in use, and no more: the texts may name
// other VDIs. A tenant cannot make the other nodes read their logs.
func (s *Server) tenantEvents(tenant string, f events.Filter) (any, error) {
	if f.Subject == "" || state.TenantOf(f.Subject) != tenant {
		return nil, &access.Denial{Why: "a tenant may only read the events of one of its own VDIs"}
	}
	s.tenantReads.Lock()
	defer s.tenantReads.Unlock()
	log := manage.EventLog{Entries: []events.Entry{}}
	for _, e := range s.ownEvents(f).Entries {
		log.Entries = append(log.Entries, events.Entry{Time: e.Time, Kind: e.Kind, Subject: e.Subject})
	}
	return log, nil
}

func (s *Server) ownEvents(f events.Filter) (log manage.EventLog) {
	var err error
	if log.Entries, err = s.can.Events.Read(f); err != nil {
		log.Missing = []string{fmt.Sprintf("%s: %v", s.node.Map().NodeTitle(s.node.ID()), err)}
	}
	return log
}

// eventLog merges this node's log with those of the voters, and with what only the other nodes
// have. The cluster map supplies what it can of the time before the logs began.
func (s *Server) eventLog(ctx context.Context, m *state.Map, f events.Filter) manage.EventLog {
	log, voters := s.ownEvents(f), s.node.Voters()
	ctx, cancel := context.WithTimeout(ctx, fanOutWait)
	defer cancel()
	var mu sync.Mutex
	monitor.Each(monitor.NodesOf(m), func(_ int, n *manage.Node) {
		if n.UUID == s.node.UUID() {
			return
		}
		part, err, f := manage.EventLog{}, errors.New("it is down"), f
		if f.Local = f.Local || !slices.Contains(voters, n.UUID); m.Node(n.ID).Up {
			part, err = s.peer(n.Addr()).OwnEvents(ctx, f)
		}
		mu.Lock()
		defer mu.Unlock()
		log.Entries, log.Missing = append(log.Entries, part.Entries...), append(log.Missing, part.Missing...)
		if err != nil {
			log.Missing = append(log.Missing, fmt.Sprintf("%s: %v", m.NodeTitle(n.ID), err))
		}
	})
	logged := f.Select(log.Entries)
	first := slices.IndexFunc(logged, func(e events.Entry) bool { return e.Index > 0 })
	all := append(logged, rescueEvents(m)...)
	for _, e := range eventsOfMap(m) {
		if first < 0 || e.Time.Before(logged[first].Time) {
			all = append(all, events.Entry{Time: e.Time, Kind: events.Change, Warning: e.Warning, Text: e.Text})
		}
	}
	log.Entries = f.Select(all)
	names := manage.LabelsOf(monitor.NodesOf(m))
	for i, e := range log.Entries {
		if e.Node != "" { // a node knows itself only by its address
			log.Entries[i].Text = names.Spell(e.Text)
		}
	}
	slices.Sort(log.Missing)
	return log
}

// remoteKey is the key of the caller's address in a request's context.
type remoteKey struct{}

// sign names the caller in a command. In a secure cluster the gate has done that.
func sign(ctx context.Context, cmd *state.Command) {
	if visitOf(ctx) == nil {
		cmd.By = cmp.Or(remoteHost(ctx), cmd.By)
	}
}

func remoteHost(ctx context.Context) string {
	remote, ok := ctx.Value(remoteKey{}).(net.Addr)
	if !ok {
		return ""
	}
	host, _, _ := net.SplitHostPort(remote.String())
	return cmp.Or(host, remote.String())
}

// ordered records who has ordered something of this node, unless it failed. It returns err.
func (s *Server) ordered(ctx context.Context, operation, what string, err error) error {
	if err == nil {
		by := remoteHost(ctx)
		if v := visitOf(ctx); v != nil {
			by = s.gate.Name(v.caller)
		}
		s.can.Events.Note(events.Entry{Kind: events.Deletion, Operation: operation, By: by, Text: "was ordered to " + what})
	}
	return err
}
