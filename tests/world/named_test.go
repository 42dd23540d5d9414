package world

import (
	"errors"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

func TestRemovalOfANodeNamesItsGuests(t *testing.T) {
	Run(t, Options{Nodes: 4, Groups: 4}, func(t *testing.T, w *World) {
		w.Create("served", 1<<20)
		w.Create("elsewhere", 1<<20)
		defer w.Machine(3).Disk("served").Close()
		defer w.Machine(0).Disk("elsewhere").Close()
		r, root := manage.NodeRequest{Node: w.Machine(3).Host + Port}, w.Machine(0).Admin()
		must(root.DrainNode(w.Ctx, r))
		must(root.AwaitDrain(w.Ctx, r))
		no := manage.Observer{Confirm: func(n manage.Notice) error { return errors.New(n.Text) }}
		if _, err := root.Observed(no).RemoveNode(w.Ctx, r); err == nil || !strings.Contains(err.Error(), "lose their connections to served.") {
			t.Errorf("the question is: %v", err)
		}
	})
}
