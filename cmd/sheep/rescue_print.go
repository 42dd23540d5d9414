package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// rescueRowsMax is how many VDIs the preview lists for people. The worst come first.
const rescueRowsMax = 50

func (s *shell) rescuePreview(p *rescue.Preview) {
	if p.Begun {
		s.printf("This rescue was begun before, and will be continued.\n\n")
	}
	t := output.NewTable(output.Column{Title: "Id", Right: true}, nameColumn, output.Column{Title: "Host:Port"}, output.Column{Title: "Fate"})
	for _, n := range p.Survivors {
		t.Row(fmt.Sprint(n.ID), n.Name, n.Addr, survivorWords(n))
	}
	for _, n := range p.Lost {
		t.Row(fmt.Sprint(n.ID), n.Name, n.Addr, "is given up")
	}
	t.Write(s.out)
	if len(p.VDIs) > 0 {
		s.printf("\n")
		t = output.NewTable(output.Column{Title: "VDI"}, output.Column{Title: "Size", Right: true}, output.Column{Title: "Fate"})
		for _, v := range p.VDIs[:min(len(p.VDIs), rescueRowsMax)] {
			t.Row(v.Name, units.Human(v.Size), fateWords(v))
		}
		t.Write(s.out)
	}
	if more := len(p.VDIs) + p.MoreVDIs - rescueRowsMax; more > 0 {
		s.printf("(and %d more; --raw lists them)\n", more)
	}
	s.printf("\n")
	for _, note := range rescueNotes(p) {
		s.printf("%s\n", note)
	}
}

func survivorWords(n rescue.Node) string {
	words := "survives"
	if n.Founder {
		words += "; has the newest cluster map"
	}
	if n.NoLog {
		words += "; has lost its raft log, so its data may be newer than the map"
	}
	if n.LostDrive {
		words += "; has lost a drive, so more may be missing than is listed"
	}
	return words
}

func fateWords(v rescue.VDI) string {
	var parts []string
	if v.MissingBytes > 0 {
		parts = append(parts, units.Human(v.MissingBytes)+" missing")
	}
	if v.OlderBytes > 0 {
		parts = append(parts, units.Human(v.OlderBytes)+" only as of "+v.OlderSince.Local().Format(time.DateTime)+" or later")
	}
	if v.UndecodableBytes > 0 {
		parts = append(parts, "encoded blocks missing in "+units.Human(v.UndecodableBytes))
	}
	if len(parts) == 0 {
		return string(v.Fate)
	}
	return strings.Join(parts, ", ")
}

// rescueNotes says how far the tables can be trusted, and what else changes.
func rescueNotes(p *rescue.Preview) (notes []string) {
	add := func(format string, args ...any) { notes = append(notes, fmt.Sprintf(format, args...)) }
	add("Placement groups: %d intact, %d with an older copy, %d without a copy.", p.Groups.Intact, p.Groups.Older, p.Groups.Missing)
	if p.Groups.Undecodable > 0 {
		add("In %d groups the survivors hold too few shards to decode the encoded blocks.", p.Groups.Undecodable)
	}
	if when := p.MapTime.Local().Format(time.DateTime); p.Complete {
		add("The other node could change nothing alone: intact VDIs have every flushed write.")
	} else {
		add("The survivors' cluster map last changed at %s. Intact VDIs have every flushed write,\n"+
			"unless the lost nodes kept running without the survivors after that time.", when)
	}
	for _, l := range p.Layers {
		add("Unknown layer %06x (%s): written to a VDI or after a snapshot that this map does not know.", l.Vid, units.Human(l.Bytes))
	}
	if len(p.Layers) > 0 {
		add("The cluster keeps unknown layers but does not serve them: `sheep disk export --layer` reads them.")
	}
	if len(p.Users) > 0 && !p.Complete {
		add("Tokens and rights that were revoked after that time work again. Check the users: %s.", strings.Join(p.Users, ", "))
	}
	if p.Level < state.RescueLevel {
		add("The cluster will be raised from level %d to %d: every node and every sheep-nbd needs this release.", p.Level, state.RescueLevel)
	}
	return notes
}

func rescueWarning(p *rescue.Preview) string {
	var addrs []string
	for _, n := range p.Lost {
		addrs = append(addrs, n.Addr)
	}
	if len(addrs) == 0 {
		return "The cluster will continue from the newest log that is left."
	}
	return fmt.Sprintf("The cluster will continue without %s. If these can still be started, start them instead. "+
		"If they may be running, switch them off first: what guests write there will be lost.", strings.Join(addrs, ", "))
}

func (s *shell) rescueRaw(p *rescue.Preview) {
	for _, n := range p.Survivors {
		output.Fields(s.out, "survivor", n.ID, n.Addr)
	}
	for _, n := range p.Lost {
		output.Fields(s.out, "lost", n.ID, n.Addr)
	}
	for _, v := range p.VDIs {
		output.Fields(s.out, "vdi", v.Name, v.Size, string(v.Fate), v.OlderBytes, v.MissingBytes)
	}
	for _, l := range p.Layers {
		output.Fields(s.out, "layer", fmt.Sprintf("%06x", l.Vid), l.Bytes)
	}
}

func (s *shell) rescueNextSteps(p *rescue.Preview) {
	if len(p.Lost)+p.Groups.ReadOnly+p.Groups.Older+p.Groups.Missing == 0 {
		s.printf("The cluster is rescued. `sheep cluster info` shows its state.\n")
		return
	}
	s.printf("The cluster is rescued. Next steps:\n")
	if p.Groups.ReadOnly > 0 {
		s.printf("- Writes wait until more nodes have joined. To write with fewer copies: `sheep cluster set min-copies 1`.\n")
	}
	if len(p.Lost) > 0 {
		s.printf("- If a lost node returns, run `sheep cluster rescue --join` on it.\n")
	}
	if n := max(p.Groups.Older+p.Groups.Missing, p.Groups.Undecodable); n > 0 {
		s.printf("- %d groups wait for the lost nodes. `sheep cluster recover force` continues without their data.\n", n)
	}
	var lost []state.NodeID
	for _, n := range p.Lost {
		lost = append(lost, n.ID)
	}
	if len(lost) > 0 {
		s.printf("- Add new nodes, and remove those that never return: %s.\n", removals(lost))
	}
}
