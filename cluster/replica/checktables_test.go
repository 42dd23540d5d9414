package replica

import (
	"testing"
	"time"
)

func TestEveryGroupHasItsTurnInAPeriod(t *testing.T) {
	const groups, period = 64, 7 * 24 * time.Hour
	first := time.Unix(1e9, 0)
	for group := range groups {
		turns := 0
		for at := first; at.Sub(first) < period; at = at.Add(time.Hour) {
			if hadTurn(group, groups, period, at, at.Add(time.Hour)) {
				turns++
			}
		}
		if turns < 1 || turns > 2 {
			t.Errorf("group %d had %d turns", group, turns)
		}
	}
}
