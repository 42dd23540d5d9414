package manage

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// MirrorLagLimit is how far a standby may be behind, beyond two intervals of its service, before
// the set counts as lagging.
const MirrorLagLimit = 5 * time.Minute

// Mirrors are the mirror sets of one site.
type Mirrors struct {
	Cluster string         `json:"cluster" description:"the identity by which the other site knows this one"`
	Now     time.Time      `json:"now" description:"this site's clock"`
	Sets    []MirrorStatus `json:"sets"`
	Level   int            `json:"level,omitempty" description:"the cluster's level"`
}

// MirrorCondition sums up a set.
type MirrorCondition string

const (
	MirrorOK         MirrorCondition = "ok"
	MirrorNoCopy     MirrorCondition = "no-copy"    // the first round is not complete
	MirrorLagging    MirrorCondition = "lagging"    // the lag is above its limit
	MirrorFailing    MirrorCondition = "failing"    // a service reports an error
	MirrorDiverged   MirrorCondition = "diverged"   // both sites have writes of their own
	MirrorUnfinished MirrorCondition = "unfinished" // demote or yield lacks its snapshot
	MirrorMoving     MirrorCondition = "moving"     // the other site is yet to be promoted
	MirrorReady      MirrorCondition = "ready"      // this site can be promoted without a loss
	MirrorDiffers    MirrorCondition = "differs"    // a comparison of the sites found differences
)

// MirrorStatus describes a set.
type MirrorStatus struct {
	state.MirrorSet
	Condition MirrorCondition `json:"condition" description:"ok, no-copy, lagging, failing, diverged, unfinished, moving, ready or differs"`
	// Lag is an upper bound: the standby has all writes that are older.
	Lag      *float64 `json:"lag,omitempty" description:"seconds since the standby was last known to be equal; absent: unknown"`
	LagLimit float64  `json:"lagLimit" description:"seconds above which the set is lagging"`
	Error    string   `json:"error,omitempty" description:"why the last round failed"`
	VDIs     []string `json:"vdis"`
	Kept     []string `json:"kept,omitempty" description:"copies whose originals were deleted or left the set"`
	// Yielded has the present names, since a round may rename a VDI after MirrorYield.
	Yielded []string `json:"yielded,omitempty" description:"the snapshots diverged-TIME, which have writes that the other site may lack"`

	Uncopied  []string `json:"uncopied,omitempty" description:"VDIs that have joined the set, and whose first copy is not complete"`
	Differing []string `json:"differing,omitempty" description:"VDIs whose last comparison with the other site found differences"`
	Moments   int      `json:"moments,omitempty" description:"how many moments this site's history has"`
	OtherSite string   `json:"otherSite,omitempty" description:"nodes of the other site, with commas, as this site's service knows them"`

	Emptied    bool     `json:"emptied,omitempty" description:"all VDIs have left the set at its primary site, so no lag is too long"`
	Unmirrored []string `json:"unmirrored,omitempty" description:"VDIs that are in no set, and have the name of a renamed or deleted member of this one"`
}

// MirrorReport is what a site's service tells both sites after it has looked at a set. The nodes
// keep it in memory, so that an idle set needs no raft command.
type MirrorReport struct {
	Set   string `path:"set" json:"-"`
	Site  string `json:"site,omitempty" description:"the cluster whose service reports; absent: this one"`
	Since uint64 `json:"since" description:"the set's field since, at the site that gets the report"`
	// Equal is a reading of the receiving site's own clock (Mirrors.Now), taken before the sets
	// were compared. So neither the other site's clock nor a slow line can improve the lag.
	Equal time.Time `json:"equal,omitzero" description:"the standby has all writes until this time, by the clock of the site that gets the report"`
	Every int       `json:"every,omitempty" description:"seconds between two rounds"`
	Error string    `json:"error,omitempty" description:"why the round failed"`
	// Emptied comes without Equal, because the standby's copies may lack their last writes.
	Emptied bool `json:"emptied,omitempty" description:"all VDIs have left the set at its primary site"`
	// OtherSite is for the service's own site.
	OtherSite string `json:"otherSite,omitempty" description:"the nodes of the other site that the service was given, with commas"`
	Self      bool   `query:"self" json:"-" description:"1: do not pass it on to the other nodes"`
}

