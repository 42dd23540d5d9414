package health

import (
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/retain"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

const (
	// reachesMax is how many VDIs the text of HistoryShort describes.
	reachesMax = 5
	// gapMax is how long a VDI with minutely snapshots may be written without any snapshot.
	gapMax = 10 * time.Minute
)

// historyFindings reports the VDIs whose minutely snapshots have given way to guests (W4), or keep
// failing. A purge counts until the rule has had the time to replace what was lost.
func historyFindings(m *state.Map, now time.Time) []Finding {
	f, paused := Finding{Key: Key{Code: HistoryShort}}, false
	var failing []string
	hasWrittenLong := func(s *state.Session) bool { return now.Sub(s.Since) > gapMax }
	for _, v := range m.VDIs {
		reach := time.Duration(retain.Minutely(v.Settings[state.SnapshotsSetting])) * time.Minute
		if reach > 0 && (m.HistoryPauses(v) || now.Sub(v.Shortened).Abs() < reach) {
			f.VDIs, paused = append(f.VDIs, v.Name), paused || m.HistoryPauses(v)
		} else if reach > 0 && now.Sub(v.Created) > gapMax && slices.ContainsFunc(m.SessionsOf(v.Vid), hasWrittenLong) {
			failing = append(failing, v.Name)
		}
	}
	switch {
	case f.VDIs == nil && failing == nil:
		return nil
	case f.VDIs == nil:
		f.VDIs, f.Text = slices.Sorted(slices.Values(failing)), "some VDIs with writers have had no minutely snapshot for "+units.Duration(gapMax)
		f.Remedies = Advice("look for a drive that needs more than 2 s to sync, with `sheep cluster doctor`, or for a tenant at its quota")
		return []Finding{f}
	}
	slices.Sort(f.VDIs)
	var reaches []string
	for _, name := range f.VDIs[:min(len(f.VDIs), reachesMax)] {
		snaps, text := m.Snapshots(name), name+" has none"
		if i := slices.IndexFunc(snaps, m.Transient); i >= 0 {
			text = name + " reaches back " + units.Duration(max(0, now.Sub(snaps[i].Frozen)).Round(time.Second))
		}
		reaches = append(reaches, text)
	}
	f.Text = "minutely snapshots were purged early, because a drive was nearly full: "
	if paused {
		f.Text = "minutely snapshots are purged and no new ones are taken, because a drive is nearly full: "
	}
	f.Text += strings.Join(reaches, ", ")
	f.Remedies = Advice("see with `sheep vdi history " + Quote(f.VDIs[0]) + "` whether a guest rewrites its data, as ransomware does; " +
		"otherwise add space. Once there is room, the finding ends when the history has grown back, or when you set the rule again")
	return []Finding{f}
}
