package platform

import (
	"errors"
	"os"
	"strings"
	"testing"
)

const (
	uri  = "nbd+unix:///vm?socket=SOCKET"
	node = "-blockdev driver=nbd,node-name=n,server.type=unix,server.path=SOCKET,export=vm"
)

var commands = []struct {
	text          string
	has, readOnly bool
}{
	{"qemu -hda " + uri, true, false},
	{"/usr/bin/qemu-kvm -cdrom " + uri, true, true},
	{"qemu --drive media=cdrom,file=nbd:unix:vm.sock:exportname=vm", true, true},
	{"qemu -drive file=" + uri + ",readonly", true, true},
	{"qemu -drive file=" + uri + ",readonly=off", true, false},
	{"qemu -drive file=" + uri + ",snapshot=on", true, false},
	{"qemu -drive file=" + uri + ",serial=a,,readonly=on", true, false},
	{"qemu -drive file.server.path=SOCKET,file.export=vm,readonly=on", true, true},
	{"qemu -cdrom " + uri + " -hda " + uri, true, false},
	{"qemu " + node + ",auto-read-only=on", true, false},
	{"qemu " + node + ",read-only=on", true, true},
	{"qemu " + node + ` -blockdev {"driver":"raw","file":"n","read-only":true}`, true, true},
	{"qemu " + node + ",read-only=on -blockdev node-name=r,file=n,read-only=on -blockdev file=top,backing=r", true, false},
	{"qemu " + node + " -blockdev file=n,read-only=on -device virtio-blk,drive=n", true, false},
	{"qemu -drive id=n,file=" + uri + " -blockdev file=n,read-only=on", true, false},
	{"qemu -cdrom nbd://localhost/vm", true, true},
	{"qemu -hda nbd://127.0.0.1:10809/vm", true, false},
	{"qemu -cdrom nbd://127.0.0.1:10810/vm", false, false},
	{"qemu -cdrom nbd://nodes/vm", false, false},
	{"qemu -nic user -cdrom", false, false},
	{"kvm -id 100 -cdrom " + uri, false, false},
	{"socat -cdrom " + uri, false, false},
}

func TestG12GuestThatWasStartedByHand(t *testing.T) {
	root := t.TempDir()
	for _, c := range commands {
		address := root + "/proc/7/cwd/vm.sock"
		args := strings.NewReplacer(" ", "\x00", "SOCKET", address).Replace(c.text)
		if err := errors.Join(os.MkdirAll(root+"/proc/7/cwd", 0o700), os.WriteFile(address, nil, 0o600),
			os.WriteFile(root+"/proc/7/cmdline", []byte(args), 0o600)); err != nil {
			t.Fatal(err)
		}
		if strings.Contains(c.text, "nbd://") {
			address = "127.0.0.1:10809"
		}
		domain, _ := Machine(root).disksAt(7, address)
		if has, use := len(domain.Disks) > 0, Machine(root).UseOf(7, address, "vm"); has != c.has || use != (Use{ReadOnly: c.readOnly, AtStart: c.readOnly}) {
			t.Errorf("%s: it has the disk: %v, with %+v", c.text, has, use)
		}
	}
}

func FuzzCommand(f *testing.F) {
	for _, c := range commands {
		f.Add(c.text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, d := range parseCommand(strings.Fields(text)) {
			if d.ReadOnly && !strings.Contains(text, "only") && !strings.Contains(text, "cdrom") && !strings.Contains(text, `\u`) {
				t.Errorf("%q makes %+v read-only", text, d)
			}
		}
	})
}
