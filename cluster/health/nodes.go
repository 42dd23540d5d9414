package health

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// findNodes makes the findings about single nodes.
func (v *View) findNodes() {
	for _, n := range v.Map.Nodes {
		if n.Removed {
			continue
		}
		key := func(c Code) Key { return Key{c, OfNode(n.ID)} }
		switch r := v.Reports[n.ID]; {
		case n.Maintenance != nil:
			v.add(key(Maintenance), fmt.Sprintf("%s is in maintenance until %s at the latest", n.Addr, n.Maintenance.Until.Local().Format(time.DateTime))).Since = n.Maintenance.Since
		case v.Find(key(NodeUnusable)) != nil || v.Find(key(Forked)) != nil:
		case !n.Up && v.Find(key(LogFull)) != nil:
			v.add(key(NodeDown), n.Addr+" runs, but is out of service").Since = n.Since
		case !n.Up && r != nil:
			v.add(key(NodeDown), n.Addr+" was started, but is not in service yet"+v.opening(n.ID)).Since = n.Since
		case !n.Up && n.Out && !n.Draining:
			v.add(key(NodeDown), n.Addr+" is down, and was given up").Since = n.Since
		case !n.Up && isWitness(v.Map, n.ID):
			v.add(key(NodeDown), n.Addr+" is down, and without the witness neither node can fail over").Since = n.Since
		case !n.Up:
			v.add(key(NodeDown), n.Addr+" is down").Since = n.Since
		case v.unknown(n.ID):
			v.add(key(NodeUnknown), n.Addr+" does not report that it serves, so nothing is known of its drives and shards"+v.opening(n.ID))
		}
		if n.Draining && v.Map.Removal(n.ID).Busy == 0 {
			switch err := v.mayRemove(n.ID, v.groups); answerOf(err) {
			case Yes:
				text := " is drained, and can be removed"
				if len(v.Map.Removal(n.ID).Fewer) > 0 {
					text = " can be removed, but no other node can take all its copies, so fewer will remain"
				}
				v.add(key(Drained), n.Addr+text)
			case No:
				v.add(key(DrainBlocked), fmt.Sprintf("%s is drained, but cannot be removed: %s", n.Addr, Obstacle(err)))
			}
		}
	}
}

// opening is the progress of a node that is opening its drives, in parentheses; otherwise "".
func (f *Facts) opening(id state.NodeID) string {
	if p := f.peer(id); p != nil && p.Report != nil && p.Report.Opening != "" {
		return " (opening " + p.Report.Opening + ")"
	}
	return ""
}

// findDrives makes the findings about drives that cannot be read.
func (v *View) findDrives() {
	for _, s := range v.drives(Missing) {
		v.add(Key{DriveMissing, s}, v.name(s)+" is missing")
	}
	for _, s := range v.drives(Failed) {
		v.add(Key{DriveFailed, s}, v.name(s)+" has failed: "+v.drive(s).Fault)
	}
	v.findReturned()
}

// drives lists the drives that are in one of these states.
func (f *Facts) drives(states ...DriveState) (list []Subject) {
	for _, id := range slices.Sorted(maps.Keys(f.Reports)) {
		for _, d := range f.Reports[id].Drives {
			if slices.Contains(states, d.State) {
				list = append(list, OfDrive(id, d.Path))
			}
		}
	}
	return list
}

// drive returns a drive's report, or nil.
func (f *Facts) drive(s Subject) *Drive {
	if r := f.Reports[s.Node]; r != nil {
		if i := slices.IndexFunc(r.Drives, func(d Drive) bool { return d.Path == s.Name }); i >= 0 {
			return &r.Drives[i]
		}
	}
	return nil
}

// down lists the nodes that are out of service, if keep is true for them.
func (f *Facts) down(keep func(*state.Node) bool) (list []Subject) {
	for _, n := range f.Map.Nodes {
		if !n.Up && !n.Removed && keep(n) {
			list = append(list, OfNode(n.ID))
		}
	}
	return list
}

func (v *View) findLevel() {
	if now := v.Map.Level(); v.CanLevel > now && !v.Stale {
		v.observe(Finding{Key: Key{Code: LevelBehind}, Text: fmt.Sprintf("the cluster is at level %d, and all programs support level %d", now, v.CanLevel),
			Remedies: Advice("run `sheep cluster upgrade` when you no longer need to go back")})
	}
}
