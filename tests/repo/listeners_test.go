package repo

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// listeners has each file of the product that opens a port or a socket: the number of such calls,
// and its rows of the table in docs/reference/rights.md, which tests/e2e/security/who-gets-in
// tries. A file without a row says why it needs none.
var listeners = map[string]struct {
	calls int
	rows  []string
	why   string
}{
	"cluster/node/port.go":            {2, portRows, ""},
	"cluster/node/peerlisten.go":      {1, portRows, ""},
	"cluster/gossip/gossip.go":        {1, []string{"7946: gossip by TCP", "7946: gossip by UDP"}, ""},
	"cluster/gossip/streams.go":       {1, []string{"7946: gossip by TCP", "7946: gossip by UDP"}, ""},
	"internal/app/daemon/ports.go":    {3, []string{"10809: NBD on loopback", "`nbd.sock`, `sock`"}, ""},
	"internal/app/daemon/socket.go":   {2, []string{"`nbd.sock`, `sock`"}, ""},
	"internal/app/daemon/sheepdog.go": {2, []string{"7000: original protocol", "`nbd.sock`, `sock`"}, ""},
	"internal/app/daemon/nvme.go":     {1, []string{"4420: NVMe/TCP on loopback"}, ""},
	"internal/app/daemon/direct.go":   {1, []string{"the node's socket for `--direct`"}, ""},
	"internal/app/direct/server.go":   {1, []string{"the node's socket for `--direct`"}, ""},
	"cmd/sheep/backup_serve.go":       {1, []string{"`sheep backup serve`"}, ""},
	"cmd/sheep-nbd/ports.go":          {5, nbdRows, ""},
	"cmd/sheep-nbd/fork.go":           {1, nbdRows, ""},
	"cluster/trust/localsocket.go":    {1, []string{"7000: data, cluster map"}, ""},

	"cluster/wire/mux.go":              {1, nil, "it implements wire.Network"},
	"cluster/trust/gate.go":            {1, nil, "it implements wire.Network"},
	"cluster/trust/dialer.go":          {2, nil, "it implements wire.Network, and a claim's socket answers nothing"},
	"nbd/listen_linux.go":              {2, nil, "it implements nbd.ListenUnix and nbd.SystemdListeners"},
	"nbd/listen_other.go":              {1, nil, "it implements nbd.ListenUnix"},
	"internal/app/bind/bind.go":        {1, nil, "it only tries whether an address exists"},
	"internal/app/setup/ports.go":      {2, nil, "it only tries whether other machines reach the ports"},
	"vdi/image/serve.go":               {1, nil, "the socket for qemu-img has mode 0600, in a private directory"},
	"integrations/csi/server.go":       {1, nil, "the orchestrator names this endpoint, and guards it"},
	"integrations/csi/storage_node.go": {1, nil, "it only answers whether the pod is ready"},
}

var (
	portRows = []string{"7000: HTTP, metrics, status page", "7000: data, cluster map", "7000: raft, relays", "7000: original protocol"}
	nbdRows  = []string{"`sheep-nbd` on loopback", "`sheep-nbd -b ADDRESS --tls require`", "`sheep-nbd -k`, `--vhost-user`",
		"`sheep-nbd --offline` on loopback"}

	opening = regexp.MustCompile(`(\.Listen(Unix\w*|TCP|UDP|Packet|Local|AndServe\w*)?|\blistenUnix|[sS]ystemdListeners|\.FileListener|memberlist\.(Create|NewNetTransport))\(`)
	// passing are comments, declarations, and calls that only wrap or share a listener.
	passing = regexp.MustCompile(`(?m)^\s*//.*|^func [^{\n]*|(Connections|mux|p\.local)\.Listen\(`)
)

// mayListen spares most files the slow expressions.
func mayListen(text string) bool {
	return strings.Contains(text, "isten") || strings.Contains(text, "memberlist.")
}

func TestEveryListenerHasARow(t *testing.T) {
	page, err := os.ReadFile("docs/reference/rights.md")
	if err != nil {
		t.Fatal(err)
	}
	sources := files(t, ".go")
	for name, text := range sources {
		if strings.HasSuffix(name, "_test.go") || strings.HasPrefix(name, "tests/") || !mayListen(text) {
			continue
		}
		if calls := len(opening.FindAllString(passing.ReplaceAllString(text, ""), -1)); calls != listeners[name].calls {
			t.Errorf("%s listens in %d places, and %d are listed: give a new listener a row in rights.md", name, calls, listeners[name].calls)
		}
	}
	for name, l := range listeners {
		if sources[name] == "" || len(l.rows) == 0 && l.why == "" {
			t.Errorf("%s does not exist, or has neither a row nor a reason", name)
		}
		for _, row := range l.rows {
			if !strings.Contains(string(page), "\n| "+row+" |") {
				t.Errorf("rights.md lacks the row %q of %s", row, name)
			}
		}
	}
}
