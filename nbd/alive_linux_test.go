package nbd

import (
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// TestCheckEndsDeadMachines: a client's machine vanishes from the network. Its connection ends
// within the time that Check is given, whether something was sent to it or not; that of a machine
// that answers stays.
func TestCheckEndsDeadMachines(t *testing.T) {
	tier.Slow(t)
	if _, err := exec.LookPath("ip"); err != nil {
		t.Skip("ip is not installed")
	}
	runtime.LockOSThread() // for good: the thread ends with the test, and its network with it
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Skip("a network of our own: ", err)
	}
	link := func(state string) {
		t.Helper()
		if out, err := exec.Command("ip", "link", "set", "lo", state).CombinedOutput(); err != nil {
			t.Fatalf("ip link: %v: %s", err, out)
		}
	}
	link("up")
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	var ends [2]net.Conn
	for i := range ends {
		out, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer out.Close()
		if ends[i], err = l.Accept(); err != nil {
			t.Fatal(err)
		}
		defer ends[i].Close()
		tune(ends[i], 0, time.Minute)
	}
	check := func(what string, want error) {
		t.Helper()
		const within = 4 * time.Second
		for _, c := range ends {
			Peer{conn: c}.Check(within)
			c.SetReadDeadline(time.Now().Add(within + time.Second))
		}
		for i, c := range ends {
			if _, err := c.Read(make([]byte, 1)); !errors.Is(err, want) {
				t.Errorf("connection %d of %s: %v, not %v", i, what, err, want)
			}
		}
	}
	check("a machine that answers", os.ErrDeadlineExceeded)
	link("down")
	if _, err := ends[0].Write([]byte("an answer that does not arrive")); err != nil {
		t.Error(err)
	}
	check("a machine that vanished", io.EOF)
}
