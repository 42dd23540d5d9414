package page

import (
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/admin/admintest"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestPageFollowsTheCluster(t *testing.T) {
	var listeners []net.Listener
	var addrs []string
	for range 3 {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		listeners, addrs = append(listeners, l), append(addrs, l.Addr().String())
	}
	cluster := admintest.New(addrs...)
	for i, l := range listeners {
		s := admin.New(cluster.Node(i), admin.Config{Page: Serve, Logger: slog.New(slog.DiscardHandler)})
		go s.Serve(l)
		t.Cleanup(func() { s.Shutdown(t.Context()) })
	}
	url := "http://" + addrs[0] + "/"
	await(t, url, "There is no cluster yet")
	await(t, url+"page/page.css", "color-scheme")

	if err := cluster.Node(0).Format(t.Context(), manage.FormatRequest{Copies: 3, PGs: 4}); err != nil {
		t.Fatal(err)
	}
	cluster.Apply(&state.Command{CreateVDI: &state.CreateVDI{Name: "<i>", Size: 1 << 30}})
	cluster.Apply(&state.Command{CloseVDI: &state.CloseVDI{Name: "<i>", Tag: "<i>"}})
	page := await(t, url+"?q=%3Ci%3E", "The cluster is healthy", "&lt;i&gt;:&lt;i&gt;", "1.0 GB", "sheep node ok-to-stop ", ">healthy<")
	if strings.Contains(page, "<i>") || strings.Contains(page, "Do not stop") {
		t.Error(page)
	}
	cluster.Apply(&state.Command{SetVDI: &state.SetVDI{Name: "<i>", Settings: map[string]string{"mirror": "shop"}}})
	await(t, url, "A mirror needs attention", "Lag unknown", "no-copy, 1 VDI")
	await(t, url+"metrics", `sheepdog_mirror_lag_seconds{set="shop"} +Inf`, `sheepdog_mirror_diverged{set="shop"} 0`)
	cluster.Kill(2)
	await(t, url, "some copies are missing", "8 of 12 copies", ">66%<", ">degraded<", "too few copies would remain", addrs[2]+" went out of service")
	await(t, url+"metrics", `sheepdog_finding{code="node-down",severity="warning",subject="node 2",subject_name="`+addrs[2]+`"} 1`, `sheepdog_survives{loss="node"} 0`)
	cluster.Return(2)
	await(t, url, "some copies are missing", "4 of 4 groups left")
}

// await returns the page once it has shown each of the texts.
func await(t *testing.T, url string, texts ...string) (page string) {
	t.Helper()
	deadline := time.Now().Add(time.Minute)
	for _, text := range texts {
		for ; !strings.Contains(page, text); time.Sleep(100 * time.Millisecond) {
			resp, err := http.Get(url)
			if err != nil || time.Now().After(deadline) {
				t.Fatalf("no %q (%v) in %s", text, err, page)
			}
			b, _ := io.ReadAll(resp.Body)
			resp.Body.Close()
			page = string(b)
		}
	}
	return page
}

func TestTroubleIsNeverCalledHealthy(t *testing.T) {
	for _, k := range health.Kinds {
		all := statements([]health.Finding{{Key: health.Key{Code: k.Code}, Severity: k.Severity}}, true)
		trouble := k.Severity == health.Critical || k.Severity == health.Warning && k.Code.Topic() == health.OnStatus
		if (all[0].Tone == good) == trouble || all[len(all)-1].Sentence != k.Title {
			t.Errorf("%s: %+v", k.Code, all)
		}
	}
	if all := statements(nil, false); all[0].Tone == good {
		t.Errorf("a node that does not serve: %+v", all)
	}
}

func TestFindingsReadWellTogether(t *testing.T) {
	start := health.Advice("start a")
	all := statements([]health.Finding{
		{Key: health.Key{Code: health.DataAway}, Severity: health.Critical, Remedies: start},
		{Key: health.Key{Code: health.CopiesMissing}, Severity: health.Warning, Remedies: append(start, health.Advice("otherwise add a node")...)},
		{Key: health.Key{Code: health.QuorumAtRisk}, Severity: health.Warning, Remedies: start},
	}, true)
	if r := all[1].Findings[0].Remedies; all[1].Sentence != "Some copies are missing." || len(r) != 2 || r[0].Text != "start a" || r[1].Text != "add a node" {
		t.Errorf("%+v", all[1])
	}
	if r := all[2].Findings[0].Remedies; len(r) > 0 {
		t.Errorf("repeated: %+v", r)
	}
}

// Pools with different numbers of copies once made a healthy cluster read "in 4 of 8 groups".
func TestAllCopiesOfTwoPoolsAreInSync(t *testing.T) {
	cluster := admintest.New("127.0.0.1:7000", "127.0.0.2:7000", "127.0.0.3:7000")
	if err := cluster.Node(0).Format(t.Context(), manage.FormatRequest{Copies: 3, PGs: 4}); err != nil {
		t.Fatal(err)
	}
	cluster.Apply(&state.Command{CreateVDI: &state.CreateVDI{Name: "two", Size: 1 << 20, Copies: 2}})
	m := cluster.Node(0).Map()
	o := &admin.Overview{Map: m, Nodes: []manage.Node{{Self: &manage.Self{Lease: true}}}}
	o.Status.Health = manage.Health{Groups: len(m.Groups), Full: len(m.Groups)}
	var page strings.Builder
	if err := html().Execute(&page, newView(o, listing{}, admin.Viewer{})); err != nil || len(m.Pools) != 2 || !strings.Contains(page.String(), "in all 8 groups") {
		t.Error(err, len(m.Pools), page.String())
	}
}

