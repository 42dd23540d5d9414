package manage_test

import (
	"context"
	"errors"
	"io/fs"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// listed is a cluster as a reader sees it.
type listed struct {
	manage.Cluster
	view *state.Map
}

func (l listed) Family(context.Context, string) (*state.Map, error) { return l.view, nil }

func TestReaderNeedsAGrantForAttributes(t *testing.T) {
	world.Run(t, world.Options{Nodes: 1, Groups: 2}, func(t *testing.T, w *world.World) {
		for _, name := range []string{"mine", "other"} {
			w.Create(name, 1<<20)
			w.Propose(&state.Command{SetVDI: &state.SetVDI{Name: name, Attributes: []state.Attribute{{Key: []byte("k"), Value: []byte("v")}}}})
		}
		now, err := w.Machine(0).Admin().Map(w.Ctx)
		if err != nil {
			t.Fatal(err)
		}
		m := &manage.Manager{Cluster: listed{view: now.Listing(&state.User{Name: "ann", Role: state.Reader, Grants: []state.Grant{{Pattern: "mine"}}})}}
		if a, err := m.GetAttribute(w.Ctx, manage.AttributeRequest{Name: "mine", Key: "k"}); err != nil || a.Value != "v" {
			t.Error(a, err)
		}
		if _, err := m.GetAttribute(w.Ctx, manage.AttributeRequest{Name: "other", Key: "k"}); !errors.Is(err, fs.ErrPermission) {
			t.Error(err)
		}
	})
}
