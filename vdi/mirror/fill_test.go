package mirror_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/mirror"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// beginImport adds a VDI to the set whose data has yet to arrive. The function that it returns
// fills it in the background, and takes delay for that.
func (s *site) beginImport(name string) (fill func(delay time.Duration)) {
	data, p := world.Blocks{0: noise(7, 4096)}, s.w.Program("importer-"+name)
	layer, err := world.BeginImport(s.w.Ctx, &staging.Disk{Cluster: p.Cluster(), Name: name}, object, data.Source(nil))
	s.ok(err)
	s.configure(name, state.MirrorSetting, set)
	return func(delay time.Duration) {
		s.ended.Go(func() {
			if err := p.Fill(s.w.Ctx, layer, data.Source(func(ctx context.Context, _ uint32) error { return wait.Sleep(ctx, delay) })); err != nil {
				s.Error(err)
			}
		})
	}
}

// TestF9FirstRoundLeavesFillsOut: more of them have stalled than there are slots for full copies.
func TestF9FirstRoundLeavesFillsOut(t *testing.T) {
	small(t, func(a, b *site) {
		names, fills := []string{"a", "b", "c", "d", "e"}, []func(time.Duration){}
		for _, name := range names {
			fills = append(fills, a.beginImport(name))
		}
		a.create("web", object)
		a.write("web", 0, noise(1, 4096))
		defer b.serve(b.service(), func(mirror.Result) {}).kill()
		time.Sleep(15 * time.Second)
		b.equal("web")
		if st := a.status(); st.Condition == manage.MirrorOK || !slices.Equal(slices.Sorted(slices.Values(st.Uncopied)), names) {
			a.Errorf("the set is %s without %q", st.Condition, st.Uncopied)
		}
		for _, fill := range fills {
			fill(0)
		}
		await(b, "they have joined", func() bool { return b.status().Condition == manage.MirrorOK })
		b.equal(names...)
	})
}

// TestF9SingleRunUpdatesTheOthersFirst, and then waits for the fill, unless that has stalled.
func TestF9SingleRunUpdatesTheOthersFirst(t *testing.T) {
	small(t, func(a, b *site) {
		fill := a.beginImport("vm")
		a.create("web", object)
		if r := b.try(); r.Err == nil || !strings.Contains(r.Err.Error(), "the first copy of vm") {
			a.Errorf("with a stalled fill: %v", r.Err)
		}
		b.equal("web")
		fill(25 * time.Second)
		a.write("web", 0, noise(1, 4096))
		result := make(chan mirror.Result, 1)
		go func() { result <- b.try() }()
		time.Sleep(15 * time.Second)
		b.equal("web")
		b.ok((<-result).Err)
		b.equal("vm", "web")
	})
}
