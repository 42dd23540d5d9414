package platform

import (
	"errors"
	"os"
	"strings"
	"testing"
)

func TestUseOf(t *testing.T) {
	root := t.TempDir()
	dir, socket := root+LibvirtDir, root+"/vm.sock"
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(dir+"/vm.pid", []byte("7"), 0o600),
		os.WriteFile(socket, nil, 0o600), os.Symlink(socket, root+"/link.sock"),
		os.Mkdir(socket+readersSuffix, 0o700), os.WriteFile(socket+readersSuffix+"/100.pid", []byte("8\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	source := "<source protocol='nbd' name='vm'><host socket='" + socket + "'/></source>"
	disk, cd := "<disk>"+source+"</disk>", "<disk>"+source+"<readonly/></disk>"
	patient := strings.Replace(disk, "</source>", "<reconnect delay='300'/></source>", 1)
	for name, c := range map[string]struct {
		job, disks string
		want       Use
	}{
		"writable":          {"", disk, Use{}},
		"read-only":         {"", cd, Use{ReadOnly: true}},
		"both":              {"", cd + patient, Use{}},
		"through a link":    {"", strings.Replace(cd, "vm.sock", "link.sock", 1), Use{ReadOnly: true}},
		"another socket":    {"", strings.Replace(cd, "vm.sock", "cd.sock", 1), Use{Unlisted: true}},
		"another export":    {"", strings.Replace(cd, "'vm'", "'cd'", 1), Use{Unlisted: true}},
		"being plugged":     {"", "", Use{Unlisted: true}},
		"backing":           {"", "<disk><backingStore>" + source + "</backingStore></disk>", Use{}},
		"read-only backing": {"", "<disk><backingStore>" + source + "</backingStore><readonly/></disk>", Use{ReadOnly: true}},
		"reconnects":        {"", patient, Use{Reconnects: true}},
		"too briefly":       {"", strings.Replace(patient, "'300'", "'2'", 1), Use{}},
		"damaged":           {"", cd + "<", Use{}},
		"migrating":         {"async='migration in' phase='prepare' flags='0x1'", disk, Use{}},
		"copying all":       {"async='migration in' phase='prepare' flags='0x41'", disk, Use{Copying: true}},
		"copying the top":   {"async='migration in' phase='prepare' flags='0x81'", disk, Use{Copying: true}},
		"copied":            {"async='migration in' phase='finish3' flags='0x41'", disk, Use{}},
		"the source":        {"async='migration out' phase='perform3' flags='0x41'", disk, Use{}},
	} {
		status := "<domstatus><job " + c.job + "/><domain><devices>" + c.disks + "</devices></domain></domstatus>"
		if err := os.WriteFile(dir+"/vm.xml", []byte(status), 0o600); err != nil {
			t.Fatal(err)
		}
		for pid, want := range map[int]Use{7: c.want, 8: {ReadOnly: true}, 9: {}} {
			if got := Machine(root).UseOf(pid, socket, "vm"); got != want {
				t.Errorf("%s: process %d has %+v, and should have %+v", name, pid, got, want)
			}
		}
	}
}
