package admin_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/admin/admintest"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// expectFindings runs the doctor. Each of want is "SEVERITY CHECK: TEXT", where TEXT is a part of a
// finding or of the summary.
func expectFindings(t *testing.T, ctx context.Context, c *manage.Client, want ...string) manage.DoctorReport {
	t.Helper()
	report, err := c.Doctor(ctx, manage.DoctorRequest{})
	if err != nil {
		t.Fatal(err)
	}
	var lines []string
	for _, check := range report.Checks {
		lines = append(lines, fmt.Sprintf("%s %s: %s", check.Severity, check.Name, check.Summary))
		for _, f := range check.Findings {
			if lines = append(lines, fmt.Sprintf("%s %s: %s", f.Severity, check.Name, f.Text)); f.Next == "" {
				t.Errorf("%q has no next step", f.Text)
			}
		}
	}
next:
	for _, w := range want {
		head, text, _ := strings.Cut(w, ": ")
		for _, line := range lines {
			if strings.HasPrefix(line, head) && strings.Contains(line, text) {
				continue next
			}
		}
		t.Errorf("no %q in\n%s", w, strings.Join(lines, "\n"))
	}
	return report
}

func TestDoctorFindsFaultsOfACluster(t *testing.T) {
	world.Run(t, world.Options{Groups: 4, Secure: true}, func(t *testing.T, w *world.World) {
		c := w.Machine(0).Admin()
		expect := func(want ...string) manage.DoctorReport {
			t.Helper()
			return expectFindings(t, w.Ctx, c, want...)
		}
		if report := expect("ok round-trip: at most", "ok throughput: at least", "ok drive-sync: at most", "ok certificates: the first expires"); !report.OK {
			t.Errorf("a sound cluster: %+v", report.Checks)
		}

		w.Create("vm", 4<<20)
		w.Machine(1).Disk("vm")
		w.Machine(2).Disturb(func(op, _ string) error {
			if op == "sync" {
				time.Sleep(40 * time.Millisecond)
			}
			return nil
		})
		if expect("warning backups: 1 VDI has no backup: vm", "warning restarts: n1:7000 disconnects the clients of vm", "warning drive-sync: of n2:7000 takes 40 ms").OK {
			t.Error("a report with warnings is OK")
		}
		w.Machine(2).Disturb(nil)

		w.Net.Slow("n1", 10<<20)
		expect("warning throughput: n1:7000 receives only")
		w.Net.Slow("n1", 0)
		w.Net.Latency(func(string, string) time.Duration { return 10 * time.Millisecond })
		expect("warning round-trip: takes 20 ms")
		w.Net.Latency(func(string, string) time.Duration { return 100 * time.Microsecond })

		w.Machine(2).Kill()
		w.Until(time.Minute, "the node is down", func() bool {
			st, _ := c.Status(w.Ctx)
			return st.Is == manage.Degraded
		})
		expect("warning status: n2:7000 was not examined", "warning restarts: guests would pause", "warning redundancy: ", "ok round-trip: at most")
	})
}

func TestDoctorFindsLostLargePackets(t *testing.T) {
	world.Run(t, world.Options{Groups: 4}, func(t *testing.T, w *world.World) {
		w.Net.Narrow("n1", "n0", 1500)
		expectFindings(t, w.Ctx, w.Machine(0).Admin(), "problem mtu: small packets from n1:7000 reach n0:7000",
			"warning security: anyone who can reach")

		w.Net.Narrow("n0", "n1", 1500)
		w.Create("vm", 16<<20)
		if _, err := w.Machine(0).Disk("vm").WriteAt(make([]byte, 16<<20), 0); err != nil {
			t.Fatal(err)
		}
		w.Until(time.Minute, "a detour avoids the fault", func() bool { return len(w.Machine(0).Node().Detours()) > 0 })
		expectFindings(t, w.Ctx, w.Machine(0).Admin(), "problem mtu: small packets from n1:7000 reach n0:7000")
	})
}

// The links carry 100 MB/s, so an unbounded burst or a second probe at the same time would show.
func TestDoctorDisturbsNoGuest(t *testing.T) {
	world.Run(t, world.Options{Groups: 4}, func(t *testing.T, w *world.World) {
		w.Create("vm", 4<<20)
		disk := w.Program("guest").Disk("vm")
		for _, m := range w.Machines() {
			w.Net.Slow(m.Host, 100<<20)
		}
		done := make(chan struct{})
		go func() {
			defer close(done)
			if _, err := w.Machine(0).Admin().Doctor(w.Ctx, manage.DoctorRequest{}); err != nil {
				t.Error(err)
			}
		}()
		for writes := 0; ; writes++ {
			start := time.Now()
			if _, err := disk.WriteAt(make([]byte, 4096), 0); err != nil || time.Since(start) > 100*time.Millisecond {
				t.Errorf("a write took %v: %v", time.Since(start), err)
			}
			select {
			case <-done:
				if writes < 10 {
					t.Errorf("only %d writes ran beside the doctor", writes)
				}
				return
			case <-time.After(10 * time.Millisecond):
			}
		}
	})
}

