package image_test

import (
	"context"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/image"
)

// overtaken is a cluster in which a setting of vm changes just before each command.
type overtaken struct {
	manage.Cluster
	w *world.World
}

func (c overtaken) Propose(ctx context.Context, cmd *state.Command) (state.Result, error) {
	c.w.Propose(&state.Command{SetVDI: &state.SetVDI{Name: "vm", Settings: map[string]string{"iops": "500"}}})
	return c.Cluster.Propose(ctx, cmd)
}

func TestShrinkThatHasEmptiedDataIsNotRefused(t *testing.T) {
	world.Run(t, world.Options{Nodes: 1, Groups: 2}, func(t *testing.T, w *world.World) {
		w.Create("vm", 8192)
		p := w.Program("sheep")
		m := &manage.Manager{Cluster: overtaken{w.Machine(0).Admin(), w},
			Data: &image.Mover{Connect: func(_ context.Context, f func(*client.Client) error) error { return f(p.Client) }}}
		m, err := m.IfMatch(w.Ctx, []string{"vm"}, w.Map().ETag("vm"))
		if err != nil {
			t.Fatal(err)
		}
		if v, err := m.ShrinkVDI(w.Ctx, manage.ShrinkRequest{Name: "vm", Size: 4096}); err != nil || v.Size != 4096 {
			t.Errorf("the VDI has %d bytes: %v", v.Size, err)
		}
	})
}
