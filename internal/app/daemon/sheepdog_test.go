package daemon

import (
	"net"
	"os"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/internal/app/certs"
)

// connFrom is a connection that has only an address.
type connFrom struct {
	net.Conn
	addr net.Addr
}

func (c connFrom) LocalAddr() net.Addr  { return c.addr }
func (c connFrom) RemoteAddr() net.Addr { return c.addr }

func TestWhoMayUseTheSheepdogProtocol(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("list", []byte("* public\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	clients := []net.Addr{&net.UnixAddr{Net: "unix"}, &net.TCPAddr{IP: net.IPv6loopback}, &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)}}
	const on = "127.0.0.1:10809"
	for _, c := range []struct {
		reach      Reach
		nbd, flags string
		admitted   int // so many of the clients
	}{
		{ReachLocal, on, "", 2},
		{ReachLocal, on, "--insecure", 2},
		{ReachLocal, "", "", 1},
		{ReachLocal, on, "--tls require", 1},
		{ReachLocal, on, "--tls allow --tls-verify", 1},
		{ReachLocal, on, "--tls allow --tls-access list", 1},
		{ReachAll, on, "--tls require", 3},
		{ReachNone, on, "", 0},
	} {
		o := Options{Sheepdog: c.reach, Node: node.Config{NBD: c.nbd}}
		app := cli.App{Flags: certs.Flags(""), Action: func(c *cli.Context) (err error) {
			o.Security, err = certs.FromFlags(c, "")
			return err
		}}
		if err := app.Run(strings.Fields("sheep " + c.flags)); err != nil {
			t.Fatal(err)
		}
		for i, addr := range clients {
			if err := o.admitSheepdog(connFrom{addr: addr}); (err == nil) != (i < c.admitted) {
				t.Errorf("%+v, client %v: %v", c, addr, err)
			}
		}
	}
}

func TestShortNamesNeedLoopback(t *testing.T) {
	for listen, want := range map[string]string{"192.0.2.1:7000": "127.0.0.1:7000", "[2001:db8::1]:7001": "127.0.0.1:7001",
		"127.0.0.2:7000": "", "0.0.0.0:7000": "", ":7000": ""} {
		o := Options{Sheepdog: ReachAll, Node: node.Config{Listen: listen}}
		if got := o.shortNameAddr(); got != want {
			t.Errorf("%s: got %q, want %q", listen, got, want)
		}
		if o.Sheepdog = ReachLocal; o.shortNameAddr() != "" {
			t.Errorf("%s: loopback is opened without the option", listen)
		}
	}
}
