package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// This file puts operations into words, with commands that are right as printed.

const (
	forceWords = "`sheep cluster recover force` lists what is lost, and continues without it"
	// ifImpossible follows the steps without a loss when data cannot be read.
	ifImpossible = "if that is impossible, " + forceWords
	rescueWords  = "`sheep cluster rescue` continues without them, and without the writes that only they have"
)

// Advice returns a remedy that only a person can carry out.
func Advice(text string) []Remedy { return []Remedy{newRemedy(text, nil, Op{Kind: Manual, Arg: text})} }

// newRemedy makes every remedy, so that none can lack Loses.
func newRemedy(text string, lost []Subject, steps ...Op) Remedy {
	return Remedy{Steps: steps, IfLost: lost, Text: text, Loses: slices.ContainsFunc(steps, func(op Op) bool { return op.Kind.Loses() })}
}

// conditional reports whether the remedy's words begin with a condition, or follow from the
// remedies before it.
func (r Remedy) conditional() bool {
	first := r.Steps[0]
	return len(r.IfLost) > 0 || r.Loses && first.Kind != DeleteVDIs || first.Kind == SetClass || first.Subject.Kind == KindMirror
}

// Removable tells an operator that a drain is complete.
func Removable(node string) string {
	return fmt.Sprintf("Node %s can be removed: `sheep node rm %s`.", node, Quote(node))
}

// remedy words the steps that end a finding about a subject.
func (f *Facts) remedy(about Subject, lost []Subject, steps []Op) Remedy {
	r := newRemedy("", lost, steps...)
	var parts []string
	for rest := steps; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].Kind == rest[0].Kind && rest[n].Arg == rest[0].Arg {
			n++
		}
		parts, rest = append(parts, f.words(about, len(lost) > 0, rest[:n])), rest[n:]
	}
	switch r.Text = strings.Join(parts, "; "); {
	case r.Loses && r.conditional():
		r.Text = "if that is impossible, " + r.Text
	case len(lost) == 1 && lost[0] == about:
		r.Text = "if it is permanently lost, " + r.Text
	case len(lost) > 0:
		r.Text = "otherwise " + r.Text
	}
	return r
}

// Words puts an operation into words.
func (f *Facts) Words(op Op) string { return f.words(Subject{}, false, []Op{op}) }

