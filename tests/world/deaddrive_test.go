package world

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// A drive of an idle node dies. No operation may give up the other copy of its data.
func TestNoPermissionRestsOnADeadDrive(t *testing.T) {
	tier.Long(t)
	maintenance := func(restart bool) func(*World, *manage.Client, string) string {
		return func(w *World, c *manage.Client, node string) string {
			_, err := c.StartMaintenance(w.Ctx, manage.MaintenanceRequest{Node: node, Restart: restart})
			return fmt.Sprint(err)
		}
	}
	okToStop := func(w *World, c *manage.Client, node string) string {
		check, err := c.OKToStop(w.Ctx, manage.StopRequest{Nodes: node})
		return fmt.Sprint(check.OK, check.Reasons, err)
	}
	overHTTP := func(w *World, c *manage.Client, node string) string {
		var check manage.StopCheck
		err := c.Call(w.Ctx, "GET", "/v1/nodes/"+node+"/ok-to-stop", nil, &check)
		return fmt.Sprint(check.OK, check.Reasons, err)
	}
	const refused = "cannot be relied on: drive"
	for _, c := range []struct {
		name  string
		fault error
		ask   func(*World, *manage.Client, string) string
		want  string
	}{
		{"ok-to-stop", syscall.EROFS, okToStop, refused},
		{"ok-to-stop by HTTP", syscall.EIO, overHTTP, refused},
		{"maintenance", syscall.EROFS, maintenance(false), refused},
		{"a restart", syscall.EIO, maintenance(true), refused},
		{"a healthy drive", nil, okToStop, "true"},
		{"a full drive keeps its copies", syscall.ENOSPC, okToStop, "true"},
	} {
		t.Run(c.name, func(t *testing.T) {
			withDyingDrive(t, c.fault, func(w *World, a, b *Machine) {
				node := fmt.Sprint(idOf(b))
				if got := c.ask(w, b.Admin(), node); !strings.Contains(got, c.want) {
					t.Errorf("got %q, want %q", got, c.want)
				}
				if c.want == refused {
					w.Until(time.Minute, "the drive counts as failed", func() bool { return a.diskAt(a.Dirs()[1]).Fault != "" })
				}
			})
		})
	}
}

func TestRemovalTestsTheOtherDrives(t *testing.T) {
	withDyingDrive(t, nil, func(w *World, a, b *Machine) {
		node := fmt.Sprint(idOf(b))
		b.Stop()
		w.Pass(time.Minute)
		a.Disturb(failWrites(a.Dirs()[1], syscall.EROFS))
		if _, err := a.Admin().RemoveNode(w.Ctx, manage.NodeRequest{Node: node}); err == nil {
			t.Error("the node with the last copies was removed")
		}
		b.Start()
	})
}

func failWrites(dir string, fault error) func(op, name string) error {
	return func(op, name string) error {
		if op == "write" && strings.HasPrefix(name, dir) {
			return fault
		}
		return nil
	}
}

// withDyingDrive runs f on two idle nodes and a witness, just after a's second drive got a fault.
func withDyingDrive(t *testing.T, fault error, f func(w *World, a, b *Machine)) {
	witness := func(m *Machine, o *daemon.Options) {
		if m.index == 2 {
			o.Node.VNodes = 0
		}
	}
	Run(t, Options{Copies: 2, Disks: 2, Setup: witness}, func(t *testing.T, w *World) {
		a, b := w.Machine(0), w.Machine(1)
		w.Create("vm", 8<<20)
		w.Pass(5 * time.Minute)
		a.Disturb(failWrites(a.Dirs()[1], fault))
		defer a.Disturb(nil)
		f(w, a, b)
	})
}
