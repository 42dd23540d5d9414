package setup

import (
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// The end-to-end test hosts/setup-drives has real drives.
func TestArrange(t *testing.T) {
	blank := Drive{Step: Format}
	made := Drive{Step: Mount, uuid: "made"}
	first := Drive{Step: Mount, uuid: "first", holds: contents{store: "s1",
		node: &nodedir.Identity{Disks: []nodedir.Disk{{UUID: "s1", Dir: dataDir}, {UUID: "s2", Dir: "/mnt/sheepdog2"}}}}}
	second := Drive{Step: Mount, uuid: "second", holds: contents{store: "s2"}}
	foreign := Drive{Step: Mount, uuid: "foreign", holds: contents{store: "s9"}}
	for _, c := range []struct {
		name     string
		drives   []Drive
		table    fstab
		occupied string
		want     string // the drives in order, or a part of the error
	}{
		{"new drives", []Drive{blank, blank}, "", "", "a:/var/lib/sheepdog b:/mnt/sheepdog2"},
		{"directories in use are passed over", []Drive{blank, blank}, "x /mnt/sheepdog2", "/mnt/sheepdog3", "a:/var/lib/sheepdog b:/mnt/sheepdog4"},
		{"an interrupted setup", []Drive{blank, made}, "UUID=made /var/lib/sheepdog/ ext4", "", "b:/var/lib/sheepdog a:/mnt/sheepdog2"},
		{"old drives in any order", []Drive{second, first}, "", "", "b:/var/lib/sheepdog a:/mnt/sheepdog2"},
		{"a missing drive keeps its directory", []Drive{first, blank}, "", "", "a:/var/lib/sheepdog b:/mnt/sheepdog3"},
		{"a comment is no line", []Drive{blank}, "#x /var/lib/sheepdog", "", "a:/var/lib/sheepdog"},
		{"data is not hidden", []Drive{blank}, "", dataDir, "is not empty"},
		{"another drive in fstab", []Drive{blank}, "UUID=other /var/lib/sheepdog", "", "mounts another drive"},
		{"a drive that fstab has elsewhere", []Drive{made}, "UUID=made /srv", "", "belongs at /srv"},
		{"the first drive is lost", []Drive{blank, second}, "", "", "not that node's first drive"},
		{"a drive of another node", []Drive{first, foreign}, "", "", "no drive of the node"},
		{"two first drives", []Drive{first, first}, "", "", "different nodes"},
	} {
		var drives []*Drive
		for i, d := range c.drives {
			d.Path = string(rune('a' + i))
			drives = append(drives, &d)
		}
		err := arrange(drives, c.table, func(dir string) bool { return dir != c.occupied })
		var got []string
		for _, d := range drives {
			got = append(got, d.Path+":"+d.Dir)
		}
		if err != nil && !strings.Contains(err.Error(), c.want) || err == nil && strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %v, %v; want %s", c.name, got, err, c.want)
		}
	}
}

func TestCandidates(t *testing.T) {
	for _, c := range [][2]string{
		{"127.0.0.1,lo 10.0.0.1,eth0 fd00::1,eth0 192.168.122.1,virbr0 172.18.0.1,br-0123456789ab", "[10.0.0.1 (eth0)]"},
		{"10.0.0.1,vmbr0 10.1.0.1,br-lan", "[10.0.0.1 (vmbr0) 10.1.0.1 (br-lan)]"},
		{"fe80::1,eth0 fd00::1,eth0 169.254.0.1,eth1", "[fd00::1 (eth0)]"},
	} {
		var all []Address
		for word := range strings.FieldsSeq(c[0]) {
			ip, name, _ := strings.Cut(word, ",")
			all = append(all, Address{netip.MustParseAddr(ip), name})
		}
		if got := fmt.Sprint(candidates(all)); got != c[1] {
			t.Errorf("%s: got %s", c[0], got)
		}
	}
}

