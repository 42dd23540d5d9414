package health

import (
	"slices"
	"time"
)

// Quarantine says what a failed drive waits for.
type Quarantine string

const (
	// QuarantineNone: the drive has not failed, or its node's release never takes it back.
	QuarantineNone Quarantine = ""
	// QuarantineWaiting: its node takes it back when it works. It may still have all its data.
	QuarantineWaiting Quarantine = "waiting"
	// QuarantineHeld: it keeps failing, and waits for `sheep node disk add`.
	QuarantineHeld Quarantine = "held"
	// QuarantineUnmounted: its directory no longer holds it.
	QuarantineUnmounted Quarantine = "unmounted"
	// QuarantineUnusable: it is an outdated copy of itself, or its store is damaged.
	QuarantineUnusable Quarantine = "unusable"
)

// mayReturn reports whether a drive is in quarantine, and may still have all its data.
func (d *Drive) mayReturn() bool {
	return d != nil && (d.Quarantine == QuarantineWaiting || d.Quarantine == QuarantineHeld)
}

// returnedFor is how long a drive that came back from quarantine has a finding.
const returnedFor = 24 * time.Hour

// findReturned makes the findings about drives that work again after a failure.
func (v *View) findReturned() {
	for _, s := range v.drives(Working, Removing) {
		if d := v.drive(s); d.Returned > 0 && d.Returned < returnedFor {
			v.add(Key{DriveReturned, s}, v.name(s)+" had failed, and is in use again: "+d.LastFault)
		}
	}
}

func (p *planner) watchDrive() {
	p.manual("check its cables, its controller and `dmesg`; if it fails again, replace it " + ReplaceDrive)
}

// giveUpQuarantined is offered in place of force while some of the absent drives are in quarantine.
// Nothing tells a dead drive from one whose trouble will pass, so a person has to take it away
// first. It reports whether there are such drives.
func (p *planner) giveUpQuarantined(absent []Subject) bool {
	var drives []Subject
	var steps []Op
	for _, s := range absent {
		if s.Kind == KindDrive && p.drive(s).mayReturn() {
			drives, steps = append(drives, s), append(steps, Op{Kind: Unmount, Subject: s})
		}
	}
	if len(steps) > 0 && !(p.onlyBest && len(p.list) > 0) {
		p.list = append(p.list, p.remedy(p.key.Subject, drives, steps))
	}
	return len(steps) > 0
}

// mountWords is for drives that are missing or have failed.
func (f *Facts) mountWords(names string, drives []Subject) string {
	failed := func(q ...Quarantine) bool {
		return slices.ContainsFunc(drives, func(s Subject) bool {
			d := f.drive(s)
			return d != nil && d.State == Failed && slices.Contains(q, d.Quarantine)
		})
	}
	switch {
	case failed(QuarantineNone):
		return "mount or repair " + names + ", and upgrade the node, whose release does not take a failed drive back"
	case failed(QuarantineUnusable):
		return "mount an intact and current copy of " + names + ", if there is one"
	case failed(QuarantineHeld):
		return "repair " + names
	case failed(QuarantineWaiting):
		return "if the trouble does not pass by itself, unmount, repair and mount " + names
	}
	return "mount " + names
}
