package manage

import (
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/retain"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestH6ShorterRuleNamesWhatItDeletes(t *testing.T) {
	var daily []*state.VDI
	for days := 4; days >= 0; days-- {
		daily = append(daily, &state.VDI{Frozen: time.Now().Add(-time.Duration(24*days+1) * time.Hour)})
	}
	was, _ := retain.Parse("7 daily")
	for rule, want := range map[string]int{"7 daily": 0, "30 daily": 0, "5 daily": 0, "2 daily": 3, "24 hourly": 4} {
		if next, _ := retain.Parse(rule); len(expiredBy(was, next, daily)) != want {
			t.Errorf("%q deletes %d snapshots, not %d", rule, len(expiredBy(was, next, daily)), want)
		}
	}
}
