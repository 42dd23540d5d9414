package claim

import (
	"bytes"
	"fmt"
	"log/slog"
	"net"
	"os/exec"
	"strings"
	"testing"
)

// connectionOf returns a loopback connection from a process with this first argument and this name.
func connectionOf(t *testing.T, argument, name string) (net.Conn, *exec.Cmd) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	cmd := exec.Command("bash", "-c", fmt.Sprintf("printf %s >/proc/$$/comm; exec 3<>/dev/tcp/127.0.0.1/%d; echo >&3; read -u 3", name, l.Addr().(*net.TCPAddr).Port))
	cmd.Args[0] = argument
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	c, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close(); cmd.Wait() })
	c.Read(make([]byte, 1))
	return c, cmd
}

// None of these has a disk in its arguments, as after a hot plug.
func TestG1EveryQEMUOnLoopbackIsAGuest(t *testing.T) {
	for _, c := range []struct{ argument, name, want string }{
		{"qemu-system-x86_64", "qemu-system-x86", "qemu-system-x86"},
		{"/usr/bin/qemu-system-x86_64", "web", "qemu-system-x86"},
		{"/usr/bin/kvm", "dog", "kvm"},
		{"web", "qemu-kvm", "qemu-kvm"},
		{"socat", "socat", ""},
		{"qemu-nbd", "qemu-nbd", ""},
	} {
		conn, _ := connectionOf(t, c.argument, c.name)
		if g, ok := (Processes{}).Behind(conn); ok != (c.want != "") || string(g.program()) != c.want || g.Boots != ok || g.hidden {
			t.Errorf("%+v is taken for %+v", c, g)
		}
	}
}

func TestG8HiddenClientIsReported(t *testing.T) {
	var log bytes.Buffer
	k := New(Config{Host: Processes{}, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	defer k.Stop()
	conn, proxy := connectionOf(t, "socat", "socat")
	if k.identify(conn); log.Len() > 0 {
		t.Errorf("a visible client is reported: %s", &log)
	}
	proxy.Process.Kill() // /proc then lacks it, as with hidepid
	proxy.Wait()
	k.identify(conn)
	if k.identify(conn); strings.Count(log.String(), "no claim") != 1 {
		t.Errorf("the log has %q", &log)
	}
}