func TestAReinstalledNodeGetsItsOptionsBack(t *testing.T) {
	saved := &state.Map{Nodes: []*state.Node{
		{ID: 0, UUID: "me", Gossip: "10.0.0.1:7950", Zone: "rack1", VNodes: 128},
		{ID: 1, Gossip: "10.0.0.2:7946"}, {ID: 2, Gossip: "10.0.0.3:7946", Removed: true}}}
	for secure, want := range map[bool]string{
		true:  "--secure --memory=1G --gossip-port 7950 --vnodes 128 --zone rack1",
		false: "--memory=1G --join 10.0.0.2:7946 --gossip-port 7950 --vnodes 128 --zone rack1",
	} {
		got, err := asBefore(parseOptions("--secure --memory=1G"), contents{node: &nodedir.Identity{UUID: "me", Keys: secure}, saved: saved})
		if err != nil || got.String() != want {
			t.Errorf("secure %v: got %s, %v", secure, got, err)
		}
	}
}

func TestWithOptions(t *testing.T) {
	for conf, want := range map[string]string{
		"# a\nSHEEP_OPTIONS=--old\nB=1\n": "# a\nSHEEP_OPTIONS=--new $1\nB=1\n",
		"SHEEP_OPTIONS=--old \\\n --more": "SHEEP_OPTIONS=--old \\\n --more\n\nSHEEP_OPTIONS=--new $1\n",
		"#SHEEP_OPTIONS=--old\n":          "#SHEEP_OPTIONS=--old\n\nSHEEP_OPTIONS=--new $1\n",
	} {
		if got := withOptions(conf, "--new $1"); got != want {
			t.Errorf("%q: got %q", conf, got)
		}
	}
}

// FuzzFiles: a new line of fstab is found again and changes no other, and so is a new option.
func FuzzFiles(f *testing.F) {
	for _, text := range []string{"", "UUID=a / ext4", "# x\n\"\" /a\\040b\n", "--listen=a --zone", "\\"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		const dir = "/mnt/a b"
		old := fstab(text)
		next := old.with("u", dir, "ext4")
		found := false
		for source, at := range next.entries {
			found = source == "UUID=u" && at == dir
		}
		if !found || !strings.HasPrefix(string(next), text) {
			t.Errorf("%q", next)
		}
		o := parseOptions(text)
		if !slices.Contains(o.with("--listen", "new"), "new") {
			t.Errorf("%q", o)
		}
	})
}

func TestASubnetIsSavedAsASubnet(t *testing.T) {
	for listen, want := range map[string]string{"10.0.0.7/24": "10.0.0.0/24:7001", "fd00::/64": "[fd00::/64]:7001",
		"10.0.0.7/32": "10.0.0.7:7001", "0.0.0.0/0": "10.0.0.7:7001"} {
		r := Request{Listen: netip.MustParsePrefix(listen)}
		if got := r.listenOption("10.0.0.7:7001"); got != want {
			t.Errorf("%s: got %s", listen, got)
		}
	}
}

func TestANodeStaysOnLoopbackOnlyIfAsked(t *testing.T) {
	var r Request
	if addr, err := r.chooseAddress(t.Context(), packagedListen); err == nil {
		t.Errorf("got %s", addr)
	}
	r.Listen = netip.MustParsePrefix("127.0.0.1/32")
	if addr, err := r.chooseAddress(t.Context(), packagedListen); addr != packagedListen {
		t.Errorf("got %s, %v", addr, err)
	}
}

func TestNamesAndAddressesOfMembers(t *testing.T) {
	for _, c := range []struct {
		member        trust.PreviewNode
		refusal, note string
	}{
		{trust.PreviewNode{Name: "b", Addr: "b:7000", Up: true}, "<nil>", "[]"},
		{trust.PreviewNode{Name: "A", Addr: "b:7000", Up: true}, "is named A too", "[]"},
		{trust.PreviewNode{Name: "a", Addr: "b:7000", ID: 3}, "sheep node rm 3", "[]"},
		{trust.PreviewNode{Name: "b", Addr: "a:7000", Up: true}, "another address", "[]"},
		{trust.PreviewNode{Name: "a", Addr: "a:7000", ID: 3}, "<nil>", "sheep node rm 3"},
	} {
		notes, err := checkUnique(trust.PreviewNode{Name: "a", Addr: "a:7000"}, []trust.PreviewNode{c.member})
		if !strings.Contains(fmt.Sprint(err), c.refusal) || !strings.Contains(fmt.Sprint(notes), c.note) {
			t.Errorf("%+v: got %v, %v", c.member, notes, err)
		}
	}
}

