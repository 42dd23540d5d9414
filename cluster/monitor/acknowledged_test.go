package monitor

import (
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/health"
)

func TestOnlyAPlannedAbsenceHidesAFinding(t *testing.T) {
	for expected, want := range map[health.Code]bool{health.CodeLacksNodes: true, health.Filling: false} {
		if got := mayBeHidden(health.CodeNoSpare, []health.Finding{{Key: health.Key{Code: expected}, Expected: true}}); got != want {
			t.Errorf("beside %s: got %v", expected, got)
		}
	}
}