func TestFamily(t *testing.T) {
	circle := newFamily([]manage.VDI{{Name: "a", From: "b:1"}, {Name: "b", From: "a:1"}}, nil, nil, listing{}, admin.Viewer{})
	if len(circle.Roots) != 1 || len(circle.Roots[0].Clones) != 1 {
		t.Errorf("two VDIs that descend from each other's names: %+v", circle)
	}
}

func TestManyVDIsAreFilteredAndPaged(t *testing.T) {
	many := make([]manage.VDI, 3000)
	for i := range many {
		many[i] = manage.VDI{Name: fmt.Sprint("vm-", len(many)-i), Health: "healthy"}
	}
	many[0].Health, many[1].Health = "paused", "degraded"
	for address, want := range map[string]string{
		"":                          "vm-1 to vm-50 of 3000",
		"page=3":                    "vm-101 to vm-150 of 3000",
		"page=99999999999999999999": "vm-2951 to vm-3000 of 3000",
		"page=-1&health=x&order=y":  "vm-1 to vm-50 of 3000",
		"q=VM-29&page=3":            "vm-2989 to vm-2999 of 111",
		"health=not+healthy":        "vm-2999 to vm-3000 of 2",
		"health=paused&page=2":      "vm-3000 to vm-3000 of 1",
	} {
		values, _ := url.ParseQuery(address)
		f := newFamily(many, nil, nil, listingOf(values), admin.Viewer{})
		if got := fmt.Sprintf("%s to %s of %d", f.Roots[0].Name, f.Roots[len(f.Roots)-1].Name, f.Found); got != want {
			t.Errorf("?%s shows %s, not %s", address, got, want)
		}
	}
}

func TestASharedFileSystemCountsOnce(t *testing.T) {
	node := manage.Node{Self: &manage.Self{Disks: []manage.Disk{{FileSystem: "one", Size: 100, Avail: 30}}}}
	if size, free := rawSpace([]manage.Node{node, node, {}}); size != 100 || free != 30 {
		t.Errorf("%d of %d bytes are free", free, size)
	}
}

func TestButtonsAndAttributesAreForOperators(t *testing.T) {
	cluster := admintest.New("127.0.0.1:7000")
	if err := cluster.Node(0).Format(t.Context(), manage.FormatRequest{Copies: 1, PGs: 4}); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{`"><i>`, "gone"} {
		cluster.Apply(&state.Command{CreateVDI: &state.CreateVDI{Name: name, Size: 1 << 30}})
	}
	cluster.Apply(&state.Command{SetVDI: &state.SetVDI{Name: `"><i>`, Attributes: []state.Attribute{{Key: []byte("<i>"), Value: []byte("hidden-value")}}}})
	cluster.Apply(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "gone"}})
	o := &admin.Overview{Map: cluster.Node(0).Map(), Nodes: []manage.Node{{}}}
	for _, operates := range []bool{true, false} {
		var page strings.Builder
		if err := html().Execute(&page, newView(o, listing{}, admin.Viewer{Operates: operates})); err != nil || strings.Contains(page.String(), "<i>") {
			t.Fatal(err, page.String())
		}
		for _, text := range []string{"data-action", `"create"`, `"delete"`, `"undelete"`, `"drain"`, "hidden-value"} {
			if strings.Contains(page.String(), text) != operates {
				t.Errorf("operates %v: %s", operates, text)
			}
		}
	}
}

func TestTheExactNameIsFoundAmongMany(t *testing.T) {
	var many []manage.VDI
	for i := range 1000 {
		many = append(many, manage.VDI{Name: fmt.Sprintf("a%03dvm", i)})
	}
	many = append(many, manage.VDI{Name: "vm", Snapshots: make([]manage.Snapshot, 50)})
	if first := newFamily(many, nil, nil, listing{Query: "vm"}, admin.Viewer{}).Roots[0]; first.Name != "vm" || len(first.Newest()) != 50 {
		t.Errorf("%s with %d snapshots", first.Name, len(first.Newest()))
	}
}

func TestSnapshotsAreFound(t *testing.T) {
	base := manage.VDI{Name: "base", Snapshots: []manage.Snapshot{{ID: 1, Tag: "golden"}}}
	for id := range uint32(2 * snapshotsShown) {
		base.Snapshots = append(base.Snapshots, manage.Snapshot{ID: id + 2, Tag: fmt.Sprint("auto-", id)})
	}
	all := []manage.VDI{base, {Name: "golden"}}
	for query, want := range map[string]string{"base:golden": "base [1]", ":GOLD": "base [1]", "base:3": "base [3]", "golden": "golden []", "base:none": "", "19": ""} {
		got := ""
		for _, b := range newFamily(all, nil, nil, listing{Query: query}, admin.Viewer{}).Roots {
			var ids []uint32
			for _, s := range b.Newest() {
				ids = append(ids, s.ID)
			}
			got += fmt.Sprint(b.Name, " ", ids)
		}
		if got != want {
			t.Errorf("%s finds %q, not %q", query, got, want)
		}
	}
}

func TestLargeClusterShowsOnlyNodesInTrouble(t *testing.T) {
	cards := make([]card, 50)
	if shown, folded := fold(cards); len(shown) != 0 || len(folded) != 50 {
		t.Errorf("of 50 healthy nodes, %d are shown", len(shown))
	}
	cards[7].Drives, cards[40].Tone, cards[45].Drives = []drive{{Slow: true}}, bad, []drive{{}}
	if shown, folded := fold(cards); len(shown) != 2 || shown[0].Tone != bad || len(folded) != 48 {
		t.Errorf("%+v are shown", shown)
	}
}
