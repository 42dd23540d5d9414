package world

import (
	"errors"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// A member that starts without a quorum holds the cluster's data, and so does a replacement. If
// anything called them unformatted, somebody might wipe them.
func TestMemberIsNeverUnformatted(t *testing.T) {
	for _, replace := range []bool{false, true} {
		Run(t, Options{Disks: 2}, func(t *testing.T, w *World) {
			w.Pass(time.Second)
			w.Kill(Power)
			m := w.Machine(0)
			if replace {
				for _, other := range w.Others(m) {
					w.hub.forget(other.Host + Port)
				}
				m.LoseFirstDir()
				m.mustReplace()
			} else {
				m.Start()
			}
			w.Pass(5 * time.Second)
			a := m.Admin()
			nodes, err := a.Nodes(w.Ctx)
			self, selfErr := a.Node(w.Ctx)
			if err != nil || selfErr != nil || len(nodes) == 0 {
				t.Fatal(nodes, err, selfErr)
			}
			for _, n := range append(nodes, self) {
				if n.State == "unformatted" {
					t.Errorf("replace=%v: node %+v", replace, n)
				}
			}
			if st, err := a.Status(w.Ctx); err != nil || st.Is == manage.Unformatted {
				t.Errorf("replace=%v: status %+v, %v", replace, st, err)
			}
			for _, few := range []bool{false, true} {
				if err := a.Format(w.Ctx, manage.FormatRequest{Copies: 3, Few: few}); !errors.Is(err, state.ErrFormatted) {
					t.Errorf("replace=%v: format: %v", replace, err)
				}
			}
			_, upgrade := a.Upgrade(w.Ctx)
			_, getMap := a.Map(w.Ctx)
			for i, err := range []error{upgrade, getMap, a.Shutdown(w.Ctx), a.Check(w.Ctx, false, nil, func(manage.CheckEvent) {})} {
				if err == nil || errors.Is(err, state.ErrUnformatted) {
					t.Errorf("replace=%v: request %d: %v", replace, i, err)
				}
			}
		})
	}
}
