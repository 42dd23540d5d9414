package libvirt

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

const (
	unit   = "sheep-nbd@vm.service"
	domain = `<domain><devices><disk type="network"><source name="vm" protocol="nbd">
<host transport="unix" socket="/run/sheep-nbd/vm.sock"/></source></disk></devices></domain>`
)

// rig is the host "here" with the guest and the VDI "vm". It stands in for systemd and virsh.
type rig struct {
	*world.World
	hook      Hook
	active    map[string]bool // units
	broken    bool            // they fail
	starts    int             // by virsh
	programs  int
	questions int    // to the cluster
	listener  string // the program that ss names, and after systemd the one that it starts
	domain    string
	back      time.Time // until when the cluster has no quorum
}

func run(t *testing.T, name string, f func(t *testing.T, r *rig)) {
	t.Run(name, func(t *testing.T) {
		root := t.TempDir()
		world.Run(t, world.Options{Nodes: 1, Groups: 4}, func(t *testing.T, w *world.World) {
			w.Create("vm", 4<<20)
			r := &rig{World: w, domain: domain, active: map[string]bool{}}
			r.hook = Hook{Host: "here", Script: "/hook", Root: root, Log: io.Discard, Run: r.program, Connect: r.connect}
			r.write("/run/systemd/system", "")
			f(t, r)
		})
	})
}

func (r *rig) connect(context.Context, string) (Cluster, error) {
	if r.questions++; time.Now().Before(r.back) {
		return nil, errors.New("no quorum")
	}
	return manage.NewClientOn(r.Network("here"), r.Machine(0).Node().Map().Nodes[0].Addr), nil
}

func (r *rig) program(_ context.Context, program string, args ...string) (string, error) {
	has := func(word string) bool { return slices.Contains(args, word) }
	switch last := args[len(args)-1]; {
	case program == "systemd-run":
		r.active["later"] = true
	case program == "ss" && r.listener != "":
		return fmt.Sprintf("users:((%q,pid=7,fd=3))", strings.Fields(r.listener)[0]), nil
	case has("list-sockets"):
		return "/srv/vm.sock vm.socket vm.service\n[::]:10809 vm.socket vm.service", nil
	case has("ExecStart"):
		return strings.TrimPrefix(r.listener, "systemd"), nil
	case has("dumpxml"):
		return r.domain, nil
	case has("domstate"):
		return "shut off", nil
	case program == "virsh":
		r.starts++
	case has("is-enabled"):
		return "", errors.New("disabled")
	case has("is-active") && r.active[last]:
		return "active", nil
	case has("start"), has("stop"):
		r.active[last] = has("start") && !r.broken
	case has("SubState") && r.broken:
		return "auto-restart", nil
	}
	return "", nil
}

func (r *rig) check(err error) {
	if r.T.Helper(); err != nil {
		r.T.Fatal(err)
	}
}

func (r *rig) write(file, text string) { r.check(write(r.hook.Root+file, text)) }

func (r *rig) try(name string) error {
	return r.hook.Do(r.Ctx, "vm", name, strings.NewReader(r.domain))
}

func (r *rig) do(names ...string) {
	r.T.Helper()
	for _, name := range names {
		r.check(r.try(name))
	}
}

func (r *rig) vm() *state.VDI { return r.Machine(0).Node().Map().Working("vm") }

// open opens the VDI for a guest on a host, and returns what closes it.
func (r *rig) open(host string, writes bool) func() { return r.openFor("qemu 7 on "+host, writes) }

func (r *rig) openFor(guest string, writes bool) func() {
	r.programs++
	d, err := r.Program(fmt.Sprint("program", r.programs)).Client.Open(r.Ctx, "vm", "", client.OpenOptions{Guest: guest, Tentative: !writes})
	r.check(err)
	return func() { d.Close(r.Ctx) }
}

// save ends the guest as `virsh save` does.
func (r *rig) save() {
	const log = "/var/log/libvirt/qemu/vm.log"
	r.write(log, "1: shutting down, reason=destroyed\n2: shutting down, reason=saved\nterminating")
	r.do("release end")
	r.check(os.Remove(r.hook.Root + log))
}

func (r *rig) nothingIsLeft() {
	r.T.Helper()
	files, _ := filepath.Glob(r.hook.Root + "/run/sheep-nbd/.hook/*/*")
	if len(files) > 0 || r.active[unit] || r.active["later"] || r.vm().Handover != nil {
		r.T.Errorf("left are the files %v, the units %v and the handover %v", files, r.active, r.vm().Handover)
	}
}
