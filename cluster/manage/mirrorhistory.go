package manage

import (
	"context"
	"io/fs"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/retain"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// MirrorHistory is what one site keeps of a set's past.
type MirrorHistory struct {
	Set     string         `json:"set"`
	Rule    string         `json:"rule,omitempty" description:"such as '24 hourly, 7 daily'; absent: this site keeps no history"`
	Moments []MirrorMoment `json:"moments" description:"oldest first"`
}

// MirrorMoment is one state of all VDIs of a set.
type MirrorMoment struct {
	Tag     string    `json:"tag" description:"of its snapshots, and for a promotion"`
	Time    time.Time `json:"time" description:"it has all writes until then, by this site's clock"`
	VDIs    []string  `json:"vdis" description:"their names at that moment"`
	Snaps   []string  `json:"snapshots" description:"NAME:TAG of each, by its present name"`
	Deleted int       `json:"deleted,omitempty" description:"how many more snapshots it had, which were deleted or released at this site"`
}

// KeepRequest sets this site's rule for the history of a set.
type KeepRequest struct {
	Set  string `path:"set" json:"-"`
	Rule string `json:"rule" required:"true" description:"such as '24 hourly, 7 daily', or none"`
}

// keepNone is the rule that keeps no history.
const keepNone = "none"

func momentOf(snaps state.MirrorMoment) MirrorMoment {
	in := snaps[0].Moment
	o := MirrorMoment{Tag: snaps.Tag(), Time: in.Equal, Deleted: max(0, in.VDIs-len(snaps))}
	if o.Time.IsZero() {
		o.Time = snaps[0].Frozen
	}
	for _, snap := range snaps {
		o.VDIs, o.Snaps = append(o.VDIs, snap.Moment.Name), append(o.Snaps, snap.Address())
	}
	return o
}

// GetMirrorHistory lists the moments that this site keeps of a set.
func (m *Manager) GetMirrorHistory(ctx context.Context, r MirrorRequest) (MirrorHistory, error) {
	now, set, err := m.findMirror(ctx, r.Set)
	if err != nil {
		return MirrorHistory{}, err
	}
	h := MirrorHistory{Set: set.Name, Rule: set.Keep, Moments: []MirrorMoment{}}
	for _, snaps := range now.Moments(set.Name) {
		h.Moments = append(h.Moments, momentOf(snaps))
	}
	return h, nil
}

// KeepMirror sets this site's rule for the history of a set. It asks for confirmation if the rule
// deletes moments.
func (m *Manager) KeepMirror(ctx context.Context, r KeepRequest) (MirrorHistory, error) {
	rule, err := retain.Parse(r.Rule)
	if err != nil && r.Rule != keepNone {
		return MirrorHistory{}, Malformed("%.300v, or use %s", err, keepNone)
	}
	now, set, err := m.findMirror(ctx, r.Set)
	if err != nil {
		return MirrorHistory{}, err
	}
	if expired := now.Expired(r.Set, rule.String(), time.Now()); len(expired) > 0 {
		err = m.confirm("", "This deletes %s of mirror set %s, beginning with %s, and keeps %d.",
			units.Count(len(expired), "moment", "moments"), r.Set, expired[0].Tag(), len(now.Moments(r.Set))-len(expired))
	}
	if err == nil {
		_, _, err = m.change(ctx, now, "", state.Command{MirrorKeep: &state.MirrorKeep{Set: r.Set, Rule: rule.String()}})
	}
	if err != nil {
		return MirrorHistory{}, err
	}
	if set.Sends() && r.Rule != keepNone {
		m.warn("", "Warning: the rule applies only while this site is the standby. Set it at the other site too.")
	}
	return m.GetMirrorHistory(ctx, MirrorRequest{r.Set})
}

// promoteTo proposes a promotion to a moment, and reports what has become of each copy.
func (m *Manager) promoteTo(ctx context.Context, before *state.Map, cmd state.Command) error {
	set, tag := cmd.MirrorPromote.Set, cmd.MirrorPromote.To
	if err := supported(before, &cmd); err != nil {
		return err
	}
	moment := before.Moment(set, tag)
	if moment == nil {
		return Refuse(fs.ErrNotExist, UnknownMoment, "mirror set %s has no moment %.80q", set, tag)
	}
	if _, _, err := m.change(ctx, before, "", cmd); err != nil {
		return err
	}
	o := momentOf(moment)
	m.warn("", "The data is from %s. The later data stays in snapshots whose tags begin with %q, until you delete them.", secondOf(o.Time), state.PromotionTagPrefix)
	if o.Deleted > 0 {
		m.warn("", "Warning: the set lacks %s of that moment, whose snapshots were deleted or released at this site.", units.Count(o.Deleted, "VDI", "VDIs"))
	}
	after, err := m.Cluster.Map(ctx)
	if err != nil {
		return nil // the promotion is done, and the caller reads the map again
	}
	for _, to := range moment {
		was := before.Working(to.Moment.Name)
		if other := before.MirrorOf(was); other != nil && other.Name != set {
			if v := after.Member(other.Name, was.MirrorID); v != nil {
				m.warn("", "Warning: the copy %s of mirror set %s is called %s now, since that moment has its name.", was.Name, other.Name, v.Name)
			}
		}
	}
	var otherKeys []string
	for _, was := range before.Members(set) {
		to := moment.Of(was.MirrorID)
		if v := after.Find(was.Ref()); to == nil && v != nil {
			m.warn("", "Warning: that moment does not have %s. Its copy is called %s now, and is not mirrored.", was.Name, v.Name)
		} else if to != nil && to.Encryption != nil && (was.Encryption == nil || to.Encryption.Key != was.Encryption.Key) {
			otherKeys = append(otherKeys, to.Moment.Name)
		}
	}
	if len(otherKeys) > 0 {
		m.warn("", "Warning: the key of %s was changed later. The key of that moment applies again.", strings.Join(otherKeys, ", "))
	}
	return nil
}
