package claim_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/libvirt"
	"github.com/sheepdog-go/sheepdog/internal/app/nbdtab"
	"github.com/sheepdog-go/sheepdog/internal/app/platform"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// way is how guests are attached.
type way struct{ libvirt, direct bool }

// A guest's disks are in this order. All guests have the same read-only one.
const (
	busyDisk = iota
	idleDisk
	readOnlyDisk
)

func disksOf(guest string) []string { return []string{guest + "busy", guest + "idle", "cd"} }

// hostName is an address, so that a handover asks no name server.
func hostName(machine string) string { return fmt.Sprint("192.0.2.", machine[0]) }

func socketOf(vdi string) string { return nbdtab.SocketDir + "/" + vdi + ".sock" }

// machine is a hypervisor with one server for each VDI. It stands in for systemd, libvirt and QEMU.
// The servers and the hook are the real ones.
type machine struct {
	way
	w            *world.World
	name         string
	hook         libvirt.Hook
	units        map[string]*host // by VDI
	active       []string         // the VDIs whose units were started
	vms          map[string]*vm
	pids         int
	frozen, down bool // down: its units are being restarted
}

// vm is one QEMU of a guest.
type vm struct {
	on       *machine
	name     string
	disks    []*guest
	replaced bool
}

func newMachine(w *world.World, how way, name, root string) *machine {
	m := &machine{way: how, w: w, name: name, units: map[string]*host{}, vms: map[string]*vm{}, pids: 100 * int(name[0])}
	m.hook = libvirt.Hook{Host: hostName(name), Root: filepath.Join(root, name), Log: io.Discard, Run: m.systemctl,
		Connect: func(context.Context, string) (libvirt.Cluster, error) { return m.manager(), nil }}
	m.write("/run/systemd/system", "")
	return m
}

func (m *machine) manager() *manage.Client {
	return manage.NewClientOn(m.w.Network(m.name), m.w.Machine(0).Host+world.Port)
}

func (m *machine) write(file, text string) {
	file = m.hook.Root + file
	if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(text), 0o600)); err != nil {
		m.w.T.Fatal(err)
	}
}

func (m *machine) systemctl(_ context.Context, _ string, args ...string) (string, error) {
	vdi := strings.TrimSuffix(strings.TrimPrefix(args[len(args)-1], "sheep-nbd@"), ".service")
	switch {
	case slices.Contains(args, "is-enabled"):
		return "", errors.New("disabled")
	case slices.Contains(args, "is-active") && slices.Contains(m.active, vdi):
		return "active", nil
	case slices.Contains(args, "start"):
		m.startUnit(vdi)
	case slices.Contains(args, "stop"):
		m.stopUnit(vdi)
	}
	return "", nil
}

// startUnit returns false if the unit runs already.
func (m *machine) startUnit(vdi string) bool {
	if slices.Contains(m.active, vdi) {
		return false
	}
	if m.units[vdi] == nil {
		h := hostOf(m.w, m.name, vdi, m.direct && vdi != "cd")
		h.root = platform.Machine(m.hook.Root)
		m.units[vdi] = h
	}
	m.active = append(m.active, vdi)
	m.units[vdi].start().connect()
	return true
}

func (m *machine) stopUnit(vdi string) {
	if i := slices.Index(m.active, vdi); i >= 0 {
		if m.active = slices.Delete(m.active, i, i+1); !m.down {
			m.units[vdi].current().stop()
		}
	}
}

func (m *machine) eachServer(f func(*server)) {
	for _, vdi := range m.active {
		f(m.units[vdi].current())
	}
}

func definition(guest string) string {
	text := "<domain><devices>"
	for i, vdi := range disksOf(guest) {
		text += fmt.Sprintf(`<disk type="network"><source name=%q protocol="nbd"><host transport="unix" socket=%q/></source>%s</disk>`,
			vdi, socketOf(vdi), map[int]string{readOnlyDisk: "<readonly/>"}[i])
	}
	return text + "</devices></domain>"
}

func (m *machine) callHook(guest, step string) error {
	if !m.libvirt {
		return nil
	}
	return m.hook.Do(m.w.Ctx, guest, step, strings.NewReader(definition(guest)))
}

// launch starts a QEMU. That ends at once if it does not get one of its disks.
func (m *machine) launch(name string, k kind) (v *vm, err error) {
	v = &vm{on: m, name: name}
	defer func() {
		if err != nil {
			v.quit()
		}
	}()
	if err := m.callHook(name, "prepare begin"); err != nil {
		return v, err
	}
	m.vms[name] = v
	if m.pids++; m.libvirt {
		m.write(platform.LibvirtDir+"/"+name+".pid", fmt.Sprint(m.pids))
		m.write(platform.LibvirtDir+"/"+name+".xml", "<domstatus>"+definition(name)+"</domstatus>")
	} else {
		m.write(fmt.Sprint("/proc/", m.pids, "/cmdline"), "qemu\x00-cdrom\x00nbd:unix:"+socketOf("cd"))
	}
	for _, vdi := range disksOf(name) {
		if !m.libvirt {
			m.startUnit(vdi)
		}
		d, err := m.units[vdi].connectAs(m.pids, k)
		if v.disks = append(v.disks, d); err != nil {
			return v, err
		}
	}
	return v, m.callHook(name, "started begin")
}

func (v *vm) quit() {
	for _, d := range v.disks {
		d.quit()
	}
	delete(v.on.vms, v.name)
	for _, suffix := range []string{".pid", ".xml"} {
		os.Remove(filepath.Join(v.on.hook.Root, platform.LibvirtDir, v.name+suffix))
	}
	if err := v.on.callHook(v.name, "release end"); err != nil {
		v.on.w.T.Error(err)
	}
}
