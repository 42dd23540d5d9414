package state

// Blocker says what a command has met that was refused as Busy. Proposers decide by it whether they
// wait and try again. Results have it from level 6 on.
type Blocker string

const (
	// BlockerRound is the snapshot of a mirror's round, or a minutely one. These are frequent and
	// short, and users do not start them.
	BlockerRound     Blocker = "round"
	BlockerSnapshot  Blocker = "snapshot"   // any other snapshot that is being taken
	BlockerQuiesce   Blocker = "quiesce"    // the guest is being frozen
	BlockerMeasuring Blocker = "measuring"  // the tenant's data is being measured
	BlockerOtherHost Blocker = "other-host" // the VDI is granted to another NVMe host
	BlockerOther     Blocker = "other"      // anything else, such as a lock
)

// blocked refuses a command as Busy.
func blocked(by Blocker, format string, args ...any) *Error {
	err := refuse(Busy, format, args...)
	err.Blocker = by
	return err
}

// snapshotUnderWay refuses a command that has met a snapshot of a VDI. article is "a" or "another".
func snapshotUnderWay(article, name string) *Error {
	err := blocked(BlockerSnapshot, "%s snapshot of %s is being taken", article, name)
	err.snapshotOf = name
	return err
}

// after returns the same refusal, with words in front.
func (e *Error) after(words string) *Error {
	err := *e
	err.Text = words + e.Text
	return &err
}

// blameRound marks a refusal whose only cause may be a round or a minutely snapshot.
func (m *Map) blameRound(err *Error) *Error {
	if err.Blocker != BlockerSnapshot {
		return err
	}
	for _, v := range m.VDIs {
		switch s := m.MirrorOf(v); {
		case v.State != Closing || v.Name != err.snapshotOf:
		case v.Minutely:
			return blocked(BlockerRound, "%s%s", err.Text, textMinutely)
		case s != nil && v.Closing == s.Closing:
			return blocked(BlockerRound, "%s%s", err.Text, textRound)
		}
	}
	return err
}

// refusal is the result of a command that m has refused.
func (m *Map) refusal(index uint64, err *Error) Result {
	r := Result{Index: index, Code: err.Code, Error: err.Text}
	if err.Code == Busy && m.AtLevel(6) {
		if r.Blocker = err.Blocker; r.Blocker == "" {
			r.Blocker = BlockerOther
		}
	}
	return r
}

// These end the texts of refusals. Below level 6, Apply has to return them to the byte.
const (
	textRound     = " for its mirror"
	textMinutely  = " by its rule"
	textQuiescing = " is being frozen for a snapshot"
	textMeasuring = " is being measured: try again in a moment"
	textOtherHost = ", and two hosts that write it may corrupt it"
)

// MetRound says that the command was refused because a mirror was taking its snapshots, or a rule
// its minutely ones.
func (r *Result) MetRound() bool { return r.Blocker == BlockerRound }

// MetQuiesce reports whether a command was refused only because its guest is being frozen.
func (r Result) MetQuiesce() bool { return r.Blocker == BlockerQuiesce }

// MetMeasuring reports whether a command was refused only until its tenant is measured again.
func (r Result) MetMeasuring() bool { return r.Blocker == BlockerMeasuring }

// MetOtherHost says that GrantHost was refused for want of Also.
func (r *Result) MetOtherHost() bool { return r.Blocker == BlockerOtherHost }
