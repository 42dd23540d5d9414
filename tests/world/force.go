package world

import (
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

// Pair are the options of two servers with a copy each, and a witness.
func Pair() Options { return Options{Nodes: 3, Copies: 2, Groups: 2, Setup: Witnesses("n2")} }

// ForceOlderCopy has a Pair lose what meanwhile does. The first server is away during it, the
// second dies after it, and a forced recovery continues with the first.
func (w *World) ForceOlderCopy(meanwhile func()) manage.ForcePlan {
	w.T.Helper()
	operator := w.Machine(2).Admin()
	w.Machine(0).Kill()
	w.Pass(5 * time.Second)
	meanwhile()
	w.Machine(1).Kill()
	w.Machine(0).Start()
	w.Until(time.Minute, "a force with older copies is offered", func() bool {
		time.Sleep(500 * time.Millisecond)
		p, err := operator.PreviewForce(w.Ctx, struct{}{})
		return err == nil && p.Older > 0 && p.Older == len(p.Groups)
	})
	plan, err := operator.ForceRecovery(w.Ctx, manage.ForceRequest{})
	if err != nil {
		w.T.Fatalf("force: %v", err)
	}
	w.Machine(1).Start()
	w.Until(time.Minute, "every group is whole", func() bool { return w.AllServe() && w.WholeNow() })
	return plan
}
