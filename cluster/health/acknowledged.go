package health

import (
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// Acknowledgement says that an operator knows of a finding. It silences mails and alerts, and
// changes no condition, permission or remedy.
type Acknowledgement struct {
	Until  time.Time `json:"until"`
	Reason string    `json:"reason"`
}

// Text says it in a line.
func (a *Acknowledgement) Text() string {
	return "Acknowledged until " + units.Minute(a.Until) + ": " + a.Reason
}

// tolerances are how far an extent that creeps may grow before the finding counts as worse.
var tolerances = map[Code]int{SpaceLow: 4, DriveNearFull: 1}

// futureSlack bounds how much a clock that is ahead can prolong an acknowledgement.
const futureSlack = 10 * time.Minute

// Outgrew reports whether the finding has become worse since it was acknowledged.
func (f *Finding) Outgrew(a *state.Acknowledgement) bool {
	return f.Extent > a.Extent+tolerances[f.Code]
}

// markAcknowledged is the last step of an assessment, so that no judgment can depend on it.
func (v *View) markAcknowledged() *View {
	for i := range v.Findings {
		f := &v.Findings[i]
		a := v.Map.Acknowledged(string(f.Code), f.Subject.Label())
		if a != nil && v.Now.Before(a.Until) && a.Time.Sub(v.Now) < futureSlack && !f.Outgrew(a) {
			f.Acknowledged = &Acknowledgement{a.Until, a.Reason}
		}
	}
	return v
}

// percentOf is an extent for space.
func percentOf(used, free uint64) int { return int(100 * float64(used) / float64(max(used+free, 1))) }
