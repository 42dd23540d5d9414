package health_test

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
)

var update = flag.Bool("update", false, "rewrite testdata/records")

// judge assesses a scene as its node a would.
func (s *scene) judge() (health.Summary, []health.Finding) {
	f := monitor.FactsOf(s.m, &s.own, s.nodes, then)
	f.Security, f.CanLevel = s.security, s.canLevel
	for _, set := range s.mirrors {
		f.Mirrors = append(f.Mirrors, set.Facts())
	}
	v := health.Assess(f)
	return v.StatusLine(""), v.Explained()
}

// record is all that a status says of a scene.
func (s *scene) record() string {
	var b strings.Builder
	sum, findings := s.judge()
	fmt.Fprintf(&b, "%s: %s\n", sum.Is, sum.Text)
	if sum.Next != "" {
		fmt.Fprintf(&b, "next: %s\n", sum.Next)
	}
	for _, f := range findings {
		fmt.Fprintf(&b, "  %s: %s\n", strings.TrimSpace(fmt.Sprint(f.Severity, " ", f.Code, " ", f.Subject.Label())), f.Text)
		if f.VDICount > 0 {
			fmt.Fprintf(&b, "    VDIs: %s\n", f.Affected())
		}
		for _, r := range f.Remedies {
			var tags []string
			for _, op := range r.Steps {
				tags = append(tags, string(op.Kind))
			}
			if r.Loses {
				tags = append(tags, "LOSES")
			}
			for _, lost := range r.IfLost {
				tags = append(tags, "if "+lost.Label()+" is lost")
			}
			fmt.Fprintf(&b, "    [%s] %s\n", strings.Join(tags, ", "), r.Text)
		}
	}
	return b.String()
}

// TestRecords compares the status of each scene with its record. Scripts match some of these
// sentences, so read the difference after `go test -update`.
func TestRecords(t *testing.T) {
	defer func(was *time.Location) { time.Local = was }(time.Local)
	time.Local = time.UTC
	const file = "testdata/records"
	old, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var all string
	for _, name := range slices.Sorted(maps.Keys(scenes)) {
		record := "== " + name + "\n" + newScene(scenes[name]).record() + "\n"
		if all += record; !*update && !strings.Contains(string(old), record) {
			t.Errorf("this is not in %s; if it is right, run the test with -update:\n%s", file, record)
		}
	}
	if *update {
		if err := os.WriteFile(file, []byte(all), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

func TestHealthAboveAFill(t *testing.T) {
	for _, c := range []struct {
		scene, waiting string
		want           health.VDIHealth
	}{
		{"filling", "", health.VDIHealthy},
		{"fill stalled", "other", health.VDIHealthy},
		{"fill stalled", "vm", health.VDIPaused},
		{"fill given up", "vm", health.VDIDamaged},
	} {
		s := newScene(scenes[c.scene])
		f := monitor.FactsOf(s.m, &s.own, s.nodes, then)
		f.Waits = []health.Waiting{{Disk: c.waiting, For: "fill", Reads: 1}}
		if got := health.Assess(f).VDI(s.m.Working("vm")); got != c.want {
			t.Errorf("%+v: it is %v", c, got)
		}
	}
}

func TestShortStatusOffersTheZeros(t *testing.T) {
	s := newScene(scenes["fill given up"])
	f := health.Assess(monitor.FactsOf(s.m, &s.own, s.nodes, then)).Short()[0]
	if len(f.Remedies) != 2 || !strings.Contains(f.Remedies[1].Text, "--zeros vm`") {
		t.Errorf("the finding is %+v", f)
	}
}

func TestEveryCodeHasAScene(t *testing.T) {
	seen := map[health.Code]bool{}
	for name, change := range scenes {
		_, findings := newScene(change).judge()
		for _, f := range findings {
			if seen[f.Code] = true; len(f.Remedies) == 0 && f.Severity != health.Info && f.Code != health.ShuttingDown {
				t.Errorf("%s: %s has no remedy", name, f.Code)
			}
		}
	}
	for _, k := range health.Kinds {
		if !seen[k.Code] {
			t.Errorf("scenes_test.go needs a scene with %s", k.Code)
		}
	}
}

// discards matches the commands that give up data. A node that has not diverged joins a rescue
// without a loss, and Try permits a removal only if other copies exist.
var discards = regexp.MustCompile("`sheep (cluster recover force|cluster rescue( --undo[^`]*)?|vdi delete[^`]*|vdi fill --give-up[^`]*)`|discards")

func TestARemedyThatDiscardsDataSaysSo(t *testing.T) {
	for name, change := range scenes {
		_, findings := newScene(change).judge()
		for _, f := range findings {
			for i, r := range f.Remedies {
				if r.Loses != discards.MatchString(r.Text) {
					t.Errorf("%s: %s: loses is %v: %s", name, f.Code, r.Loses, r.Text)
				}
				if i > 0 && f.Remedies[i-1].Loses && !r.Loses {
					t.Errorf("%s: %s: a remedy with a loss comes before %q", name, f.Code, r.Text)
				}
			}
		}
	}
}
