package manage

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

type deadDrive struct{ Reports }

func (deadDrive) TestDrives(context.Context) ([]Node, error) {
	return []Node{{ID: 1, DriveFault: "drive /a: a test write failed"}}, nil
}

// The advice for a reason would follow the refusal's own, and none is about a dead drive.
func TestDeadDriveGetsNoOtherAdvice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &Manager{Reports: deadDrive{}}
		if err := m.checkOtherDrives(t.Context(), new(state.Map), 0); err == nil || ReasonOf(err) != "" {
			t.Errorf("%v, with the reason %q", err, ReasonOf(err))
		}
	})
}