// MirrorNews is what the reports on a set add to the cluster map.
type MirrorNews struct {
	Equal time.Time
	Every time.Duration
	Error string

	Emptied bool
}

// MirrorStatusOf describes a set at the time now.
func MirrorStatusOf(m *state.Map, set *state.MirrorSet, news MirrorNews, now time.Time) MirrorStatus {
	st := MirrorStatus{MirrorSet: *set, LagLimit: (MirrorLagLimit + 2*news.Every).Seconds(), Error: news.Error, VDIs: []string{}}
	for _, v := range m.Members(set.Name) {
		if !set.HasLeft(v) {
			st.VDIs = append(st.VDIs, v.Name)
		} else if set.Joiner(v.MirrorID) == nil {
			st.Kept = append(st.Kept, v.Name)
		}
		if set.Role == state.MirrorPrimary && set.Confirmed != "" && set.Joiner(v.MirrorID) == nil && !copied(m, v.Name) {
			st.Uncopied = append(st.Uncopied, v.Name)
		}
		for _, snap := range m.Snapshots(v.Name) {
			if strings.HasPrefix(snap.Tag, state.DivergedTagPrefix) {
				st.Yielded = append(st.Yielded, snap.Address())
			}
		}
	}
	st.Uncopied, st.Differing, st.Moments = append(st.Uncopied, m.Joiners(set)...), m.Differing(set), len(m.Moments(set.Name))
	st.Unmirrored = m.Unmirrored(set)
	// A time in the future comes from a wrong clock, and proves nothing. Reports were checked for
	// that when they arrived. The map's time was not, so it counts only until there is a report.
	if equal := cmp.Or(news.Equal, set.Equal); !equal.IsZero() && now.Sub(equal) > -ClockSlack {
		st.Lag = new(max(0, now.Sub(equal)).Seconds())
	}
	st.Emptied = news.Emptied && set.Role == state.MirrorStandby
	if set.Role == state.MirrorPrimary && len(st.VDIs) == 0 { // it has nothing to lose, whatever becomes of its standby
		st.Emptied, st.Lag, st.Error = true, new(0.0), ""
	}
	switch {
	case set.Role == state.MirrorDemoting || set.Role == state.MirrorYielding:
		st.Condition = MirrorUnfinished
	case set.Diverged:
		st.Condition = MirrorDiverged
	case m.Inherits(set):
		st.Condition = MirrorReady
	case st.Error != "":
		st.Condition = MirrorFailing
	case set.Role == state.MirrorDemoted && (st.Lag == nil || *st.Lag <= st.LagLimit):
		st.Condition = MirrorMoving
	case st.Lag == nil && set.Equal.IsZero():
		st.Condition = MirrorNoCopy
	case st.Lag == nil || *st.Lag > st.LagLimit && !st.Emptied:
		st.Condition = MirrorLagging
	case set.Role == state.MirrorPrimary && slices.ContainsFunc(st.VDIs, func(name string) bool { return !copied(m, name) }):
		st.Condition = MirrorNoCopy
	case len(st.Uncopied) > 0 || receivesNew(m, set):
		st.Condition = MirrorNoCopy
	case len(st.Differing) > 0:
		st.Condition = MirrorDiffers
	default:
		st.Condition = MirrorOK
	}
	return st
}

// copied says that the standby has confirmed a snapshot of a VDI.
func copied(m *state.Map, name string) bool {
	return slices.ContainsFunc(m.Snapshots(name), func(v *state.VDI) bool { return v.Common })
}

