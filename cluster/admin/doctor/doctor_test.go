package doctor

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// The tests of package admin provoke the checks in running clusters.

func TestEveryCheckIsDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/monitoring.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range Names() {
		if !strings.Contains(string(page), "\n| `"+name+"` |") {
			t.Errorf("monitoring.md has no row for %s", name)
		}
	}
}

func TestBackupsThatAreLateOrExempt(t *testing.T) {
	now, m := time.Now(), state.New()
	m.Raised, m.VDIs = state.OldestLevel, []*state.VDI{
		{Name: "late", LastBackup: now.Add(-27 * time.Hour)},
		{Name: "recent", LastBackup: now.Add(-25 * time.Hour)},
		{Name: "exempt", Settings: map[string]string{state.BackupSetting: "false"}},
		{Name: "snapshot", State: state.Frozen},
	}
	e := &examiner{Facts: &Facts{Time: now, Map: m, Status: manage.Status{Findings: health.Assess(health.Facts{Now: now, Map: m}).Explained()}}}
	if e.backups(); len(e.result.Findings) != 1 || !strings.HasSuffix(e.result.Findings[0].Text, "26 hours: late") {
		t.Errorf("%+v", e.result)
	}
}

func TestOpenBackupsOnAMachineWithoutANode(t *testing.T) {
	dirs := []manage.OpenBackups{{Path: "/known"}, {Path: "/here", Data: true}}
	report := manage.DoctorReport{OK: true, Nodes: []manage.Examination{{OpenBackups: dirs[:1]}},
		Checks: []manage.DoctorCheck{{Name: Backups, Severity: manage.SeverityOK, Summary: "fine"}}}
	AddOpenBackups(&report, "vault", dirs)
	if c := report.Checks[0]; report.OK || c.Severity != warning || len(c.Findings) != 1 || c.Findings[0].Text != "all users of vault can read the backups in /here" {
		t.Errorf("%+v", report)
	}
}

func TestTwoMachinesWithOneName(t *testing.T) {
	e := &examiner{Facts: &Facts{Map: &state.Map{Nodes: []*state.Node{
		{ID: 0, Name: "a", Boot: "1", Up: true},
		{ID: 1, Name: "a", Boot: "1", Up: true},
		{ID: 2, Name: "a", Boot: "2"},
		{ID: 3, Name: "A", Boot: "3", Up: true},
		{ID: 4, Name: "b", Boot: "4", Up: true},
	}}}}
	if e.status(); len(e.result.Findings) != 1 || !strings.Contains(e.result.Findings[0].Text, "nodes 0 and 3") {
		t.Errorf("%+v", e.result)
	}
}

func TestSpaceWarningsAreFindings(t *testing.T) {
	low := health.Finding{Key: health.Key{Code: health.SpaceLow}, Severity: health.Warning, Text: "100% is provisioned"}
	e := &examiner{Facts: &Facts{Status: manage.Status{Space: new(manage.Space), Findings: []health.Finding{low}}}}
	if e.space(); e.result.Severity != warning || e.result.Findings[0].Text != "100% is provisioned" {
		t.Errorf("%+v", e.result)
	}
}

func TestMirrorsThatNeedAttention(t *testing.T) {
	for condition, want := range map[manage.MirrorCondition]manage.Severity{
		manage.MirrorOK: manage.SeverityOK, manage.MirrorReady: note, manage.MirrorLagging: warning, manage.MirrorDiverged: problem,
	} {
		sets := []manage.MirrorStatus{{Condition: condition, Lag: new(12.5)}}
		e := &examiner{Facts: &Facts{Status: manage.Status{Mirrors: sets}}, result: manage.DoctorCheck{Severity: manage.SeverityOK}}
		if sets[0].Troubled() {
			code := map[manage.Severity]health.Code{warning: health.MirrorBehind, problem: health.MirrorDiverged}[want]
			e.Status.Findings = []health.Finding{{Key: health.Key{Code: code}, Severity: code.Kind().Severity}}
		}
		if summary := e.mirrors(); e.result.Severity != want || want == manage.SeverityOK && summary != "1 set, with a lag of at most 13s" {
			t.Errorf("%s: %q, %+v", condition, summary, e.result)
		}
	}
}

func TestASlowAnswerIsNoClockSkew(t *testing.T) {
	e := &examiner{Facts: &Facts{Map: state.New(), Nodes: make([]manage.Node, 2), Exams: []manage.Examination{{}, {ClockOffset: 1.2, ClockError: 1.3}}}}
	if e.clocks(); len(e.result.Findings) > 0 {
		t.Errorf("%+v", e.result)
	}
}

