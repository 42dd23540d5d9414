package program

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestProcessesAreToldApart(t *testing.T) {
	for _, c := range []struct {
		name, option string
		tool, boots  bool
	}{
		{"qemu-img", "info", true, false},
		{"nbdinfo", "--map", true, false},
		{"qemu-system-x86_64", "-S", false, true},
		{"qemu-system-aarch64", "-incoming", false, false},
		{"kvm", "-id", false, true},
		{"qemu-kvm", "--incoming", false, false},
		{"qemu-storage-daemon", "--export", false, false},
		{"qemu-nbd", "-c", false, false},
	} {
		file := filepath.Join(t.TempDir(), c.name)
		if err := os.Symlink("/bin/sh", file); err != nil {
			t.Fatal(err)
		}
		cmd := exec.Command(file, "-c", "echo; read line", "sh", c.option)
		in, _ := cmd.StdinPipe()
		out, _ := cmd.StdoutPipe()
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		out.Read(make([]byte, 1))
		if pid := cmd.Process.Pid; Of(pid).IsTool() != c.tool || Boots(pid) != c.boots {
			t.Errorf("%s %s: tool %v, boots %v", c.name, c.option, Of(pid).IsTool(), Boots(pid))
		}
		in.Close()
		cmd.Wait()
	}
	if Of(0).IsTool() || Boots(0) {
		t.Error("an unknown process has a kind")
	}
}