// ClockSlack is how far the clocks of one cluster's nodes may differ without hiding a mirror's lag.
const ClockSlack = time.Second

// LagText is the lag for people. It is rounded up.
func (st *MirrorStatus) LagText() string {
	if st.Lag == nil {
		return "unknown"
	}
	return (time.Duration(math.Ceil(*st.Lag)) * time.Second).String()
}

// Facts returns the set as the health model takes it.
func (st *MirrorStatus) Facts() health.Mirror {
	return health.Mirror{MirrorSet: &st.MirrorSet, Is: string(st.Condition), Error: st.Error, VDIs: st.VDIs, Uncopied: st.Uncopied, Differing: st.Differing,
		Unmirrored: st.Unmirrored}
}

// Advice explains a set's condition, and gives the next step. Both are empty if all is well.
func (st *MirrorStatus) Advice() (text, next string) { return st.Facts().Advice() }

// Troubled says that the set would lose more than expected in a disaster, or needs a decision.
func (st *MirrorStatus) Troubled() bool { return st.Facts().Troubled() }

// DiffersAdvice is Advice for the VDIs in which a comparison found differences. It holds in any
// condition.
func (st *MirrorStatus) DiffersAdvice() (text, next string) { return st.Facts().DiffersAdvice() }

// UnmirroredAdvice is Advice for the VDIs that have replaced members of the set.
func (st *MirrorStatus) UnmirroredAdvice() (text, next string) { return st.Facts().UnmirroredAdvice() }

// KeptAdvice is Advice for the copies that have left the set.
func (st *MirrorStatus) KeptAdvice() (text, next string) {
	if len(st.Kept) == 0 {
		return "", ""
	}
	next = "keep such a copy with `sheep vdi set NAME mirror=` and rename it, because its data is old; " +
		"deleting it instead loses what may be the last copy of that data"
	inKept := slices.DeleteFunc(slices.Clone(st.Yielded), func(snap string) bool {
		return !slices.ContainsFunc(st.Kept, func(name string) bool { return strings.HasPrefix(snap, name+":"+state.DivergedTagPrefix) })
	})
	if len(inKept) > 0 {
		next = "first recover this site's own writes from " + strings.Join(inKept, ", ") + "; then " + next
	}
	return "no longer mirrored, because the original was deleted or left the set: " + strings.Join(st.Kept, ", "), next
}

// YieldedAdvice is Advice for the snapshots that were taken when this site yielded.
func (st *MirrorStatus) YieldedAdvice() (text, next string) {
	if len(st.Yielded) == 0 {
		return "", ""
	}
	return "this site's writes from before it yielded are in " + strings.Join(st.Yielded, ", "),
		"clone such a snapshot to recover its data; deleting it loses the writes that the other site never got"
}

// Text is one line about the set.
func (st *MirrorStatus) Text() string {
	line := fmt.Sprintf("%s: %s, %s, lag %s", st.Name, st.Role, units.Count(len(st.VDIs), "VDI", "VDIs"), st.LagText())
	if text, _ := st.Advice(); text != "" {
		line += fmt.Sprintf(" (%s: %s)", st.Condition, text)
	}
	return line
}

// Mirrors lists the mirror sets. A user below a reader gets those that its grants name.
func (c *Client) Mirrors(ctx context.Context) (Mirrors, error) {
	list, err := fetch[Mirrors](ctx, c, http.MethodGet, "/v1/mirrors", nil)
	if err == nil && list.Cluster != "" && list.Level < state.OldestLevel { // an older node has answered
		return Mirrors{}, state.ErrOutdated
	}
	return list, err
}

// ReportMirror hands a report to all nodes that are up.
func (c *Client) ReportMirror(ctx context.Context, r MirrorReport) error {
	path := "/v1/mirrors/" + url.PathEscape(r.Set) + "/report"
	if r.Self {
		path += "?self=1"
	}
	return c.Call(ctx, http.MethodPost, path, r, nil)
}
