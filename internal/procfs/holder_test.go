package procfs

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// addProcess adds a process that has so many files, and then the socket with its own number.
func addProcess(t *testing.T, proc string, pid int, program string, files int) {
	dir := filepath.Join(proc, fmt.Sprint(pid), "fd")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	os.Symlink(program, filepath.Join(dir, "../exe"))
	for fd := range files {
		os.Symlink("/a/file", filepath.Join(dir, fmt.Sprint(fd)))
	}
	os.Symlink(fmt.Sprintf("socket:[%d]", pid), filepath.Join(dir, fmt.Sprint(files)))
}

func TestSearchPassesOverACrowd(t *testing.T) {
	const crowd, node, client, guest = 500, 10, 20, 30_000
	proc := t.TempDir()
	for pid := range crowd {
		addProcess(t, proc, 1000+pid, "/bin/sleep", 1)
	}
	addProcess(t, proc, node, "/usr/bin/sheep (deleted)", firstFiles+1)
	addProcess(t, proc, client, "/usr/sbin/nbd-client", 1)
	addProcess(t, proc, guest, "/usr/bin/kvm", 1)
	os.WriteFile(proc+"/loadavg", fmt.Appendf(nil, "0.10 0.20 0.30 1/600 %d\n", client), 0o600)
	const all = 2*(crowd+2) + firstFiles + 2
	for pid, lookedMax := range map[int]int{client: 2, node: all - crowd, guest: all, 1000: all} {
		s := &socketSearch{proc: proc, link: fmt.Sprintf("socket:[%d]", pid)}
		if got := s.holder(); got != pid || s.looked > lookedMax {
			t.Errorf("socket of process %d: found %d, after %d files", pid, got, s.looked)
		}
	}
}

func TestRecentHoldersAreSearchedFirst(t *testing.T) {
	const crowd, node, files = 50, 10, 30
	proc, seen := t.TempDir(), new(recent)
	for pid := range crowd {
		addProcess(t, proc, 1000+pid, "/usr/bin/sheep", files)
	}
	addProcess(t, proc, node, "/usr/bin/sheep", files)
	os.Symlink("socket:[77]", fmt.Sprint(proc, "/", node, "/fd/100"))
	for _, c := range []struct {
		what                          string
		socket, skip, want, lookedMax int
	}{
		{"the first search", node, 0, node, (crowd + 1) * (files + 2)},
		{"the same socket", node, 0, node, 1},
		{"another socket of that process", 77, 0, node, files + 3},
		{"another process", 1000, 0, 1000, (crowd + 2) * (files + 2)},
		{"a process that is skipped", node, node, 0, (crowd + 2) * (files + 2)},
	} {
		s := &socketSearch{proc: proc, link: fmt.Sprintf("socket:[%d]", c.socket), skip: c.skip, recent: seen}
		if got := s.holder(); got != c.want || s.looked > c.lookedMax {
			t.Errorf("%s: process %d, after %d files", c.what, got, s.looked)
		}
	}
}

func TestNextSocketOfALargeClientIsFoundQuickly(t *testing.T) {
	const host, files = 10, 3 * firstFiles
	proc, seen := t.TempDir(), new(recent)
	addProcess(t, proc, host, "/usr/bin/spdk", files)
	seen.add(held{host, fmt.Sprint(files)})
	for _, fd := range []int{files + 6, files + 3, files + 12} {
		s := &socketSearch{proc: proc, link: fmt.Sprintf("socket:[%d]", fd), recent: seen}
		os.Symlink(s.link, fmt.Sprint(proc, "/", host, "/fd/", fd))
		if got := s.holder(); got != host || s.looked > 20 {
			t.Errorf("descriptor %d: process %d, after %d files", fd, got, s.looked)
		}
	}
}

func TestSearchPassesOverLargeProcesses(t *testing.T) {
	proc := t.TempDir()
	addProcess(t, proc, 1, "/sbin/init", 3)
	addProcess(t, proc, 20, "/usr/bin/postgres", 4*firstFiles)
	addProcess(t, proc, 300, "/usr/bin/kvm", 3)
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
