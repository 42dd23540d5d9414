package procfs

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestSearchPassesOverLargeProcesses(t *testing.T) {
	proc := t.TempDir()
	// process has so many files, and then the socket with its own number.
	process := func(pid, files int) {
		dir := filepath.Join(proc, fmt.Sprint(pid), "fd")
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		for fd := range files {
			os.Symlink("/a/file", filepath.Join(dir, fmt.Sprint(fd)))
		}
		os.Symlink(fmt.Sprintf("socket:[%d]", pid), filepath.Join(dir, fmt.Sprint(files)))
	}
	process(1, 3)
	process(20, 4*firstFiles)
	process(300, 3)
	for _, c := range []struct{ socket, skip, want, lookedMax int }{
		{300, 0, 300, 4},
		{1, 0, 1, firstFiles + 8},
		{20, 0, 20, 5*firstFiles + 9},
		{7, 20, 0, 8},
	} {
		s := &socketSearch{proc: proc, link: fmt.Sprintf("socket:[%d]", c.socket), skip: c.skip}
		if got := s.holder(); got != c.want || s.looked > c.lookedMax {
			t.Errorf("%+v: process %d, after %d files", c, got, s.looked)
		}
	}
}

func TestChildDoesNotPassForItsParent(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	child := exec.Command("cat")
	child.Stdin = r
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	defer child.Wait()
	defer w.Close()
	link, err := os.Readlink(fmt.Sprint("/proc/self/fd/", r.Fd()))
	if got := (&socketSearch{proc: "/proc", link: link}).holder(); got != os.Getpid() || err != nil {
		t.Errorf("process %d, %v; this is %d, and its child %d", got, err, os.Getpid(), child.Process.Pid)
	}
}
