package state

import (
	"errors"
	"testing"
)

func TestBlockersAreTypedFromLevel6(t *testing.T) {
	for level, typed := range map[int]bool{5: false, 6: true} {
		m := &Map{Raised: level}
		for _, c := range []struct {
			err  *Error
			want Blocker
		}{
			{(&Quiesce{Guest: "g"}).busy(), BlockerQuiesce},
			{(&Quiesce{Guest: "g"}).busy().after("vm: "), BlockerQuiesce},
			{(&Map{VDIs: []*VDI{{Name: "vm", State: Closing, Minutely: true}}}).blameRound(snapshotUnderWay("a", "vm").after("vm: ")), BlockerRound},
		} {
			r := m.refusal(1, c.err)
			if err, _ := errors.AsType[*Error](r.Err()); (r.Blocker == c.want) != typed || err.Blocker != r.Blocker {
				t.Errorf("level %d: %+v, want %s", level, r, c.want)
			}
		}
		// A client chooses the words with which its lock is described.
		r := m.refusal(1, refuse(Busy, "VDI vm is already locked by a program%s", textRound))
		if r.MetRound() {
			t.Errorf("level %d: %+v counts as a round: %v", level, r, r.MetRound())
		}
		if r := m.refusal(1, refuse(Missing, "no tag%s", textRound)); r.Blocker != "" || r.MetRound() {
			t.Errorf("level %d: %+v", level, r)
		}
	}
}