// oddNode is a node with the faults that a test cannot give to its own machine.
type oddNode struct {
	admin.LocalNode
	odd bool
}

func (n oddNode) Self() manage.Self {
	self := n.LocalNode.Self()
	if n.odd {
		self.Version = "other"
		self.Certificates = []manage.Expiry{{Of: "nbd", Until: time.Now().Add(72 * time.Hour)}, {Of: "node", Until: time.Now().Add(-72 * time.Hour)}}
	}
	return self
}

func (n oddNode) Now() time.Time {
	if n.odd {
		return time.Now().Add(-10 * time.Minute)
	}
	return time.Now()
}

func (n oddNode) MTU(context.Context, string) int {
	if n.odd {
		return 9000
	}
	return 1500
}

func (n oddNode) Examine(_ context.Context, x *manage.Examination, _ bool) {
	if n.odd {
		x.OpenFiles = 1024
		x.Drives = []manage.DriveProbe{{Path: "/a", FileSystem: "tmpfs"}, {Path: "/b", FileSystem: "ext4", Options: []string{"nobarrier"}}}
	}
}

func (oddNode) Options() map[string]any    { return map[string]any{"zone": "rack"} }
func (oddNode) Log(context.Context) []byte { return []byte("a line of the log") }

// startOdd starts three nodes, and returns a client of the first, which is odd.
func startOdd(t *testing.T) (*admintest.Cluster, *manage.Client) {
	var listeners []net.Listener
	var addrs []string
	for range 3 {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		listeners, addrs = append(listeners, l), append(addrs, l.Addr().String())
	}
	cluster := admintest.New(addrs...)
	for i, l := range listeners {
		n := oddNode{cluster.Node(i), i == 0}
		s := admin.New(n, admin.Config{Features: admin.Features{Machine: n}, Logger: slog.New(slog.DiscardHandler)})
		go s.Serve(l)
		t.Cleanup(func() { s.Shutdown(t.Context()) })
	}
	c := manage.NewClient(addrs[0])
	t.Cleanup(c.Close)
	return cluster, c
}

func TestDoctorFindsFaultsOfAMachine(t *testing.T) {
	_, c := startOdd(t)
	expectFindings(t, t.Context(), c, "note status: ", "warning mtu: 9000 on "+c.Addr()) // before the format
	format(t, c, 3)
	expectFindings(t, t.Context(), c, "problem clocks: the clock of "+c.Addr()+" is 10 minutes behind", "warning versions: other on "+c.Addr(),
		"warning open-files: only 1024", "warning certificates: expires in 3 days", "problem certificates: expired 3 days ago",
		"problem file-systems: is on tmpfs", "problem file-systems: mounted with nobarrier")
	if _, metrics := call(t, c, "GET /metrics", ""); !bytes.Contains(metrics, []byte(`sheepdog_doctor_findings{check="file-systems",severity="problem"} 2`)) {
		t.Error("the metrics lack the findings")
	}
	report, err := c.Doctor(t.Context(), manage.DoctorRequest{Skip: []string{"throughput"}})
	if err != nil || report.Nodes[0].Links[0].BytesPerSec != 0 || strings.Contains(fmt.Sprint(report.Checks), "throughput") {
		t.Errorf("a skipped check: %+v, %v", report, err)
	}
	if _, err := c.Doctor(t.Context(), manage.DoctorRequest{Skip: []string{"clock"}}); err == nil || !strings.Contains(err.Error(), "clocks") {
		t.Errorf("an unknown check: %v", err)
	}
}

// The end-to-end test s95-doctor searches the bundle of a secure cluster.
func TestBundle(t *testing.T) {
	cluster, c := startOdd(t)
	format(t, c, 3)
	const secret = "a password in an attribute"
	cluster.Apply(&state.Command{CreateVDI: &state.CreateVDI{Name: "vm", Size: 1 << 20}})
	if _, err := c.SetAttribute(t.Context(), manage.SetAttributeRequest{Name: "vm", Key: "k", Value: new(secret)}); err != nil {
		t.Fatal(err)
	}
	cluster.Kill(2)
	var archive bytes.Buffer
	if err := c.Bundle(t.Context(), &archive, 0); err != nil {
		t.Fatal(err)
	}
	zip, err := gzip.NewReader(&archive)
	if err != nil {
		t.Fatal(err)
	}
	var all strings.Builder
	for files := tar.NewReader(zip); ; {
		h, err := files.Next()
		if err == io.EOF {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		all.WriteString(h.Name + "\n")
		io.Copy(&all, files)
	}
	for _, want := range []string{"doctor.json", `"name": "vm"`, `"rebuildAfter"`, "log.txt\na line of the log", `"zone": "rack"`, "heap.pprof", "sheepdog_lease"} {
		if !strings.Contains(all.String(), want) {
			t.Errorf("the bundle lacks %s", want)
		}
	}
	if strings.Contains(all.String(), secret) || strings.Contains(all.String(), base64.StdEncoding.EncodeToString([]byte(secret))) {
		t.Error("the bundle has the value of an attribute")
	}
}
