package image

import (
	"bytes"
	"errors"
	"os"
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
	startServer(t, socket, "-r", "--filter=delay", "memory", "1M", "delay-read=600")
	im, err := Open(t.Context(), socketURI(socket, ""), Options{Format: Raw})
	if err != nil {
		t.Fatal(err)
	}
	defer im.Close()
	if im.Size != 1<<20 {
		t.Errorf("the disk has %d bytes", im.Size)
	}
}

// Data and holes meet inside the server's blocks. It is slow, so their writes overlap.
func TestExportToAServerWithLargeBlocks(t *testing.T) {
	workshop(t, "nbdkit")
	target, socket := "target", filepath.Join(t.TempDir(), "a+b")
	want := make([]byte, 8*chunkBytes)
	ranges := [][2]int64{{chunkBytes + 4096, 8192}, {3*chunkBytes - 8192, 4096}, {5 * chunkBytes, 4096}}
	for _, r := range ranges {
		copy(want[r[0]:], bytes.Repeat([]byte{1}, int(r[1])))
	}
	if err := os.WriteFile(target, bytes.Repeat([]byte{2}, len(want)), 0o600); err != nil {
		t.Fatal(err)
	}
	startServer(t, socket, "--filter=blocksize-policy", "--filter=delay", "file", target,
		"blocksize-minimum=64K", "blocksize-preferred=64K", "blocksize-error-policy=error", "delay-write=20ms")
	disk := &Source{ReaderAt: bytes.NewReader(want), Size: uint64(len(want))}
	disk.EachData = func(_, _ int64, f func(off, n int64) error) (err error) {
		for _, r := range ranges {
			err = errors.Join(err, f(r[0], r[1]))
		}
		return err
	}
	if err := disk.ToServer(t.Context(), "nbd+unix:///?socket="+socket, silent); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(target); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the export differs from the disk: %v", err)
	}
}

func startServer(t *testing.T, socket string, args ...string) {
	server := exec.Command("nbdkit", append([]string{"-f", "-U", socket}, args...)...)
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		server.Process.Kill()
		server.Wait()
	})
	for end := time.Now().Add(time.Minute); !listens(socket) && time.Now().Before(end); {
		time.Sleep(socketPoll)
	}
}