func TestTwoNetworksOnOneInterface(t *testing.T) {
	e := &examiner{Facts: &Facts{Map: state.New(), Nodes: []manage.Node{{Self: &manage.Self{Networks: new(manage.Networks)}}},
		Exams: []manage.Examination{{Interfaces: map[string]string{"10.0.0.1": "eth0", "10.1.0.1": "eth0", "10.2.0.1": "eth1"}}}}}
	if e.networks(); len(e.result.Findings) != 1 || !strings.Contains(e.result.Findings[0].Text, "10.0.0.1 and 10.1.0.1 on the same interface eth0") {
		t.Errorf("%+v", e.result)
	}
}

func TestEachNetworkHasItsOwnMTU(t *testing.T) {
	f := &Facts{Nodes: []manage.Node{{Host: "a", Port: 7, VNodes: 1}, {Host: "b", Port: 7, VNodes: 1, PeerAddrs: &[]string{"10.1.0.2:7"}}},
		Exams: []manage.Examination{{Links: []manage.LinkProbe{{Peer: "b:7", Path: "10.1.0.2:7", MTU: 9000}, {Peer: "b:7", MTU: 1500}}}}}
	e := &examiner{Facts: f}
	if summary := e.mtu(); len(e.result.Findings) > 0 || !strings.Contains(summary, "on peer network 1, 9000") {
		t.Errorf("%q, %+v", summary, e.result)
	}
}

// Node b has a slow card, one file system, a tunnel, and no peer address.
func TestWitnessIsExempt(t *testing.T) {
	findings := func(check func(*examiner) string, vnodes int, sync float64) []manage.Finding {
		m := state.New()
		m.Raised = state.NewestLevel
		e := &examiner{Facts: &Facts{Map: m,
			Nodes: []manage.Node{
				{Host: "a", Port: 7, VNodes: 1, Self: &manage.Self{Networks: new(manage.Networks)}},
				{Host: "b", Port: 7, VNodes: vnodes, Self: new(manage.Self)}},
			Exams: []manage.Examination{
				{Addr: "a:7", Links: []manage.LinkProbe{{Peer: "b:7", MTU: 1500}}},
				{Addr: "b:7", Links: []manage.LinkProbe{{Peer: "a:7", MTU: 1420}},
					Drives: []manage.DriveProbe{{Path: "/sheep", MountPoint: "/", FileSystem: "ext4", Sync: &sync}}}}}}
		check(e)
		return e.result.Findings
	}
	for words, check := range map[string]func(*examiner) string{
		"to sync a block": (*examiner).driveSync, "root file system": (*examiner).fileSystems,
		"different MTUs": (*examiner).mtu, "for lack of a peer address": (*examiner).networks,
	} {
		if all := findings(check, 1, 0.1); len(all) != 1 || !strings.Contains(all[0].Text, words) {
			t.Errorf("a node with data: %+v, want %q", all, words)
		}
		if all := findings(check, 0, 0.1); len(all) > 0 {
			t.Errorf("a witness: %+v", all)
		}
	}
	if all := findings((*examiner).driveSync, 0, syncProblem); len(all) != 1 {
		t.Errorf("a witness whose drive is too slow for raft: %+v", all)
	}
}

func TestOnlyLostVotesSpeakAgainstAWitnessFileSystem(t *testing.T) {
	for _, c := range []struct {
		fileSystem, option string
		want               int
	}{{"overlay", "", 0}, {"btrfs", "", 0}, {"ext4", "data=journal", 0}, {"tmpfs", "", 1}, {"ext4", "nobarrier", 1}} {
		drive := manage.DriveProbe{Path: "/sheep", MountPoint: "/sheep", FileSystem: c.fileSystem, Options: []string{c.option}}
		e := &examiner{Facts: &Facts{Nodes: []manage.Node{{Host: "b", Port: 7, Self: new(manage.Self)}},
			Exams: []manage.Examination{{Addr: "b:7", Drives: []manage.DriveProbe{drive}}}}}
		if e.fileSystems(); len(e.result.Findings) != c.want {
			t.Errorf("%+v: %+v", c, e.result.Findings)
		}
	}
}

func TestRemediesSuitTheFileSystem(t *testing.T) {
	e := &examiner{Facts: &Facts{Nodes: []manage.Node{{Host: "b", Port: 7, Self: new(manage.Self)}},
		Exams: []manage.Examination{{Addr: "b:7", Drives: []manage.DriveProbe{{FileSystem: "ext4", NeedsJournal: true}},
			OpenBackups: []manage.OpenBackups{{Path: "/local"}, {Path: "/share", SMB: true}}}}}}
	e.fileSystems()
	e.openBackups()
	for i, want := range []string{"tune2fs -j", "chmod o= /local", "dir_mode=0700"} {
		if all := e.result.Findings; len(all) != 3 || !strings.Contains(all[i].Next, want) {
			t.Fatalf("%+v", all)
		}
	}
}
