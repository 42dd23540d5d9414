package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Summary is the findings in one word, one line and one next step.
type Summary struct {
	Is   string // a manage.Condition
	Text string
	Next string // "": there is nothing to do
}

// conditions has the codes that decide the summary, with its word and the beginning of its line.
// The first that has a finding counts.
var conditions = []struct {
	code      Code
	is, intro string
}{
	{Unformatted, "unformatted", ""},
	{Superseded, "superseded", ""},
	{Rescuing, "rescuing", "waiting: "},
	{Forked, "forked", ""},
	{LevelTooOld, "level-too-old", "waiting: "},
	{Joining, "joining", ""},
	{ShuttingDown, "shutting-down", ""},
	{NoQuorum, "no-majority", "waiting: "},
	{CutOff, "cut-off", "waiting: "},
	{Electing, "electing", ""},
	{DataLost, "disks-lost", "degraded: "},
	{DataInDoubt, "disks-lost", "degraded: "},
	{DataDisputed, "disks-lost", "degraded: "},
	{Returning, "returning", "degraded: "},
	{DataAway, "data-away", "degraded: "},
	{TooFewCopies, "too-few-copies", "degraded: "},
	{RequestsWait, "requests-wait", "degraded: "},
	{FillStalled, "requests-wait", "degraded: "},
	{Split, "split", "degraded: "},
	{DriveMissing, "disk-missing", "degraded: "},
	{NodeSlow, "slow-node", "degraded: "},
	{CopiesMissing, "degraded", "degraded: "},
	{TrashAway, "degraded", "degraded: "},
	{DriveSlow, "slow-drive", "running, but "},
	{Detour, "detour", "running, but "},
	{DataDamaged, "running", "running, but "},
	{Moving, "moving", "running, "},
}

// CodeOf returns the first code that leads to a condition.
func CodeOf(condition string) Code {
	for _, c := range conditions {
		if c.is == condition || c.code == NoQuorum && condition == noRoomToVote {
			return c.code
		}
	}
	return ""
}

// noRoomToVote is the condition if full logs are the reason for NoQuorum.
const noRoomToVote = "no-room"

// Summary sums up the findings.
func (v *View) Summary() Summary {
	s, first := Summary{Is: "running", Text: "running"}, (*Finding)(nil)
	for _, c := range conditions {
		if first = v.deciding(c.code); first != nil {
			s.Is, s.Text = c.is, c.intro+first.Text
			break
		}
	}
	var remedies []Remedy
	switch {
	case v.Stale:
		if remedies = first.Remedies; v.logsFull {
			s.Is = noRoomToVote
		}
		if !v.outage.missesNodes() {
			return Summary{s.Is, s.Text, inOneLine(remedies)}
		}
	case v.Find(Key{Code: Split}) == nil:
		if first != nil {
			remedies = v.sumUp(&s, first)
		}
		remedies = v.withCauses(&s, remedies)
	}
	if other := v.history(); other != nil && !v.Stale {
		remedies = other.Remedies
	}
	for _, code := range slices.Backward(histories) {
		if all := v.All(code); len(all) > 0 && (first == nil || first.Code != code) {
			s.Text += "; " + all[0].Text
		}
	}
	s.Next = inOneLine(remedies)
	return s
}

// deciding returns the first finding of a code, unless the summary passes over it.
func (v *View) deciding(code Code) *Finding {
	all := v.All(code)
	switch {
	case len(all) == 0, v.Stale && code != v.outage:
	case !v.Stale && code == Forked: // another node is
	case code == DataDamaged && all[0].Subject.Kind != "": // a node's scrub found it
	case code == FillStalled && all[0].Severity != Critical:
	case code == DriveMissing && slices.ContainsFunc(v.missing(), func(n *state.Node) bool { return !v.answers(n) }):
	default:
		return &all[0]
	}
	return nil
}

// sumUp adds to the line of a node that serves what belongs to the deciding finding. It returns the
// remedies for the next step.
func (v *View) sumUp(s *Summary, first *Finding) []Remedy {
	all := v.All(first.Code)
	also := func(code Code) string {
		if f := v.Find(Key{Code: code}); f != nil {
			return "; " + f.Text
		}
		return ""
	}
	switch first.Code {
	case RequestsWait, FillStalled, Moving:
	case DriveMissing:
		if s.Text = "degraded: missing: " + v.names(v.drives(Missing)); v.Groups.Degraded > 0 {
			s.Text += also(CopiesMissing)
		}
	case DriveSlow, Detour:
		if len(all) > 1 {
			s.Text += "; so are other drives"
		}
	case DataDamaged:
		if s.Text += also(Moving); v.Groups.Moving > 0 {
			s.Is = "moving"
		}
	case Returning:
		s.Text += v.downNodes()
		return []Remedy{newRemedy(fmt.Sprintf("none: they resume automatically after %v", v.Map.Settings.ResumeWait), nil, Op{Kind: Wait})}
	default:
		if s.Text += v.downNodes(); first.Code == TooFewCopies && v.Own.Secure && len(v.Map.Nodes) == 1 {
			s.Text = "degraded: writes wait until more nodes have joined"
			return Advice("`sheep cluster token create` prints the command that adds them")
		}
	}
	return v.nextStep(first)
}

// withCauses adds the nodes that cannot be used. Waiting does not bring them back.
func (v *View) withCauses(s *Summary, remedies []Remedy) []Remedy {
	if text, _ := v.unusable(nil); text == "" {
		return remedies
	}
	if len(remedies) > 0 && remedies[0].Steps[0].Kind == Wait {
		remedies = nil
	}
	text, next := v.unusable(remedies)
	if s.Text += text; next == "" {
		return remedies
	}
	return Advice(clauses(next, inOneLine(remedies)))
}

