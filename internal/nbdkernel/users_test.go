package nbdkernel

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestWhoHasOpen(t *testing.T) {
	dir := t.TempDir()
	for process, device := range map[string]string{"9000001": "/dev/nbd10", "9000002": "/dev/nbd2p1", "self": "/dev/nbd1"} {
		fds := filepath.Join(dir, process, "fd")
		if err := errors.Join(os.MkdirAll(fds, 0o700), os.Symlink(device, fds+"/3")); err != nil {
			t.Fatal(err)
		}
	}
	proc, err := os.OpenRoot(dir)
	if err != nil {
		t.Fatal(err)
	}
	v := &view{proc: proc}
	defer v.close()
	for device, want := range map[string]int{"/dev/nbd10": 9000001, "/dev/nbd2": 9000002, "/dev/nbd1": 0} {
		if got := v.whoHasOpen(device); got != want {
			t.Errorf("%s is open in process %d, want %d", device, got, want)
		}
	}
}
