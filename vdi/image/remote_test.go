package image

import (
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// The server answers no read before nbdGreetingMax is over, so the test waits for that long.
func TestRawExportOpensWithoutItsFirstSector(t *testing.T) {
	tier.Slow(t)
	workshop(t, "qemu-img", "nbdkit")
	socket := filepath.Join(t.TempDir(), "s")
	server := exec.Command("nbdkit", "-f", "-r", "-U", socket, "--filter=delay", "memory", "1M", "delay-read=600")
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	defer server.Wait()
	defer server.Process.Kill()
	for end := time.Now().Add(time.Minute); !listens(socket) && time.Now().Before(end); {
		time.Sleep(socketPoll)
	}
	im, err := Open(t.Context(), socketURI(socket, ""), Options{Format: Raw})
	if err != nil {
		t.Fatal(err)
	}
	defer im.Close()
	if im.Size != 1<<20 {
		t.Errorf("the disk has %d bytes", im.Size)
	}
}
