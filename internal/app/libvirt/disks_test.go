package libvirt

import (
	"encoding/binary"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/platform"
)

func served(host string) string {
	return `<disk><source protocol='nbd' name='vm'><host ` + host + `/></source></disk>`
}

func asReadOnly(text string) string { return strings.Replace(text, "</disk>", "<readonly/></disk>", 1) }

func TestG12HandoverAndStampByMode(t *testing.T) {
	const backing = `<disk><backingStore><source protocol='nbd' name='vm'><host socket='/run/sheep-nbd/vm.sock'/></source></backingStore></disk>`
	for name, c := range map[string]struct {
		definition              string
		offered, stays, stamped bool
	}{
		"writable":           {domain, true, true, true},
		"read-only":          {asReadOnly(domain), false, false, false},
		"read-only over TCP": {asReadOnly(served("name='127.0.0.1'")), true, false, false},
		"backing":            {backing, true, true, false},
		"read-only backing":  {asReadOnly(backing), false, false, false},
	} {
		run(t, name, func(t *testing.T, r *rig) {
			r.domain = c.definition
			leave := r.open("there", true)
			r.do("migrate begin", "prepare begin")
			offered := r.vm().Handover != nil
			r.do("started begin")
			stays := r.vm().Handover != nil
			r.do("release end")
			r.nothingIsLeft()
			leave()

			r.do("prepare begin", "started begin")
			r.save()
			r.open("there", true)()
			if err := r.try("restore begin"); offered != c.offered || stays != c.stays || (err != nil) != c.stamped {
				t.Errorf("a handover is offered: %v, and stays: %v; the restore ends with %v", offered, stays, err)
			}
		})
	}
}

