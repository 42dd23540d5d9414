package health

import (
	"cmp"
	"fmt"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// A pass of the scrub begins every week, but yields to guests. On a large and busy drive it can
// take so long that corruption stays hidden until the other copies are bad too.
const (
	scrubOverdueDays = 28
	scrubAdvisedDays = 14
)

// findScrubs makes a finding for each drive whose present pass is overdue.
func (v *View) findScrubs() {
	for _, s := range v.drives(Working) {
		began := v.drive(s).ScrubBegan
		if days := int(v.Now.Sub(began) / (24 * time.Hour)); !began.IsZero() && days >= scrubOverdueDays {
			v.observe(Finding{Key: Key{ScrubOverdue, s}, Remedies: Advice(v.scrubAdvice()),
				Text: fmt.Sprintf("the scrub of %s began %d days ago and has not finished, so corruption may go unnoticed", v.name(s), days)})
		}
	}
}

// scrubAdvice goes by the fullest drive, since the settings apply to all.
func (v *View) scrubAdvice() string {
	var mib int64 // each second
	for _, s := range v.drives(Working) {
		mib = max(mib, int64(v.drive(s).Data>>20)/(scrubAdvisedDays*24*3600)+1)
	}
	set, normal, commands := v.Map.Settings, state.DefaultSettings(), ""
	if cmp.Or(set.ScrubSpeed, normal.ScrubSpeed) < mib<<20 {
		commands = fmt.Sprintf("`sheep cluster set scrub-speed %dM`", mib)
	}
	if cmp.Or(set.ScrubFloor, normal.ScrubFloor) < mib<<20 {
		commands = fmt.Sprintf("`sheep cluster set scrub-floor %dM`", mib) + prefixed(" and ", commands)
	}
	if commands == "" {
		return fmt.Sprintf("keep the node running: the present settings allow a pass within %d days", scrubAdvisedDays)
	}
	return fmt.Sprintf("run %s, to allow a pass within %d days", commands, scrubAdvisedDays)
}
