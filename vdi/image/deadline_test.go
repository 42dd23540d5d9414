package image

import (
	"io"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/fill"
)

// deadFile hangs in each read until it is released.
type deadFile struct {
	io.Seeker
	released chan struct{}
}

func (f deadFile) Read([]byte) (int, error) {
	<-f.released
	return 0, io.EOF
}

func TestCopyOfADeadFileEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, began := deadFile{strings.NewReader("data"), make(chan struct{})}, time.Now()
		defer close(f.released)
		_, err := Write(t.Context(), blank{}, boundFile{t.Context(), f}, 0, 4, func(string, uint64, uint64) {})
		if err == nil || !strings.Contains(err.Error(), "has not answered") || time.Since(began) < fill.SilenceMax {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}

func TestActivityOfAProcess(t *testing.T) {
	cmd := exec.Command("sleep", "600")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Wait()
	defer cmd.Process.Kill()
	running := works(cmd.Process.Pid)
	becomes := func(want bool) {
		for end := time.Now().Add(time.Minute); running() != want; time.Sleep(10 * time.Millisecond) {
			if time.Now().After(end) {
				t.Fatalf("running does not become %v", want)
			}
			if want { // it has to wake up for these
				cmd.Process.Signal(syscall.SIGSTOP)
				time.Sleep(10 * time.Millisecond)
				cmd.Process.Signal(syscall.SIGCONT)
			}
		}
	}
	becomes(false)
	becomes(true)
}
