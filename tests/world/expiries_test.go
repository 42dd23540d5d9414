package world

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// A node answers, but loses each lease that it gets. Waiting does not help that node.
func TestNodeThatKeepsLosingItsLease(t *testing.T) {
	var victim atomic.Pointer[Machine]
	loseLeases := func(m *Message) Fate {
		if v := victim.Load(); v != nil && m.Kind == wire.KindRenew && m.From == v.Host {
			return Lost
		}
		return Arrives
	}
	Run(t, Options{Groups: 2, Intercept: loseLeases}, func(t *testing.T, w *World) {
		asked, m := w.Leader(), w.Others(w.Leader())[0]
		id := m.Node().Self().Node
		unusable := func() (f health.Finding, found bool) {
			st, err := asked.Admin().Status(w.Ctx)
			if err != nil {
				t.Fatal(err)
			}
			i := slices.IndexFunc(st.Findings, func(f health.Finding) bool { return f.Code == health.NodeUnusable })
			if i < 0 {
				return f, false
			}
			return st.Findings[i], true
		}
		for lost := 1; lost <= 3; lost++ {
			victim.Store(m)
			w.Until(time.Minute, "the lease expires", func() bool { return m.Node().LeasesLost() >= lost && !w.Map().Node(id).Up })
			f, found := unusable()
			if found != (lost == 3) || found && !strings.Contains(f.Remedies[0].Text, "the speed of the network") {
				t.Errorf("after %d leases, the finding is %+v", lost, f)
			}
			victim.Store(nil)
			w.Until(time.Minute, "the node is back", func() bool { return w.AllServe() })
		}
		w.Whole()
		if f, found := unusable(); found {
			t.Errorf("the node serves, and the finding is %+v", f)
		}
	})
}
