package watch

import (
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
)

func TestNamesStayText(t *testing.T) {
	const name = "$(touch x)\n.\r\n~!sh\x1b[2J"
	f := health.Finding{Key: health.Key{Code: health.MirrorBehind, Subject: health.Subject{Kind: health.KindMirror, Name: name}},
		Severity: health.Warning, Text: name, VDIs: []string{name}, VDICount: 1, Remedies: health.Advice(name)}
	var out strings.Builder
	p := Program{Args: []string{"sh", "-c", "env | grep ^SHEEP_HEALTH; cat"}, Stdout: &out, Limit: time.Minute}
	if err := p.Deliver(t.Context(), newReport(Change, Observation{Status: name, Findings: []health.Finding{f}}, []health.Finding{f}, nil)); err != nil {
		t.Fatal(err)
	}
	env, text, _ := strings.Cut(out.String(), "Cluster status:")
	if strings.Contains(env, "touch") || strings.Count(text, `$(touch x)\n.\r\n~!sh\x1b[2J`) != 5 {
		t.Errorf("the program got:\n%s", &out)
	}
}

func TestNothingEndsWhileNoNodeServes(t *testing.T) {
	before := []health.Finding{{Key: health.Key{Code: health.DriveFull}}}
	if r := newReport(Change, Observation{}, nil, before); len(r.Ended) > 0 {
		t.Errorf("ended: %v", r.Ended)
	}
}

func TestAnEndedFindingKeepsTheNameOfItsNode(t *testing.T) {
	before := briefsOf([]health.Finding{{Key: health.Key{Code: health.NodeDown, Subject: health.OfNode(1)}, About: "store3"}})
	var out strings.Builder
	newReport(Change, Observation{Serves: true}, nil, before).print(&out, output.Text)
	if !strings.Contains(out.String(), "node-down, store3") {
		t.Errorf("the report is:\n%s", &out)
	}
}

func TestAProgramThatHangsIsKilledWithItsChildren(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	p := Program{Args: []string{"sh", "-c", "(sleep 20; echo alive) & wait"}, Stdout: w, Limit: 100 * time.Millisecond}
	if err := p.Deliver(t.Context(), Report{}); err == nil || !strings.Contains(err.Error(), "killed after 100ms") {
		t.Errorf("got %v", err)
	}
	w.Close()
	if text, _ := io.ReadAll(r); len(text) > 0 {
		t.Error("the child outlived the program")
	}
}