func TestStartingOverSparesTheOperatorsFiles(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "it's a drive")
	for _, name := range []string{"obj/00000001", "journal", "photos", "audit/2026", "audit/uses.jsonl", "events/party", "reserve/fund"} {
		if err := os.MkdirAll(filepath.Join(dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	said, err := exec.Command("sh", "-c", emptyCommand(dir)).CombinedOutput()
	top, _ := fs.Glob(os.DirFS(dir), "*")
	below, _ := fs.Glob(os.DirFS(dir), "*/*")
	if left := fmt.Sprint(top, below); err != nil || left != "[audit events photos reserve] [audit/2026 events/party reserve/fund]" {
		t.Errorf("left %v: %v, %s", left, err, said)
	}
}

func TestAMemberOfAnOpenClusterIsWarnedWhileAPeerAnswers(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	self, peer := &state.Node{UUID: "self", Addr: l.Addr().String()}, &state.Node{ID: 1, UUID: "peer", Addr: l.Addr().String()}
	holds := contents{node: &nodedir.Identity{UUID: "self", Cluster: "old"}, saved: &state.Map{Nodes: []*state.Node{self, peer}}}
	expect := func(when string, warned bool) {
		t.Helper()
		p := &Plan{Drives: []*Drive{{Step: Keep, Dir: t.TempDir(), holds: holds}}, request: Request{Join: new(trust.Token)}, configured: parseOptions("--listen 10.0.0.1:7000")}
		if said := fmt.Sprint(p.findNode(t.Context())); !strings.Contains(said, otherCluster) || strings.Contains(said, "first drain") != warned {
			t.Errorf("%s: %s", when, said)
		}
	}
	expect("the peer runs", true)
	peer.Removed = true
	expect("only the node itself and a removed one run", false)
	peer.Removed = false
	l.Close()
	expect("the peer is down", false)
}

func TestARemovedNodeDoesNotRunElsewhere(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.2:0") // no interface has this address
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for _, removed := range []bool{false, true} {
		saved := &state.Map{Nodes: []*state.Node{{UUID: "self", Addr: l.Addr().String(), Removed: removed}}}
		if err := new(Plan).checkOwner(t.Context(), contents{node: &nodedir.Identity{UUID: "self"}, saved: saved}); (err == nil) != removed {
			t.Errorf("removed %v: %v", removed, err)
		}
	}
}

const (
	sampleListing   = "/2/040755/0/0/.//\n/12/100600/0/0/identity/171/\n/0/000000/0/0/gone/0/\n"
	sampleAddresses = "fd000000000000000000000000000002 02 40 00 80 eth0\nfd0000000000000000000000000000ab 02 40 00 01 eth0\n"
)

func TestListings(t *testing.T) {
	if got := fmt.Sprint(parseListing(sampleListing), parseTemporary(sampleAddresses)); got != "map[.:0 identity:171] map[fd00::ab:fd00::/64]" {
		t.Error(got)
	}
}

// FuzzListings: no name from a stranger's drive has a slash, and an address lies in its subnet.
func FuzzListings(f *testing.F) {
	f.Add(sampleListing)
	f.Add(sampleAddresses)
	f.Fuzz(func(t *testing.T, text string) {
		for name, size := range parseListing(text) {
			if strings.Contains(name, "/") || size < 0 {
				t.Errorf("%q has %d bytes", name, size)
			}
		}
		for ip, subnet := range parseTemporary(text) {
			if subnet.IsValid() && !subnet.Contains(ip) {
				t.Errorf("%v is not in %v", ip, subnet)
			}
		}
	})
}
