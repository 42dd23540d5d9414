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

const (
	expiryWarning = 30 * 24 * time.Hour
)

var severities = map[health.Severity]manage.Severity{health.Info: note, health.Warning: warning, health.Critical: problem}

// relay reports the cluster's findings on a topic, with their remedies.
func (e *examiner) relay(topic health.Topic, except ...health.Code) {
	for _, f := range e.Status.Findings {
		if f.Code.Topic() != topic || slices.Contains(except, f.Code) {
			continue
		}
		var steps []string
		for _, r := range f.Remedies {
			steps = append(steps, r.Text)
		}
		if topic == health.OnMirrors { // these texts begin with "set NAME"
			f.Text = "mirror " + f.Text
		}
		e.found(severities[f.Severity], cmp.Or(strings.Join(steps, "; or "), "watch `sheep cluster info`"), "%s", f.Text)
	}
}

func (e *examiner) status() string {
	e.relay(health.OnStatus)
	for i, x := range e.Exams {
		switch n := &e.Nodes[i]; {
		case x.Fault == "":
		case n.Self != nil && n.Self.Level < 3:
			e.found(note, "upgrade it", "%s was not examined, because it runs an older release", n.Label())
		default:
			e.found(warning, "start it, or check the network and its MTU", "%s was not examined: %s", n.Label(), x.Fault)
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
	return units.HumanFine(e.Status.Space.Available) + " can still be written"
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
			runs[n.Self.Version] = append(runs[n.Self.Version], n.Label())
		}
	}
	var groups []string
	for _, version := range slices.Sorted(maps.Keys(runs)) {
		groups = append(groups, version+" on "+list(runs[version]))
	}
	if len(runs) > 1 {
		e.found(warning, "finish the upgrade, one node at a time", "the nodes run different versions: %s", strings.Join(groups, "; "))
	}
	switch l := e.Status.Levels; {
	case l == nil:
	case l.Can > l.Now:
		e.found(note, "run `sheep cluster upgrade` when you no longer need to go back", "the cluster is at level %d, and all programs support level %d", l.Now, l.Can)
	case l.Now < l.Newest && len(runs) == 1:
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

// renewals say what each kind of certificate is, and how to renew it.
var renewals = map[string]struct{ what, next string }{
	"node":      {"the certificate of", "nodes renew theirs by themselves: check its clock and its log"},
	"authority": {"the certificate authority of", "replace it with `sheep cluster rotate-ca`"},
	"nbd":       {"the NBD certificate of", "replace the files in its --nbd-tls-dir"},
	"api":       {"the certificate for the page and the API of", "replace the file of its --api-cert"},
}

func (e *examiner) certificates() string {
	var ends []time.Time
	judge := func(what, next string, until time.Time) {
		switch left := until.Sub(e.Time); {
		case left <= 0:
			e.found(problem, next, "%s expired %s ago", what, span(-left.Seconds()))
		case left < expiryWarning:
			e.found(warning, next, "%s expires in %s", what, span(left.Seconds()))
		}
		ends = append(ends, until)
	}
	authority := false // all nodes report the same one
	for n, x := range e.examined {
		for _, c := range x.Certificates {
			switch r := renewals[c.Of]; {
			case c.Of != "authority":
				judge(r.what+" "+n.Label(), r.next, c.Until)
			case !authority:
				authority = true
				judge(r.what+" the cluster", r.next, c.Until)
			}
		}
	}
	for _, u := range e.Map.Access.Users {
		if until := lastToken(u); until.After(e.Time) { // an expired one may be intended
			judge("the last token of "+u.Name, "if the user still needs access, run `sheep access token create "+u.Name+"`", until)
		}
	}
	if len(ends) == 0 {
		return "there are none"
	}
	return "the first expires in " + span(slices.MinFunc(ends, time.Time.Compare).Sub(e.Time).Seconds())
}

// lastToken is when a user loses access; zero: never, or it has no token.
func lastToken(u *state.User) (until time.Time) {
	for _, t := range u.Tokens {
		if t.Until.IsZero() {
			return t.Until
		}
		if t.Until.After(until) {
			until = t.Until
		}
	}
	return until
}

// restarts finds the guests that would not survive the restart of a node: those that lose their
// data or the quorum with it, and those that it serves itself and that may not reconnect.
func (e *examiner) restarts() string {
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
			needed[why] = append(needed[why], n.Label())
		}
		exposed := slices.DeleteFunc(served[n.ID], func(name string) bool { return slices.Contains(e.Exams[i].Reconnecting, name) })
		if slices.Sort(exposed); len(exposed) > 0 {
			e.found(warning, "serve them with `sheep-nbd`, or make sure that their clients reconnect (QEMU: reconnect-delay)",
				"a restart of %s disconnects the clients of %s", n.Label(), list(slices.Compact(exposed)))
		}
	}
	for _, why := range slices.Sorted(maps.Keys(needed)) {
		e.found(warning, "start the nodes that are down, add nodes, or keep more copies", "guests would pause during a restart of %s: %s", list(needed[why]), why)
	}
	return "any one node can restart while guests run"
}

func (e *examiner) backups() string {
	e.relay(health.OnBackups, health.BackupLate) // that one follows below, with its VDIs
	if !e.Map.AtLevel(3) {
		return "the cluster records backups from level 3 on"
	}
	var never, late []string
	current := 0
	for _, v := range e.Map.VDIs {
		switch {
		case !v.ExpectsBackup():
		case v.LastBackup.IsZero():
			never = append(never, v.Name)
		case health.IsBackupLate(v, e.Time):
			late = append(late, v.Name)
		default:
			current++
		}
	}
	slices.Sort(never)
	slices.Sort(late)
	if len(never) > 0 {
		e.found(warning, "schedule `sheep backup run TARGET`, or exempt a VDI with `sheep vdi set NAME backup=false`",
			"%s no backup: %s", units.Count(len(never), "VDI has", "VDIs have"), list(never))
	}
	if len(late) > 0 {
		e.found(warning, "check the log of the job that runs `sheep backup run`",
			"%s no backup from the last %s: %s", units.Count(len(late), "VDI has", "VDIs have"), span(health.BackupAgeMax.Seconds()), list(late))
	}
	if current == 0 {
		return "no VDI needs one"
	}
	return fmt.Sprintf("%s a backup from the last %s", units.Count(current, "VDI has", "VDIs have"), span(health.BackupAgeMax.Seconds()))
}