func TestG10SavedGuestResumesOnlyOnItsReadOnlyDisk(t *testing.T) {
	remove := func(r *rig) { r.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm"}}) }
	for name, c := range map[string]struct {
		then    func(*rig)
		refused bool
	}{
		"snapshot":    {func(r *rig) { r.Snapshot("vm", "new") }, false},
		"written":     {func(r *rig) { r.open("there", true)() }, false},
		"rolled back": {func(r *rig) { r.Propose(&state.Command{Rollback: &state.Rollback{Name: "vm", Snap: "old"}}) }, true},
		"deleted":     {remove, true},
		"replaced":    {func(r *rig) { remove(r); r.Create("vm", 4<<20) }, true},
	} {
		run(t, name, func(t *testing.T, r *rig) {
			r.domain = asReadOnly(domain)
			r.Snapshot("vm", "old")
			r.do("prepare begin", "started begin")
			r.save()
			c.then(r)
			if err := r.try("restore begin"); (err != nil) != c.refused {
				t.Errorf("the restore ends with %v", err)
			}
		})
	}
}

func TestG12ReaderLeavesAWritersHandoverAlone(t *testing.T) {
	run(t, "to the same host", func(t *testing.T, r *rig) {
		r.domain = asReadOnly(served("name='127.0.0.1'"))
		defer r.open("there", true)()
		r.Propose(&state.Command{HandoverVDI: &state.HandoverVDI{Name: "vm", To: []string{"here"}, For: time.Minute}})
		if r.do("migrate begin", "prepare begin", "started begin", "release end"); r.vm().Handover == nil {
			t.Error("it was cancelled")
		}
	})
}

func TestAutostartDoesNotWaitForAnotherReader(t *testing.T) {
	run(t, "that has the lock", func(t *testing.T, r *rig) {
		r.domain = asReadOnly(domain)
		r.write("/etc/libvirt/qemu/autostart/vm.xml", "")
		r.open("there", true)()
		defer time.AfterFunc(patience, r.open("here", false)).Stop()
		begun := time.Now()
		if r.do("await cluster"); r.starts != 1 || time.Since(begun) >= patience {
			t.Errorf("%d starts after %v", r.starts, time.Since(begun))
		}
	})
}

func TestExportIsAVDIOnlyAtOurServers(t *testing.T) {
	for _, c := range []struct {
		host, listener string
		asks, isVDI    bool
	}{
		{"socket='/srv/vm.sock'", "sheep-nbd", true, true},
		{"socket='/srv/vm.sock'", "qemu-nbd", false, false},
		{"socket='/srv/vm.sock'", "systemd", true, true},
		{"socket='/srv/vm.sock'", "systemd sheep-nbd", true, true},
		{"socket='/srv/vm.sock'", "systemd nbdkit", false, false},
		{"name='127.0.0.1'", "systemd qemu-nbd", false, false},
		{"socket='/srv/vm.sock'", "socat", true, true},
		{"name='127.0.0.1'", "sheep", true, true},
		{"name='127.0.0.1'", "nbdkit", false, false},
		{"name='filer'", "sheep", false, false},
		{"name='NODE' port='10900'", "", false, false},
		{"name='NODE'", "", false, true},
	} {
		run(t, c.host+c.listener, func(t *testing.T, r *rig) {
			node, _, _ := net.SplitHostPort(r.Machine(0).Node().Map().Nodes[0].NBD)
			r.domain, r.listener = served(strings.Replace(c.host, "NODE", node, 1)), c.listener
			r.do("migrate begin", "prepare begin", "started begin", "release end", "prepare begin", "started begin")
			if (r.questions > 0) != c.asks {
				t.Errorf("a migration and a start ask the cluster %d times", r.questions)
			}
			r.save()
			r.open("there", true)()
			if err := r.try("restore begin"); (err != nil) != c.isVDI {
				t.Errorf("after a change of the VDI, the restore ends with %v", err)
			}
		})
	}
}

func TestG13HookRefusesACopyOverTCP(t *testing.T) {
	tcp := served("name='127.0.0.1'")
	for name, c := range map[string]struct {
		definition                    string
		shared, used, locked, refused bool
	}{
		"new":             {tcp, false, false, false, false},
		"in use":          {tcp, false, true, true, true},
		"not reconnected": {tcp, false, true, false, true},
		"shared":          {tcp, true, true, true, true},
		"shareable":       {strings.Replace(tcp, "</disk>", "<shareable/></disk>", 1), true, true, true, false},
		"shared device":   {"<disk type='block'><source dev='/dev/nbd0'/></disk>", true, true, true, true},
	} {
		run(t, name, func(t *testing.T, r *rig) {
			r.domain, r.hook.Table = c.definition, "/nbdtab"
			r.write("/nbdtab", "vm vm -c /dev/nbd0")
			if c.shared {
				r.Propose(&state.Command{SetShared: &state.SetShared{Name: "vm", Shared: true}})
			}
			if c.locked {
				defer r.open("there", true)()
			} else if c.used {
				r.open("there", true)()
			}
			r.do("migrate begin", "prepare begin")
			if r.Pass(time.Second); !c.locked {
				defer r.open("here", true)()
			}
			r.write(runningDir+"/vm.xml", "<domstatus><job async='migration in' phase='prepare' flags='0x41'/></domstatus>")
			if err := r.try("started begin"); (err != nil) != c.refused {
				t.Errorf("the target starts with %v", err)
			}
			r.do("release end")
			r.nothingIsLeft()
		})
	}
}

// overlay returns the header of a qcow2 image.
func overlay(backing, format string) string {
	b := make([]byte, 128)
	for at, n := range map[int]uint32{0: 0x514649fb, 4: 3, 12: 128, 16: uint32(len(backing)), 100: 104, 104: 0xe2792aca, 108: uint32(len(format))} {
		binary.BigEndian.PutUint32(b[at:], n)
	}
	copy(b[112:], format)
	return string(b) + backing
}

func TestBackingVDIInAHeaderGetsAServer(t *testing.T) {
	const uri = "nbd+unix:///vm?socket=/run/sheep-nbd/vm.sock"
	run(t, "in turn", func(t *testing.T, r *rig) {
		r.domain = `<disk type='file'><driver type='qcow2'/><source file='/srv/top'/></disk>`
		r.write("/srv/middle", overlay(uri, "raw"))
		for _, c := range []struct {
			name, format string
			served       bool
		}{
			{uri, "raw", true},
			{"nbd:unix:/run/sheep-nbd/vm.sock:exportname=vm", "raw", true},
			{`json:{"file":{"driver":"nbd","server":{"path":"/run/sheep-nbd/vm.sock"},"export":"vm"}}`, "raw", true},
			{`json:{"file.driver":"nbd","file.server.path":"/run/sheep-nbd/vm.sock"}`, "raw", true},
			{"middle", "qcow2", true},
			{"middle", "raw", false},
			{"top", "qcow2", false},
			{"missing", "qcow2", false},
			{"json:{", "raw", false},
		} {
			r.write("/srv/top", overlay(c.name, c.format))
			if r.do("prepare begin"); r.active[unit] != c.served {
				t.Errorf("for %s as %s, the units are %v", c.name, c.format, r.active)
			}
			r.do("release end")
			r.nothingIsLeft()
		}
	})
}

func FuzzHeader(f *testing.F) {
	f.Add(overlay("nbd://host:7/vm", "raw"))
	f.Add(overlay(`json:{"file":{"filename":"base"}}`, "qcow2"))
	f.Fuzz(func(t *testing.T, header string) {
		name, _ := parseHeader([]byte(header))
		if d := parseBacking(name, "/srv"); len(name) > backingNameMax || d.Kind != platform.NBD && d.Path[0] != '/' {
			t.Errorf("%q gives %+v", name, d)
		}
	})
}