// StatusLine is Summary with the progress of resyncs, and with what is missing for lack of space.
// That costs trials even while guests run.
func (v *View) StatusLine(progress string) Summary {
	s := v.Summary()
	s.Text += progress
	if full := v.All(DriveFull); len(full) > 0 && s.Is == "running" && s.Next == "" {
		s.Next = inOneLine(v.nextStep(&full[0]))
	}
	if len(v.Shortages) == 0 || !slices.Contains([]string{"degraded", "moving", "too-few-copies", "running"}, s.Is) {
		return s
	}
	if s.Is != "running" { // scripts compare that line
		if s.Text += "; space is missing: " + v.Shortages[0].Text(); len(v.Shortages) > 1 {
			s.Text += fmt.Sprintf(", and in %d more places", len(v.Shortages)-1)
		}
	}
	if s.Next == "" {
		s.Next = inOneLine(v.nextStep(v.Find(Key{Code: NoSpaceToCopy})))
	}
	return s
}

// nextStep chooses among a finding's remedies. While it is enough to wait, or to start nodes that
// are down, it names nothing else: the other remedies give something up.
func (v *View) nextStep(f *Finding) []Remedy {
	best, found := v.bestRemedy(f.Key)
	waits := !slices.ContainsFunc(best.Steps, func(op Op) bool { return op.Kind != Wait })
	starts := !slices.ContainsFunc(best.Steps, func(op Op) bool {
		return op.Subject.Kind != KindNode || op.Kind == Start && v.Map.MissedRescue(op.Subject.Node)
	})
	switch _, unreadable := v.ledBy(func(l Led) int { return l.Unreadable }); {
	case !found, waits && f.Severity != Critical:
		return nil
	case best.Steps[0].Kind == AddDrive && (f.Code == CopiesMissing || f.Code == NoSpaceToCopy):
		p := &planner{View: v, key: f.Key, list: []Remedy{best}}
		p.offerFillLimit(best.IfLost) // which needs no new hardware
		return p.list
	case waits, starts && f.Code != DataLost && f.Code != DataInDoubt && unreadable == 0:
		return []Remedy{best}
	}
	return v.Remedies(f.Key)
}

// inOneLine joins alternatives.
func inOneLine(remedies []Remedy) string {
	var texts []string
	for i, r := range remedies {
		if i > 0 && !r.conditional() {
			r.Text = "or " + r.Text
		}
		texts = append(texts, r.Text)
	}
	return clauses(texts...)
}

// missing are the nodes with data that are out of service.
func (v *View) missing() []*state.Node {
	return slices.DeleteFunc(slices.Clone(v.Map.Nodes), func(n *state.Node) bool { return n.Removed || !storesData(n) || n.Up })
}

// answers reports whether anything runs at a node's address.
func (v *View) answers(n *state.Node) bool {
	p := v.peer(n.ID)
	return p != nil && (p.Report != nil || p.Taken != nil || p.Cause != nil)
}

// downNodes is the clause that names the missing nodes, as far as a line has room.
func (v *View) downNodes() string {
	down, up, needed := v.missing(), 0, 0
	for _, n := range v.Map.Nodes {
		if !n.Removed && storesData(n) && n.Up {
			up++
		}
	}
	for _, p := range v.Map.Pools {
		needed = max(needed, p.Copies)
	}
	for _, g := range v.Map.Groups {
		needed = max(needed, len(g.Holders))
	}
	switch {
	case len(down) > namesMax && slices.ContainsFunc(down, v.answers):
		return fmt.Sprintf("; %d of %d nodes are out of service", len(down), up+len(down))
	case len(down) > namesMax:
		return fmt.Sprintf("; %d of %d nodes are down", len(down), up+len(down))
	case len(down) == 0 && up < needed && pairOf(v.Map) != nil:
		return "; only 2 nodes store data"
	case len(down) == 0 && up < needed && up == 1:
		return "; there is only 1 node"
	case len(down) == 0 && up < needed:
		return fmt.Sprintf("; there are only %d nodes", up)
	}
	var silent, starting []string
	var text, taken string
	for _, n := range down {
		switch p := v.peer(n.ID); {
		case !v.answers(n):
			silent = append(silent, n.Addr)
		case p.Cause != nil: // withCauses names it
		case p.Taken != nil:
			taken += "; " + v.Find(Key{NodeUnusable, OfNode(n.ID)}).Text
		default:
			starting = append(starting, n.Addr+v.opening(n.ID))
		}
	}
	switch {
	case len(silent) > 1:
		text = "; " + strings.Join(silent, ", ") + " are down"
	case len(silent) == 1 && len(down) == 1:
		text = "; " + silent[0] + " is down" + v.givenUp(down[0], up >= needed) + v.singleCopy(down[0])
	case len(silent) == 1:
		text = "; " + silent[0] + " is down"
	}
	return text + prefixed("; started, but not in service yet: ", strings.Join(starting, ", ")) + taken
}

// givenUp says when a node's groups will be given to others, if these could take them.
func (v *View) givenUp(n *state.Node, possible bool) string {
	wait, why := v.Map.Settings.RebuildAfter-v.Now.Sub(n.Since), ""
	if n.Maintenance != nil {
		wait, why = max(wait, n.Maintenance.Until.Sub(v.Now)), " for maintenance"
	}
	if !possible || n.Out || wait <= 0 {
		return why
	}
	return fmt.Sprintf("%s, its data will be rebuilt on other nodes in %v", why, wait.Round(time.Second))
}
