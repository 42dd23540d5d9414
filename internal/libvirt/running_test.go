package libvirt

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/claim"
)

// libvirt kills a running guest whose hook fails at reconnect.
func TestBrokenSheepFailsOnlyItsOwnSteps(t *testing.T) {
	dir := t.TempDir()
	if err := os.Symlink("/bin/false", dir+"/sheep"); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	fails := map[string]bool{"reconnect begin": false, "await cluster": true}
	for name := range steps {
		fails[name] = true
	}
	for name, want := range fails {
		if err := exec.Command("../../integrations/libvirt/qemu", strings.Fields("vm "+name)...).Run(); (err != nil) != want {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestHotPlugTakesTheServerAlong(t *testing.T) {
	run(t, "to another guest", func(t *testing.T, r *rig) {
		r.do("prepare begin", "started begin")
		r.write(runningDir+"/other.xml", "<domstatus>"+domain+"</domstatus>")
		if r.check(r.hook.Do(r.Ctx, "vm", "release end", strings.NewReader("<domain/>"))); !r.active[unit] {
			t.Error("the other guest has lost its server")
		}
		r.check(r.hook.Do(r.Ctx, "other", "release end", strings.NewReader(domain)))
		r.nothingIsLeft()
	})
}

func TestG5StartDeclaresTheWriter(t *testing.T) {
	run(t, "in turn", func(t *testing.T, r *rig) {
		r.do("prepare begin")
		r.write(runningDir+"/vm.pid", fmt.Sprint(os.Getpid()))
		socket := r.hook.Root + "/run/sheep-nbd/vm.sock"
		dir, err := claim.Beside(socket)
		r.check(err)
		defer dir.Close()
		for _, export := range []string{"", "vm"} {
			c := claim.Record{Version: 1, Guest: claim.Guest{Process: claim.Processes{}.Self()}, Export: export, Terms: claim.Terms{Name: "vm"}}
			for _, mode := range []string{"", "<readonly/>"} {
				r.check(dir.Save(c))
				r.check(r.hook.Do(r.Ctx, "vm", "started begin", strings.NewReader(strings.Replace(domain, "</disk>", mode+"</disk>", 1))))
				if _, err := dir.Load(); err != nil || dir.Declared(c) != (mode == "") {
					t.Errorf("export %q with %q: declared is %v, %v", export, mode, dir.Declared(c), err)
				}
				if r.check(dir.Remove(c)); exists(socket + ".claims") {
					t.Error("the declaration outlasts its claim")
				}
			}
		}
	})
}

// foreignSession is a Cluster in which one session belongs to another user.
type foreignSession struct {
	Cluster
	id uint64
}

func (c foreignSession) Propose(ctx context.Context, cmd *state.Command) (state.Result, error) {
	if cmd.ConfirmSess != nil && cmd.ConfirmSess.Sess == c.id {
		return state.Result{}, fs.ErrPermission
	}
	return c.Cluster.Propose(ctx, cmd)
}

func TestG9RefusalLeavesNoOtherDiskUnconfirmed(t *testing.T) {
	run(t, "another token", func(t *testing.T, r *rig) {
		r.Create("first", 4<<20)
		r.Propose(&state.Command{Unlock: &state.Unlock{Name: "first"}}) // a new VDI needs no confirmation
		first, err := r.Program("server").Client.Open(r.Ctx, "first", "", client.OpenOptions{Guest: "qemu 7 on here", Tentative: true})
		r.check(err)
		defer first.Close(r.Ctx)
		r.open("there", true)()
		defer r.open("here", false)()
		r.hook.Connect = func(ctx context.Context, nodes string) (Cluster, error) {
			c, err := r.connect(ctx, nodes)
			return foreignSession{c, first.Session()}, err
		}
		both := strings.Replace(domain, "<devices>", "<devices><disk><source protocol='nbd' name='first'/></disk>", 1)
		if r.check(r.hook.Do(r.Ctx, "vm", "started begin", strings.NewReader(both))); r.vm().Tentative() {
			t.Error("the second disk is not confirmed")
		}
	})
}

func TestG11NoMigrationWhileAFencedGuestRuns(t *testing.T) {
	run(t, "beside its successor", func(t *testing.T, r *rig) {
		defer r.open("there", true)()
		shown, err := r.Program("server").Client.Open(r.Ctx, "vm", "", client.OpenOptions{ReadOnly: true, Guest: "qemu 9 on old (fenced)"})
		r.check(err)
		r.do("migrate begin")
		if err := r.try("prepare begin"); err == nil || !strings.Contains(err.Error(), "qemu 9 on old has lost VDI vm") {
			t.Errorf("the migration begins with %v", err)
		}
		r.do("release end")
		r.nothingIsLeft()
		r.check(shown.Close(r.Ctx))
		r.Pass(time.Second)
		if r.do("migrate begin", "prepare begin"); r.vm().Handover == nil {
			t.Error("the successor cannot migrate")
		}
	})
}
