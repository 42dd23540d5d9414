package robot

import (
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
)

const (
	stepsMax = 20
	// purchasesMax is how often one code's remedy may add nodes before it counts as useless.
	purchasesMax = 4
	// waitMax is how long the advice to wait may stay without any change in the findings.
	waitMax = 100 * time.Second

	quietTime     = 20 * time.Second
	quietCommands = 2
	quietWrites   = 40 // for each drive; a checkpoint may still be due
)

// operate follows the remedies until no finding is left but those that were chosen.
func (r *robot) operate() {
	var last string
	since, calm := time.Now(), 0
	r.purchases = map[health.Code]int{}
	for ; calm < 2; time.Sleep(2 * time.Second) {
		if r.contact() == nil { // no status says what to do
			r.start(r.those(func(m *machine) bool { return !m.lost })[0])
			continue
		}
		m, findings := r.openFindings()
		if calm++; len(findings) == 0 && len(r.visit(time.Second).troubles()) == 0 {
			continue
		}
		calm = 0
		if now := fmt.Sprint(codesOf(findings)); now != last {
			last, since = now, time.Now()
			r.notef("%v reports %s", m, now)
		}
		if r.actOn(m, findings) {
			since = time.Now()
			if r.remedies++; r.remedies > stepsMax {
				r.fatalf("%d remedies did not end the findings", stepsMax)
			}
		} else if time.Since(since) > waitMax {
			r.fatalf("no remedy helps, and waiting does not: %s; %v", last, r.visit(time.Second))
		}
	}
	for _, c := range r.cells() {
		c.setLoss(nothing)
	}
}

// openFindings asks a node that serves, and then each that does not.
func (r *robot) openFindings() (m *machine, open []health.Finding) {
	for _, m = range append([]*machine{r.contact()}, r.those(func(m *machine) bool { return m.runs() && !m.serves() })...) {
		if open = slices.DeleteFunc(r.look(m).Findings, r.isChosen); len(open) > 0 {
			break
		}
	}
	return m, open
}

// isChosen reports whether a finding follows from a decision, which the operator keeps.
func (r *robot) isChosen(f health.Finding) bool {
	switch f.Code {
	case health.ClusterOpen, health.CodeOneParity, health.DriveReturned:
		return true
	case health.NodeCrashing, health.MetadataRepaired: // they tell of the past, for an hour or a day
		return true
	case health.NodeFlapping, health.Overloaded: // they end by themselves
		return true
	case health.LossNotSurvived: // a VDI with too few copies
		return len(f.Remedies) > 0 && f.Remedies[0].Steps[0].Kind == health.Manual
	}
	return false
}

// actOn runs one remedy, of the first finding that has one. While guests are paused and the advice
// is to wait, it does nothing else.
func (r *robot) actOn(m *machine, findings []health.Finding) (acted bool) {
	for _, f := range findings {
		if len(f.Remedies) == 0 && f.Severity != health.Info {
			r.fatalf("%s has no remedy: %s", f.Code, f.Text)
		}
		for _, remedy := range f.Remedies {
			if remedy.Loses && len(remedy.IfLost) == 0 && !isDecision(f, remedy) {
				r.fatalf("%s: a remedy gives up data without a condition: %s", f.Code, remedy.Text)
			}
			if !r.applies(f, remedy) {
				continue
			}
			if remedy.Steps[0].Kind == health.Wait && len(remedy.Steps) == 1 {
				if f.Severity == health.Critical {
					return false
				}
				break
			}
			if r.apply(m, f, remedy) {
				return true
			}
		}
	}
	return false
}

// isDecision is true for the losses that no lost node or drive is the condition of.
func isDecision(f health.Finding, remedy health.Remedy) bool {
	return f.Code == health.Joining || f.Code == health.Rescuing || f.Code == health.DataDamaged ||
		remedy.Steps[0].Kind.Loses() && remedy.Steps[0].Kind != health.Force && remedy.Steps[0].Kind != health.Rescue
}

