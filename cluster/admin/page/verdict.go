package page

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// tone is how urgent something is. Its name is a class in page.css and an icon in page.html.
type tone int

const (
	good tone = iota
	busy      // the cluster works on it by itself
	warn      // guests run, and somebody should act
	bad       // guests wait, or data is lost
)

func (t tone) String() string { return [...]string{"good", "busy", "warn", "bad"}[t] }

// finding is one statement about the cluster's health.
type finding struct {
	Tone     tone
	Sentence string // holds no changing numbers: a screen reader reads it out at each change
	Detail   string
	Next     string
}

// sentences say what each condition means for guests.
var sentences = map[admin.Condition]finding{
	admin.Unformatted:  {Tone: busy, Sentence: "There is no cluster yet."},
	admin.Joining:      {Tone: warn, Sentence: "This node is waiting for its cluster."},
	admin.ShuttingDown: {Tone: warn, Sentence: "The cluster is shutting down."},
	admin.NoRoomToVote: {Tone: bad, Sentence: "Guests are paused: there is no space for raft's log."},
	admin.NoMajority:   {Tone: bad, Sentence: "Guests are paused: the cluster has no quorum."},
	admin.Rescuing:     {Tone: bad, Sentence: "Guests are paused: the cluster is being rescued."},
	admin.Superseded:   {Tone: bad, Sentence: "This node is not serving: the cluster was rescued without it."},
	admin.Split:        {Tone: bad, Sentence: "A rescue has split the cluster, and both sides run."},
	admin.Forked:       {Tone: bad, Sentence: "This node is not serving: it has data that the other nodes lack."},
	admin.CutOff:       {Tone: bad, Sentence: "This node is cut off from its cluster."},
	admin.Electing:     {Tone: warn, Sentence: "The nodes are electing a leader."},
	admin.DisksLost:    {Tone: bad, Sentence: "The drives with the only copies of some data are lost."},
	admin.DataAway:     {Tone: bad, Sentence: "Some guests are paused: their data is on a node that is down."},
	admin.Returning:    {Tone: warn, Sentence: "Some guests are paused while nodes return."},
	admin.TooFewCopies: {Tone: bad, Sentence: "Some writes are paused: too few copies are left."},
	admin.Slow:         {Tone: bad, Sentence: "Some requests are stuck."},
	admin.DiskMissing:  {Tone: warn, Sentence: "Guests run, but a drive is missing."},
	admin.DriveSlow:    {Tone: warn, Sentence: "Guests run, but a drive is slow or failing."},
	admin.SlowNode:     {Tone: warn, Sentence: "Guests run, but a node cannot keep up."},
	admin.Degraded:     {Tone: warn, Sentence: "Guests run, but some copies are missing."},
	admin.Detour:       {Tone: warn, Sentence: "Guests run, but some nodes cannot reach each other."},
	admin.Moving:       {Tone: busy, Sentence: "The cluster is healthy, and data is moving between nodes."},
	admin.Running:      {Tone: good, Sentence: "The cluster is healthy."},
}

// findings are all that an operator should know, the most urgent first. There is at least one. The
// cluster is called healthy only if there is nothing else to say.
func findings(o *admin.Overview) []finding {
	all := slices.Concat(diskFindings(&o.Status), nodeFindings(o))
	if len(all) == 0 || o.Status.Is != admin.Running && o.Status.Is != admin.Moving {
		all = slices.Insert(all, 0, condition(&o.Status))
	}
	slices.SortStableFunc(all, func(a, b finding) int { return cmp.Compare(b.Tone, a.Tone) })
	if warning := o.Status.MinCopiesWarning(); warning != "" {
		all = append(all, finding{warn, "Writes need only one copy.", warning, ""})
	}
	if sec := o.Status.Security; sec != nil && sec.Warning != "" { // it says nothing of health
		all = append(all, finding{warn, "The cluster is open.", sec.Warning, sec.Next})
	}
	all = slices.Concat(all, mirrorFindings(&o.Status), outlook(&o.Status))
	for i := range all {
		all[i].Detail = o.Status.Names.Apply(all[i].Detail)
	}
	return merged(all)
}

