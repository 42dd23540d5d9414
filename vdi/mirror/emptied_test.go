package mirror_test

import (
	"bytes"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/mirror"
)

// wipe mirrors the VDI db with a history, destroys it at the primary site, and returns its data.
func wipe(a, b *site) []byte {
	a.create("db", object)
	a.write("db", 0, noise(1, 4096))
	b.pull(mirror.Updated)
	b.keep("1 hourly")
	data := a.contents("db")
	a.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "db", Snapshots: a.m().Index, Purge: true}})
	b.pull(mirror.Idle)
	return data
}

func TestEmptiedSetIsNoFailure(t *testing.T) {
	small(t, func(a, b *site) {
		wipe(a, b)
		time.Sleep(manage.MirrorLagLimit + time.Second)
		if st := a.status(); st.Condition != manage.MirrorOK {
			a.Errorf("while the standby is silent, the primary site is %s", st.Condition)
		}
		b.pull(mirror.Idle)
		if st := b.status(); st.Lag == nil || *st.Lag < manage.MirrorLagLimit.Seconds() {
			a.Errorf("the standby's copy is old, and its lag is %s", st.LagText())
		}
		for _, at := range []*site{a, b} {
			v := at.service()
			list, err := v.Verify(v.ctx, set, nil)
			v.kill()
			if st := at.status(); st.Condition != manage.MirrorOK || err != nil || len(list) > 0 {
				a.Errorf("the %s site is %s, and compares %+v: %v", st.Role, st.Condition, list, err)
			}
		}

		a.create("next", object)
		a.write("next", 0, noise(2, 4096))
		b.pull(mirror.Updated)
		b.equal("next")

		a.configure("next", state.MirrorSetting, "")
		b.do(state.Command{MirrorEnd: &state.MirrorEnd{Set: set}})
		b.pull(mirror.Waiting)
		a.do(state.Command{MirrorEnd: &state.MirrorEnd{Set: set, Unpair: true}})
		if a.m().Mirrors != nil || b.m().Mirrors != nil {
			a.Error("a site still has the set")
		}
	})
}

func TestPromotionAfterAWipe(t *testing.T) {
	for _, kind := range []string{"round", "moment"} {
		t.Run(kind, func(t *testing.T) {
			small(t, func(a, b *site) {
				data := wipe(a, b)
				promote := manage.PromoteRequest{Set: set, Force: true}
				if kind == "moment" {
					promote.To = b.history()[0].Tag
				}
				_, err := b.operator().PromoteMirror(b.w.Ctx, promote)
				b.ok(err)
				insist(a, "yield", (*manage.Manager).YieldMirror, request)
				a.pull(mirror.Updated)
				if !bytes.Equal(b.contents("db"), data) || !bytes.Equal(a.contents("db"), data) {
					a.Error("a site lacks the data")
				}
			})
		})
	}
}
