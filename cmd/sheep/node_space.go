package main

import (
	"fmt"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// space is one line of `node info`: a node, or all of them.
type space struct {
	size, used, avail uint64 // of the file systems
	data              uint64 // the part of used that is data of VDIs
	primaries, inSync int
}

// spaceOf sums nodes. A file system counts once, also if several nodes of one machine use it.
func spaceOf(nodes ...manage.Node) space {
	sum, seen := space{}, map[string]bool{}
	for _, n := range nodes {
		sum.primaries, sum.inSync = sum.primaries+n.Primaries, sum.inSync+n.InSync
		if n.Self == nil {
			continue
		}
		for _, d := range n.Self.Disks {
			if d.Data != nil {
				sum.data += *d.Data
			}
			if !seen[d.FileSystem] {
				seen[d.FileSystem] = d.FileSystem != ""
				sum.size, sum.used, sum.avail = sum.size+d.Size, sum.used+d.Used, sum.avail+d.Avail
			}
		}
	}
	return sum
}

// spaceTable prints the nodes' space for people.
func (s *shell) spaceTable(nodes []manage.Node) error {
	t := output.NewTable(nodeColumn, output.Right("Size", 7), output.Right("Used", 7), output.Right("Sheepdog", 8), output.Right("Avail", 7), output.Right("Use%", 4),
		output.Right("Primary", 7), output.Right("In sync", 7), output.Column{Title: "State"})
	row := func(name string, x space, state string) {
		human := func(bytes uint64) string {
			if x.size == 0 {
				return "-"
			}
			return units.Human(bytes)
		}
		use := "-"
		if x.size > 0 {
			use = percent(x.used, x.size)
		}
		t.Row(name, human(x.size), human(x.used), human(x.data), human(x.avail), use,
			fmt.Sprint(x.primaries), fmt.Sprint(x.inSync), state)
	}
	for _, n := range nodes {
		row(n.Ref(), spaceOf(n), stateWords(&n, nodes...))
	}
	row("Total", spaceOf(nodes...), "")
	return t.Write(s.out)
}

// spaceLines prints it for scripts. Their total is the plain sum of the nodes that answered.
func (s *shell) spaceLines(nodes []manage.Node) {
	line := func(name any, x space, state string) {
		output.Fields(s.out, name, x.size, x.used, x.avail, percent(x.used, x.size), x.primaries, x.inSync, state)
	}
	var sum space
	for _, n := range nodes {
		x := space{primaries: n.Primaries, inSync: n.InSync}
		if n.Self != nil {
			x.size, x.used, x.avail = n.Self.Space()
			sum.size, sum.used, sum.avail = sum.size+x.size, sum.used+x.used, sum.avail+x.avail
			sum.primaries, sum.inSync = sum.primaries+x.primaries, sum.inSync+x.inSync
		}
		line(n.ID, x, n.State)
	}
	line("Total", sum, "")
}