// outlook are the findings about what could go wrong, or is planned.
func outlook(st *admin.Status) (list []finding) {
	for _, m := range st.Maintenance {
		list = append(list, finding{busy, "Maintenance is under way.", m.Text(), ""})
	}
	if st.Security != nil {
		for _, n := range st.Security.Notes {
			list = append(list, finding{warn, "Security needs attention.", n.Text, n.Next})
		}
	}
	if st.Space != nil {
		for _, text := range st.Space.Warnings {
			list = append(list, finding{warn, "Space needs attention.", text, "see `sheep cluster space`"})
		}
	}
	for _, s := range st.Shortages {
		list = append(list, finding{warn, "Some copies wait for space.", "missing: " + s.Text(), "free space there, or add a drive with `sheep node disk add`"})
	}
	if p := st.Placement; p != nil && p.Gain != nil {
		detail, _, _ := strings.Cut(p.Gain.Text(), ": `")
		list = append(list, finding{busy, "The drives could hold more.", detail, "run `sheep cluster set placement capacity`"})
	}
	if st.Survives != nil && st.State == "running" { // otherwise the condition says what is missing
		for _, x := range st.Survives.Exceptions {
			list = append(list, finding{warn, "One failure could stop guests.", x.Text, x.Next})
		}
	}
	return list
}

func mirrorFindings(st *admin.Status) (list []finding) {
	for _, set := range st.Mirrors {
		if text, next := set.Advice(); set.Troubled() {
			list = append(list, finding{warn, "A mirror needs attention.", "set " + set.Name + ": " + text, next})
		}
	}
	return list
}

// merged joins the findings that have the same sentence.
func merged(all []finding) (list []finding) {
	for _, f := range all {
		if i := slices.IndexFunc(list, func(g finding) bool { return g.Sentence == f.Sentence }); i >= 0 {
			list[i].Detail += "; " + f.Detail
			if !strings.Contains(list[i].Next, f.Next) {
				list[i].Next = strings.TrimPrefix(list[i].Next+"; "+f.Next, "; ")
			}
		} else {
			list = append(list, f)
		}
	}
	return list
}

func condition(st *admin.Status) finding {
	f := sentences[st.Is]
	f.Detail, f.Next = strings.TrimPrefix(strings.TrimPrefix(st.Text, "degraded: "), "waiting: "), st.Next
	switch {
	case st.Is == admin.Running:
		f.Detail = "All copies are in sync. There is nothing to do"
	case st.Is == admin.Unformatted && st.Next == "sheep cluster format":
		f.Next = "when all nodes are listed below, run `sheep cluster format`"
	case st.Is == admin.Degraded && st.Next == "" && st.Moving.Nodes > 0:
		f.Tone, f.Sentence, f.Next = busy, "Guests run, and the missing copies are being rebuilt.", "keep all nodes running until the resync ends"
	}
	return f
}

func diskFindings(st *admin.Status) (list []finding) {
	const makeRoom = "add a drive with `sheep node disk add`, or give up VDIs or snapshots with `sheep vdi delete`"
	for _, d := range st.Disks {
		detail := fmt.Sprintf("drive %s on %s: %s", d.Path, d.Node, cmp.Or(d.Fault, units.HumanFine(d.Avail)+" of "+units.HumanFine(d.Size)+" left"))
		switch {
		case d.State == "full":
			list = append(list, finding{bad, "A drive is full, so writes fail.", detail, makeRoom})
		case d.State == "near full":
			list = append(list, finding{warn, "A drive is nearly full.", detail, makeRoom})
		case d.State == "failed":
			list = append(list, finding{warn, "A drive has failed.", detail, "replace it with `sheep node disk add` and `sheep node disk remove`"})
		case st.Is != admin.DiskMissing:
			list = append(list, finding{warn, "A drive is missing.", detail, "mount it"})
		}
	}
	for _, d := range st.SlowDrives {
		if !strings.Contains(st.Text, st.Names.Apply(d.Text())) {
			list = append(list, finding{warn, "A drive is slow or failing.", d.Text(), "check it with `smartctl -a`, and replace it if that lasts"})
		}
	}
	for _, m := range st.Metadata {
		f := finding{Tone: warn, Sentence: "A node's metadata is damaged."}
		if f.Detail, f.Next = m.Text(); m.Repaired() {
			f.Sentence = "A node's metadata was damaged, and is repaired."
		}
		list = append(list, f)
	}
	for _, r := range st.NoRoom {
		list = append(list, finding{warn, "A node's first directory is full.", "directory " + r.Path + " on " + r.Node, "free space there"})
	}
	return list
}

func nodeFindings(o *admin.Overview) (list []finding) {
	for _, t := range o.Status.Join {
		list = append(list, finding{warn, "This node cannot join the others.", "cannot join " + t.Addr + ": " + t.Fault, "correct `--join`, or start that node"})
	}
	for _, n := range o.Nodes {
		switch {
		case n.Self == nil && o.Status.State == "running":
			list = append(list, finding{warn, "A node does not respond.", "no response from " + n.Label(), "start it; if it is permanently lost, `sheep node rm` gives up its copies"})
		case n.Self != nil && n.Self.Rot.Unrepairable+n.Self.Rot.Differ > 0:
			list = append(list, finding{warn, "The scrub found damage that it could not repair.", "found by " + n.Label() + " since its start", "run `sheep cluster check`"})
		}
	}
	return list
}
