package health

import (
	"fmt"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Mirror is the state of a mirror set. manage.MirrorStatus describes the fields.
type Mirror struct {
	*state.MirrorSet
	Is                        string // a manage.MirrorCondition
	Error                     string
	VDIs, Uncopied, Differing []string
	Unmirrored                []string
}

// Troubled says that the set would lose more than expected in a disaster, or needs a decision.
func (st Mirror) Troubled() bool { return st.Is != "ok" && st.Is != "moving" && st.Is != "ready" }

func (v *View) findMirrors() {
	for _, set := range v.Mirrors {
		about := Subject{Kind: KindMirror, Name: set.Name}
		if text, next := set.DiffersAdvice(); text != "" {
			v.observe(Finding{Key: Key{MirrorDiffers, about}, Text: "set " + set.Name + ": " + text, VDIs: set.Differing, Remedies: Advice(next)})
		}
		if text, next := set.UnmirroredAdvice(); text != "" {
			v.observe(Finding{Key: Key{NotMirrored, about}, Text: "set " + set.Name + ": " + text, VDIs: set.Unmirrored, Remedies: Advice(next)})
		}
		if !set.Troubled() || set.Is == "differs" {
			continue
		}
		text, next := set.Advice()
		f := Finding{Key: Key{MirrorBehind, about}, Text: "set " + set.Name + ": " + text, VDIs: set.VDIs, Remedies: Advice(next)}
		if set.Is == "diverged" {
			f.Code, f.Remedies = MirrorDiverged, []Remedy{newRemedy(next, nil, Op{Kind: YieldMirror, Subject: about})}
		} else if set.Is == "no-copy" && len(set.Uncopied) > 0 {
			f.VDIs = set.Uncopied
		}
		v.observe(f)
	}
}

// Advice explains a set's condition, and gives the next step. Both are empty if all is well.
func (st Mirror) Advice() (text, next string) {
	service, holds := "check `sheep mirror run` at the standby", ""
	if st.Sends() && st.Round != "" {
		holds = "; its snapshots here keep all overwritten data until the standby catches up"
	}
	if st.Role == state.MirrorPrimary && st.Peer != "" {
		service += fmt.Sprintf("; if a new cluster has replaced it, run `sheep mirror unpair %s` here", st.Name)
	}
	switch st.Is {
	case "unfinished":
		verb := map[state.MirrorRole]string{state.MirrorDemoting: "demote", state.MirrorYielding: "yield"}[st.Role]
		return "its VDIs are read-only, and their snapshots are not complete", fmt.Sprintf("if this lasts, repeat `sheep mirror %s %s`", verb, st.Name)
	case "diverged":
		return "both sites may have writes of their own, and nothing is copied",
			fmt.Sprintf("run `sheep mirror yield %s` at the site that is to become the standby: "+
				"its writes stay in snapshots, but its VDIs get the other site's data", st.Name)
	case "ready":
		return "the other site is demoted, and this one has all its writes", fmt.Sprintf("run `sheep mirror promote %s`", st.Name)
	case "failing":
		return "the last round failed: " + st.Error + holds, "see the log of `sheep mirror run` at both sites"
	case "moving":
		if st.Confirmed != st.Round {
			return "the other site does not have the last writes yet", "wait for its next round"
		}
		return "the other site has all writes", fmt.Sprintf("run `sheep mirror promote %s` there", st.Name)
	case "differs":
		return st.DiffersAdvice()
	case "no-copy":
		if len(st.Uncopied) > 0 {
			return "the standby has no complete copy of " + strings.Join(st.Uncopied, ", ") + " yet", "wait for the first copy, or " + service
		}
		return "the standby has no complete copy of the primary's data yet" + holds, "wait for the first round, or " + service
	case "lagging":
		return "the standby is not keeping up" + holds, service
	}
	return "", ""
}

// DiffersAdvice is Advice for the VDIs in which a comparison found differences. It holds in any
// condition.
func (st Mirror) DiffersAdvice() (text, next string) {
	if len(st.Differing) == 0 {
		return "", ""
	}
	return "the two sites have different data in " + strings.Join(st.Differing, ", "),
		fmt.Sprintf("find out which site has lost data, and run `sheep mirror verify %s NAME --repair-from SITE` there, "+
			"with the other site as SITE: primary or standby; the overwritten data stays as a snapshot; "+
			"`sheep mirror verify %[1]s` here then ends this finding", st.Name)
}

// UnmirroredAdvice is Advice for the VDIs that have replaced members of the set. It holds in any
// condition.
func (st Mirror) UnmirroredAdvice() (text, next string) {
	if len(st.Unmirrored) == 0 {
		return "", ""
	}
	return "these VDIs have taken the names of its members, and are not mirrored: " + strings.Join(st.Unmirrored, ", "),
		fmt.Sprintf("if %s replaces that member, run `sheep vdi set %s mirror=%s`", st.Unmirrored[0], Quote(st.Unmirrored[0]), st.Name)
}

// fromOtherSite is the step that gets damaged blocks back from a mirror, if the cluster has one. It
// must precede a restore, which is older, and an overwrite, which the mirror would copy.
func (f *Facts) fromOtherSite() []Op {
	var sets []string
	for _, set := range f.Map.Mirrors {
		if set.Peer != "" {
			sets = append(sets, set.Name)
		}
	}
	about, where, name := Subject{Kind: KindMirror}, "a mirror set", "SET"
	switch len(sets) {
	case 0:
		return nil
	case 1:
		about.Name, where, name = sets[0], "mirror set "+sets[0], Quote(sets[0])
	}
	return []Op{{Manual, about, fmt.Sprintf("if the blocks are in %s, the other site may have them: "+
		"`sheep mirror verify %s` names the repair, and the next round replaces the mirror's snapshots", where, name)}}
}

// damageAdvice is the remedy for the damage that a node's scrub has found.
func (f *Facts) damageAdvice() []Remedy {
	check := Op{Kind: Manual, Arg: f.Words(Op{Kind: Check})}
	return []Remedy{f.remedy(Subject{}, nil, append(f.fromOtherSite(), check))}
}
