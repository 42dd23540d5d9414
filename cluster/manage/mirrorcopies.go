package manage

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// freeCopies proposes a command that makes the copies of a set writable, and reports those that had
// left the set. They are older than the others, and do not keep their originals' names (M6).
func (m *Manager) freeCopies(ctx context.Context, before *state.Map, set *state.MirrorSet, cmd state.Command) error {
	_, _, err := m.change(ctx, before, "", cmd)
	after, unread := m.Cluster.Map(ctx)
	if unread != nil {
		if err == nil && len(set.Left) > 0 {
			m.warn("", "Warning: copies that had left the set are called NAME-left-NUMBER now.")
		}
		return err
	}
	for _, was := range before.Members(set.Name) {
		switch v := after.Find(was.Ref()); {
		case v == nil || v.MirrorID != "":
		case set.Joiner(was.MirrorID) != nil:
			m.warn("", "Warning: the unfinished copy of %s has %s. It is called %s now, and is not mirrored.", was.Name, ageOf(before, was), v.Name)
		case v.Name != was.Name:
			m.warn("", "Warning: %s had left the set, and its copy has %s. The copy is called %s now, and is not mirrored.", was.Name, ageOf(before, was), v.Name)
		case set.HasLeft(was):
			m.warn("", "Warning: %s had left the set, and has %s. It is not mirrored.", v.Name, ageOf(before, was))
		}
	}
	return err
}

// warnOfGaps reports the VDIs that a promoted standby lacks, or whose data is in doubt.
func (m *Manager) warnOfGaps(before *state.Map, set *state.MirrorSet) {
	if names := before.Joiners(set); len(names) > 0 {
		m.warn("", "Warning: the set lacks %s, whose first copy was not complete.", strings.Join(names, ", "))
	} else if receivesNew(before, set) {
		m.warn("", "Warning: the set lacks a VDI that has joined it at the other site, because its first copy was not complete.")
	}
	for _, doubt := range doubtsOf(before, set) {
		m.warn("", "Warning: %s.", doubt)
	}
}

// doubtsOf says why the copies of a standby may differ from their originals.
func doubtsOf(now *state.Map, set *state.MirrorSet) (doubts []string) {
	for _, v := range now.Members(set.Name) {
		if state.IsAltered(now.Holds(v)) {
			doubts = append(doubts, fmt.Sprintf("a forced recovery may have changed the copy of %s since its last round", v.Name))
		}
	}
	if names := now.Differing(set); len(names) > 0 {
		doubts = append(doubts, "`sheep mirror verify` has found differences between the sites in "+strings.Join(names, ", "))
	}
	return doubts
}

// gapsOf says what the standby would lack after a planned move. Like deletionNote, it begins with a
// space, unless it is empty.
func gapsOf(now *state.Map, set *state.MirrorSet) (text string) {
	if names := now.Unmirrored(set); len(names) > 0 {
		text += fmt.Sprintf(" The other site lacks these VDIs, which have taken the names of members: %s.", strings.Join(names, ", "))
	}
	if names := now.Differing(set); len(names) > 0 {
		text += fmt.Sprintf(" The other site has different data in %s.", strings.Join(names, ", "))
	}
	return text
}

// adviseComparison names the mirror sets that a forced recovery has affected.
func (m *Manager) adviseComparison(now *state.Map, losses []health.Loss) {
	for _, set := range now.Mirrors {
		affected := func(l health.Loss) bool { return now.MirrorOf(now.Working(l.VDI)) == set }
		if set.Peer != "" && slices.ContainsFunc(losses, affected) {
			m.warn("", "Warning: the other site of mirror set %s may still have the lost data. "+
				"Run `sheep mirror verify %[1]s` here before its guests start again.", set.Name)
		}
	}
}

// receivesNew reports whether a standby has begun the first copy of a VDI.
func receivesNew(m *state.Map, set *state.MirrorSet) bool {
	prefix := state.MirrorStagingName(set.Name, "")
	return set.Role == state.MirrorStandby && slices.ContainsFunc(m.MirrorStaging(set.Name), func(v *state.VDI) bool {
		id, _, _ := strings.Cut(strings.TrimPrefix(v.Name, prefix), "@")
		return v.Disk > set.Version && m.Member(set.Name, id) == nil
	})
}

// ageOf describes the data of a copy that has left its set.
func ageOf(now *state.Map, v *state.VDI) string {
	for _, a := range now.Chain(v.Vid) {
		if snap := now.VDI(a.Vid); snap.Mirror != "" {
			return "older data, from " + secondOf(snap.Frozen)
		}
	}
	return "older data"
}

// endingText says what the end of a set at this site means for its data.
func endingText(now *state.Map, set *state.MirrorSet) string {
	text := fmt.Sprintf("This ends mirror set %s at this site. Its VDIs stay as ordinary ones. Mirroring them again needs a full copy.", set.Name)
	switch {
	case set.Sends():
		return text + " The other site gets no further writes."
	case set.Round == "" || now.Inherits(set):
		return text
	}
	return fmt.Sprintf("To use the VDIs here with all their writes, demote the other site and promote this one instead. "+
		"%s Their data is from %s, and lacks what the other site has written since.", text, secondOf(set.Taken))
}

// deletionNote says what the deletion of a VDI means for its mirror. Like readersOf, it begins with
// a space. v may be nil.
func deletionNote(now *state.Map, v *state.VDI) string {
	switch s := now.MirrorOf(v); {
	case s == nil || s.Peer == "":
		return ""
	case s.HasLeft(v):
		return " Its original was deleted or left the mirror set, so this may be the last copy of its data."
	default:
		return fmt.Sprintf(" It leaves mirror set %s, and the standby keeps the copy that it has.", s.Name)
	}
}

// rollbackNote is deletionNote for a rollback.
func rollbackNote(now *state.Map, v *state.VDI) string {
	if s := now.MirrorOf(v); s != nil && s.Peer != "" {
		return fmt.Sprintf(" The standby of mirror set %s follows, and keeps them only if it has a history.", s.Name)
	}
	return ""
}

// warnOfSet reports an undeleted VDI that could not return to its mirror set.
func (m *Manager) warnOfSet(it state.TrashItem, v VDI) {
	if set := it.Last().Trash.Settings[state.MirrorSetting]; set != "" && v.Settings[state.MirrorSetting] == "" {
		m.warn("", "Warning: %s is not mirrored, and has the data from before its deletion. It could not return to mirror set %s, "+
			"because this cluster is not the set's primary site, or the set has a later state of it.", v.Name, set)
	}
}