// applies reports whether all is lost that a remedy gives up. A node without a map cannot name the
// others, so its remedy is about all that do not run.
func (r *robot) applies(f health.Finding, remedy health.Remedy) bool {
	if f.Code == health.Rescuing { // it ends by itself
		return false
	}
	if f.Code == health.Joining && remedy.Loses {
		return len(r.those(func(m *machine) bool { return !m.lost && (!m.runs() || m.cutOff) })) == 0
	}
	return !slices.ContainsFunc(remedy.IfLost, func(s health.Subject) bool { return !r.isLost(s) })
}

func (r *robot) isLost(s health.Subject) bool {
	m := r.node(s.Node)
	if s.Kind == health.KindDrive {
		return m.lost || r.driveOf(s).lost
	}
	return m.lost
}

func (r *robot) driveOf(s health.Subject) *drive {
	d := r.node(s.Node).drive(s.Name)
	if d == nil {
		r.fatalf("the cluster names drive %s of node %d, which does not exist", s.Name, s.Node)
	}
	return d
}

// apply runs a remedy's steps, and reports whether any changed something. No guest may suffer.
func (r *robot) apply(m *machine, f health.Finding, remedy health.Remedy) (changed bool) {
	if slices.ContainsFunc(remedy.Steps, r.isImpossible) { // it does the part that it can
		for _, op := range remedy.Steps {
			if (op.Kind == health.Start || op.Kind == health.Mount || op.Kind == health.JoinRescue) && !r.isImpossible(op) {
				changed = r.step(m, f, remedy, op) || changed
			}
		}
		return changed
	}
	if slices.ContainsFunc(remedy.Steps, func(op health.Op) bool { return op.Kind == health.AddNode }) {
		if r.purchases[f.Code]++; r.purchases[f.Code] > purchasesMax {
			r.fatalf("new nodes did not end %s, and its remedy is still: %s", f.Code, remedy.Text)
		}
	}
	before := r.visit(time.Second)
	refused := r.refused
	for _, op := range remedy.Steps {
		if changed = r.step(m, f, remedy, op) || changed; r.refused != refused {
			return true // the status is read again
		}
	}
	if changed {
		r.unharmed(before, "the remedy for "+string(f.Code))
	}
	return changed
}

func (r *robot) isImpossible(op health.Op) bool {
	return (op.Kind == health.Start || op.Kind == health.Mount) && r.isLost(op.Subject)
}

// idle checks that a repaired cluster without guests does nothing. It reports whether the cluster
// is still without findings.
func (r *robot) idle() bool {
	writes := func() (n, drives int64) {
		for _, m := range r.those((*machine).runs) {
			for _, d := range m.drives {
				n, drives = n+d.writes.Load(), drives+1
			}
		}
		return n, drives
	}
	for tries := 3; ; tries-- { // the collector and the encoder may have work left
		index := r.w.Map().Index
		before, _ := writes()
		time.Sleep(quietTime)
		after, drives := writes()
		commands := r.w.Map().Index - index
		if commands <= quietCommands && after-before <= quietWrites*drives {
			_, open := r.openFindings()
			return len(open) == 0
		} else if tries == 0 {
			r.fatalf("an idle cluster made %d raft commands and %d writes in %v", commands, after-before, quietTime)
		}
	}
}

// expectHealth checks that no node reports a finding, and that all guests work.
func (r *robot) expectHealth() {
	for _, m := range r.those((*machine).runs) {
		if open := slices.DeleteFunc(r.look(m).Findings, r.isChosen); len(open) > 0 {
			r.fatalf("in the end %v reports %s: %s", m, open[0].Code, open[0].Text)
		}
	}
	if e := r.visit(failover); len(e.troubles()) > 0 {
		r.fatalf("in the end %v", e)
	}
}
