package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

var severities = map[health.Severity]manage.Severity{health.Info: note, health.Warning: warning, health.Critical: problem}

// relay reports the cluster's findings on a topic, with their remedies.
func (e *examiner) relay(topic health.Topic) {
	for _, f := range e.Status.Findings {
		if f.Code.Topic() == topic && f.Code != health.BackupMissing { // see backups
			e.report(f)
		}
	}
}

func (e *examiner) report(f health.Finding) {
	var steps []string
	for _, r := range f.Remedies {
		steps = append(steps, r.Text)
	}
	switch {
	case f.Subject.Kind == health.KindMirror: // these texts begin with "set NAME"
		f.Text = "mirror " + f.Text
	case f.Code == health.BackupLate || f.Code == health.BackupMissing:
		f.Text += ": " + f.Affected()
	case f.Subject.Kind == health.KindToken: // only operators run the doctor, so it may name the user
		for _, u := range e.Map.Access.Users {
			if slices.ContainsFunc(u.Tokens, func(t state.UserToken) bool { return t.ID() == f.Subject.Name }) {
				f.Text += ": " + u.Name
			}
		}
	}
	e.found(severities[f.Severity], cmp.Or(strings.Join(steps, "; or "), "watch `sheep status`"), "%s", f.Text)
}

func (e *examiner) status() string {
	e.relay(health.OnStatus)
	e.sharedNames()
	for i, x := range e.Exams {
		if x.Fault != "" {
			e.found(warning, "start it, or check the network and its MTU", "%s was not examined: %s", e.Nodes[i].Title(), x.Fault)
		}
	}
	return e.Status.Text
}

func (e *examiner) space() string {
	if e.relay(health.OnSpace); e.Status.Space == nil {
		return notMeasured
	}
	if p := e.Status.Placement; p != nil && p.Gain != nil {
		e.found(note, "run `sheep cluster set placement capacity`", "by vnodes, VDIs can hold %s; by the sizes of the drives they could hold %s, after moving %d%% of the data",
			units.Human(p.Gain.Now), units.Human(p.Gain.ByCapacity), p.Gain.MovePercent)
	}
	return units.Human(e.Status.Space.Available) + " can still be written"
}

func (e *examiner) redundancy() string {
	if e.relay(health.OnRedundancy); e.Status.Survives == nil {
		return notMeasured
	}
	return "the cluster survives the loss of " + e.Status.Survives.Text
}

func (e *examiner) versions() string {
	e.relay(health.OnVersions)
	runs := map[string][]string{}
	for i := range e.Nodes {
		if n := &e.Nodes[i]; n.Self != nil {
			runs[n.Self.Version] = append(runs[n.Self.Version], n.Title())
		}
	}
	var groups []string
	for _, version := range slices.Sorted(maps.Keys(runs)) {
		groups = append(groups, version+" on "+list(runs[version]))
	}
	if len(runs) > 1 {
		e.found(warning, "finish the upgrade, one node at a time", "the nodes run different versions: %s", strings.Join(groups, "; "))
	}
	if l := e.Status.Levels; l != nil && l.Can <= l.Now && l.Now < l.Newest && len(runs) == 1 {
		e.found(warning, "upgrade and restart them", "level %d waits for %s", l.Newest, manage.BehindNames(l.Behind))
	}
	return list(slices.Collect(maps.Keys(runs))) + " on all nodes"
}

func (e *examiner) security() string {
	e.relay(health.OnSecurity)
	switch sec := e.Status.Security; {
	case sec == nil:
		return notMeasured
	case sec.Step == state.SecurityOff.String():
		return "the cluster is open, but only on this machine"
	}
	return "the cluster requires credentials"
}

func (e *examiner) certificates() string {
	e.relay(health.OnExpiries)
	var ends []time.Time
	for _, x := range e.examined {
		for _, c := range x.Certificates {
			ends = append(ends, c.Until)
		}
	}
	for _, u := range e.Map.Access.Users {
		if t, _ := health.LastToken(u); t.Until.After(e.Time) {
			ends = append(ends, t.Until)
		}
	}
	if len(ends) == 0 {
		return "there are none"
	}
	for _, c := range health.Issued(e.Map, e.Time, slices.MinFunc(ends, time.Time.Compare)) {
		ends = append(ends, c.Until)
	}
	return "the first expires in " + span(slices.MinFunc(ends, time.Time.Compare).Sub(e.Time).Seconds())
}

// restarts finds the guests that would not survive the restart of a node: those that lose their
// data or the quorum with it, and those that it serves itself and that may not reconnect.
func (e *examiner) restarts() string {
	e.relay(health.OnRestarts)
	if !e.Map.Formatted() || e.Status.Survives == nil && e.Status.State == "waiting" { // this node does not serve
		return notMeasured
	}
	served, needed := map[state.NodeID][]string{}, map[string][]string{}
	for _, s := range e.Map.Sessions {
		if v := e.Map.VDI(s.Vid); v != nil && !e.Map.OfPortal(s) {
			served[s.Holder.Node] = append(served[s.Holder.Node], v.Address())
		}
	}
	for i := range e.Nodes {
		n := &e.Nodes[i]
		if why := e.Needed[n.ID]; why != "" {
			needed[why] = append(needed[why], n.Title())
		}
		exposed := slices.DeleteFunc(served[n.ID], func(name string) bool { return slices.Contains(e.Exams[i].Reconnecting, name) })
		if slices.Sort(exposed); len(exposed) > 0 {
			e.found(warning, "serve them with `sheep-nbd`, or make sure that their clients reconnect (QEMU: reconnect-delay)",
				"a restart of %s disconnects the clients of %s", n.Title(), list(slices.Compact(exposed)))
		}
	}
	for _, why := range slices.Sorted(maps.Keys(needed)) {
		e.found(warning, "start the nodes that are down, add nodes, or keep more copies", "guests would pause during a restart of %s: %s", list(needed[why]), why)
	}
	return "any one node can restart while guests run"
}

func (e *examiner) backups() string {
	e.relay(health.OnBackups)
	e.openBackups()
	// The status spares new VDIs and clusters without backups. An examination does not.
	for _, f := range health.MissingBackups(e.Map, e.Time.Add(time.Hour)) {
		f.Severity, f.VDIs, f.VDICount = health.Warning, f.VDIs[:min(len(f.VDIs), namesMax)], len(f.VDIs)
		e.report(f)
	}
	current := 0
	for _, v := range e.Map.VDIs {
		if v.ExpectsBackup() {
			current++
		}
	}
	if current == 0 {
		return "no VDI needs one"
	}
	return fmt.Sprintf("%s a backup from the last %s", units.Count(current, "VDI has", "VDIs have"), span(health.BackupAgeMax.Seconds()))
}