// words is for operations that differ only in their subjects.
func (f *Facts) words(about Subject, afterLoss bool, ops []Op) string {
	op, m := ops[0], f.Map
	var subjects []Subject
	for _, op := range ops {
		subjects = append(subjects, op.Subject)
	}
	names, node := f.names(subjects), Quote(m.NodeName(op.Subject.Node))
	switch op.Kind {
	case Wait:
		return f.waitWords(op, names, afterLoss)
	case Start:
		if m.MissedRescue(op.Subject.Node) {
			return "bring back " + names + ", or repair the network to them"
		}
		return "start " + names
	case Stop:
		return "stop " + names
	case Mount:
		if len(ops) == 1 && op.Subject == about {
			names = "it"
		}
		return f.mountWords(names, subjects)
	case Unmount:
		return "leave unmounted what is beyond repair, and the status then shows how to give its data up"
	case ReturnDrive:
		var commands []string
		for _, s := range subjects {
			commands = append(commands, fmt.Sprintf("`sheep node disk add %s -a %s`", Quote(s.Name), f.address(s)))
		}
		return "then run " + strings.Join(commands, ", ")
	case AddNode:
		if len(ops) > 1 {
			return fmt.Sprintf("add new nodes%s (it takes %d)", withClass(op.Arg), len(ops))
		}
		return "add a node" + withClass(op.Arg)
	case AddDrive:
		class := ""
		if op.Arg != "" {
			class = " --class " + Quote(op.Arg)
		}
		var each []string
		for _, s := range subjects {
			each = append(each, fmt.Sprintf("%s with `sheep node disk add DIR%s -a %s`", f.name(s), class, f.address(s)))
		}
		return "add a drive to " + Some(each)
	case SetClass:
		var commands []string
		for _, s := range subjects {
			commands = append(commands, fmt.Sprintf("`sheep node disk class %s %s -a %s`", Quote(s.Name), Quote(op.Arg), f.address(s)))
		}
		return fmt.Sprintf("if the class %s suits %s, run %s", op.Arg, names, strings.Join(commands, ", "))
	case Drain:
		if afterLoss {
			var commands []string
			for _, s := range subjects {
				commands = append(commands, "`sheep node drain "+Quote(m.NodeName(s.Node))+"`")
			}
			return "assign the groups to other nodes with " + strings.Join(commands, ", ")
		}
		return fmt.Sprintf("`sheep node drain %s` moves its data to other nodes", node)
	case Undrain:
		return fmt.Sprintf("`sheep node drain --undo %s` keeps the node", node)
	case RemoveNode:
		if afterLoss && isWitness(m, op.Subject.Node) {
			return fmt.Sprintf("`sheep node rm %s` removes the witness; then join a new one", node)
		}
		if afterLoss {
			return fmt.Sprintf("`sheep node rm %s` gives up its copies, after which it cannot return with its data", node)
		}
		return fmt.Sprintf("`sheep node rm %s` removes it permanently", node)
	case RemoveDrive:
		return fmt.Sprintf("`sheep node disk remove %s -a %s` gives up the data on it", Quote(op.Subject.Name), f.address(op.Subject))
	case Force:
		if len(ops) > 1 {
			return forceWords + "; repeat it until no group waits"
		}
		return forceWords
	case Rescue:
		return rescueWords
	case DeleteVDIs:
		return "give up VDIs or snapshots with `sheep vdi delete`"
	case EmptyTrash:
		return "`sheep vdi list --trash` lists the deleted VDIs, and `sheep vdi delete --purge` destroys one permanently"
	case JoinRescue:
		return "run `sheep cluster rescue --join` on " + names + ", which loses nothing"
	case SetMinCopies:
		if op.Arg == "default" {
			return "run `sheep cluster set min-copies default`"
		}
		return fmt.Sprintf("`sheep cluster set min-copies %s` allows writes, which one failed drive can lose", op.Arg)
	case SetFillLimit:
		return fmt.Sprintf("`sheep cluster set fill-limit %s` lets the rebuild finish, and leaves guests less room", op.Arg)
	case Check:
		return "`sheep cluster check` names them; restore or overwrite them, delete the snapshots that have them, and run it again"
	}
	return op.Arg
}

func (f *Facts) waitWords(op Op, names string, afterLoss bool) string {
	switch {
	case op.Subject.Kind == KindNode:
		return "wait until the nodes that were just started are in service: " + names
	case afterLoss && slices.ContainsFunc(f.Map.Nodes, func(n *state.Node) bool { return !n.Up && n.Maintenance != nil }):
		return fmt.Sprintf("wait: other nodes take over the data of a node that has been down for %v, but not during its maintenance", f.Map.Settings.RebuildAfter)
	case afterLoss:
		return fmt.Sprintf("wait: other nodes take over the data of a node that has been down for %v", f.Map.Settings.RebuildAfter)
	}
	return "wait: " + cmp.Or(op.Arg, "the cluster does this by itself")
}

func withClass(class string) string {
	if class == "" {
		return ""
	}
	return " with " + class + " drives"
}

func (f *Facts) address(s Subject) string {
	if n := f.Map.Node(s.Node); n != nil {
		return Quote(n.Addr)
	}
	return "ADDRESS"
}

// name is a subject in a sentence. Nodes go by their addresses, which manage.Labels replaces.
func (f *Facts) name(s Subject) string {
	node := fmt.Sprint("node ", s.Node)
	if n := f.Map.Node(s.Node); n != nil && s.Node != state.NoNode {
		node = n.Addr
	}
	switch s.Kind {
	case KindNode:
		return node
	case KindDrive:
		return "drive " + s.Name + " of " + node
	case KindCertificate:
		if s.IsOn(s.Node) {
			return "certificate " + s.Name + " of " + node
		}
	case "":
		return "the cluster"
	}
	return s.Label()
}

func (f *Facts) names(subjects []Subject) string {
	var list []string
	for _, s := range subjects {
		list = append(list, f.name(s))
	}
	return Some(list)
}

// titleIn returns the name in a label, which released fields have as "NAME (ADDRESS)".
func titleIn(label string) string {
	name, _, _ := strings.Cut(label, " (")
	return name
}

// Some lists the first of many names.
func Some(names []string) string { return units.Some(names, 3) }

// Quote makes one word of a shell's command from a text.
func Quote(word string) string { return state.Quote(word) }
