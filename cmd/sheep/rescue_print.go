package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/plain"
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
			t.Row(v.Name, units.Human(v.Size), fateWords(v, p.AsOf))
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

func fateWords(v rescue.VDI, asOf time.Time) string {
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
	if v.Fate == rescue.Unconfirmed && !asOf.IsZero() {
		return "unconfirmed: may lack writes after " + asOf.Local().Format(time.DateTime)
	}
	if len(parts) == 0 {
		return string(v.Fate)
	}
	return strings.Join(parts, ", ")
}

// rescueNotes says how far the tables can be trusted, and what else changes.
func rescueNotes(p *rescue.Preview) (notes []string) {
	add := func(format string, args ...any) { notes = append(notes, fmt.Sprintf(format, args...)) }
	add("Placement groups, by the survivors' cluster map: %d in sync, %d with an older copy, %d without a copy.", p.Groups.Intact, p.Groups.Older, p.Groups.Missing)
	if p.Groups.Undecodable > 0 {
		add("In %d groups the survivors hold too few shards to decode the encoded blocks.", p.Groups.Undecodable)
	}
	switch {
	case p.Complete:
		add("The other node could change nothing alone: intact VDIs have every flushed write.")
	case !p.AsOf.IsZero():
		add("The survivors are known to be current until %s. If the lost nodes kept running after that,", p.AsOf.Local().Format(time.DateTime))
		add("later writes, snapshots and VDIs are only on them. The survivors cannot tell whether they did.")
	default:
		add("The survivors' cluster map last changed at %s.", p.MapTime.Local().Format(time.DateTime))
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
	if p.Level < state.OldestLevel {
		add("The cluster is at level %d: after the rescue, it serves once you have run `sheep cluster upgrade`.", p.Level)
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
	if p.Forked {
		return fmt.Sprintf("The cluster will continue from the forked side, without %s. It lacks all that these have written "+
			"since they were restored. Keep them stopped until the rescue is complete.", strings.Join(addrs, ", "))
	}
	return fmt.Sprintf("The cluster will continue without %s. If these can still be started or reached, do that instead: it loses nothing. "+
		"The rescued cluster lacks all writes that only they have. If they may be running, switch them off first.", strings.Join(addrs, ", "))
}

// undoWarning says what a rescued node loses when it returns to the old cluster.
func undoWarning(addr string, u *rescue.Undo) string {
	text := fmt.Sprintf("Node %s will leave the cluster that was rescued at %s, and return to the old one, in which %s serves. ",
		addr, u.Time.Local().Format(time.DateTime), u.Addr)
	switch more := len(u.VDIs) - rescueRowsMax; {
	case u.Changed+len(u.VDIs) == 0:
		return text + "No data has changed on it since the rescue, so no write is lost."
	case len(u.VDIs) == 0:
		text += "No existing VDI has changed on it."
	case more > 0:
		text += fmt.Sprintf("First save what you need with `sheep vdi export`: %s and %d more (--raw lists them) have changed on it.",
			strings.Join(u.VDIs[:rescueRowsMax], ", "), more)
	default:
		text += "First save what you need with `sheep vdi export`. These VDIs have changed on it: " + strings.Join(u.VDIs, ", ") + "."
	}
	return text + " Everything that was written since the rescue IS LOST on this node."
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
	if len(p.Lost)+p.Groups.ReadOnly+p.Groups.Older+p.Groups.Missing == 0 && p.Level >= state.OldestLevel {
		s.printf("The cluster is rescued. `sheep status` shows its state.\n")
		return
	}
	s.printf("The cluster is rescued. Next steps:\n")
	if p.Level < state.OldestLevel {
		s.printf("- Run `sheep cluster upgrade`. Until then the cluster does not serve.\n")
	}
	if len(p.Lost) > 0 {
		s.printf("- Bring back the lost nodes if you can, and keep their drives. `sheep status` on such a node names its next step.\n")
	}
	if p.Groups.ReadOnly > 0 {
		s.printf("- Writes wait until more nodes have joined. `sheep cluster set min-copies 1` allows them now, and one failed drive can lose them.\n")
	}
	var lost []state.NodeID
	for _, n := range p.Lost {
		lost = append(lost, n.ID)
	}
	if waiting := max(p.Groups.Older+p.Groups.Missing, p.Groups.Undecodable); waiting+len(lost) > 0 {
		s.printf("- %s\n", plain.Lines(health.AfterRescue(lost, waiting)))
	}
}
