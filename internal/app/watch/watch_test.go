package watch

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
)

// script is a cluster whose findings follow a timetable, and a program that fails at times.
type script struct {
	findings func(second int) string // codes; one that ends in ! is critical, in ? acknowledged, in . expected
	fails    func(second int) bool
	repeat   time.Duration
	stops    []int // the seconds at which the watcher stops; it starts again after all but the last
	state    string
}

// from returns a timetable of alternating seconds and findings.
func from(table ...any) func(int) string {
	return func(second int) (codes string) {
		for row := range slices.Chunk(table, 2) {
			if row[0].(int) <= second {
				codes = row[1].(string)
			}
		}
		return codes
	}
}

func (s script) run(t *testing.T) (calls []string) {
	start, path := time.Now(), filepath.Join(t.TempDir(), "new", "state")
	if s.state != "" {
		path = filepath.Join(t.TempDir(), "state")
		os.WriteFile(path, []byte(s.state), 0o600)
	}
	second := func() int { return int(time.Since(start) / time.Second) }
	cfg := Config{State: path, Settle: DefaultSettle, Repeat: s.repeat, Log: slog.New(slog.DiscardHandler)}
	cfg.Poll = func(context.Context, Members) Observation {
		o := Observation{Serves: true}
		for word := range strings.FieldsSeq(s.findings(second())) {
			f := health.Finding{Severity: health.Warning, Since: time.Now(), Text: fmt.Sprint("it is ", second())}
			if rest, ok := strings.CutSuffix(word, "?"); ok {
				word, f.Acknowledged = rest, new(health.Acknowledgement)
			}
			if rest, ok := strings.CutSuffix(word, "."); ok {
				word, f.Severity, f.Expected = rest, health.Info, true
			}
			code, critical := strings.CutSuffix(word, "!")
			if f.Code = health.Code(code); critical {
				f.Severity = health.Critical
			}
			o.Findings = append(o.Findings, f)
		}
		return o
	}
	cfg.Deliver = func(_ context.Context, r Report) error {
		call := fmt.Sprintf("%d %s %s: %s", second(), r.Reason, r.Severity, r.Summary)
		for _, f := range r.Ended {
			call += " -" + string(f.Code)
		}
		if calls = append(calls, call); s.fails != nil && s.fails(second()) {
			return errors.New("no mail")
		}
		return nil
	}
	for _, stop := range s.stops {
		ctx, cancel := context.WithDeadline(t.Context(), start.Add(time.Duration(stop)*time.Second-time.Millisecond))
		if err := Run(ctx, cfg); err != nil {
			t.Fatal(err)
		}
		cancel()
		time.Sleep(time.Millisecond)
	}
	return calls
}

func TestReports(t *testing.T) {
	before := func(end int) func(int) bool { return func(s int) bool { return s < end } }
	const savedA = `{"sheepdogWatch":1,"findings":[{"code":"a","severity":"warning"}],"time":"2099-01-01T00:00:00Z","members":{}}`
	for name, c := range map[string]struct {
		script
		want string
	}{
		"a healthy cluster is silent": {script{findings: from(), stops: []int{900}}, ""},
		"a short finding is silent":   {script{findings: from(100, "a", 130, ""), stops: []int{900}}, ""},
		"a finding, and the recovery": {script{findings: from(100, "a", 200, "", 220, "a", 300, ""), stops: []int{900}},
			"130 change warning: a|330 change ok: no findings -a"},
		"the severity counts, the order does not": {script{findings: from(0, "a b", 100, "b a", 200, "b a!"), stops: []int{900}},
			"30 change warning: a, b|230 change critical: b, a"},
		"a finding that flaps hides no other": {script{stops: []int{900}, findings: func(s int) string { return []string{"a!", "a! b"}[s/20%2] }},
			"120 change critical: a"},
		"retries have the newest set": {script{findings: from(0, "a", 70, "b"), fails: before(200), stops: []int{900}},
			"30 change warning: a|60 change warning: a|120 change warning: b|240 change warning: b"},
		"a failed report may have arrived": {script{findings: from(0, "a", 40, ""), fails: before(50), stops: []int{40, 900}},
			"30 change warning: a|70 change ok: no findings"},
		"an acknowledgement is silent, and its end is not": {script{findings: from(0, "a", 100, "a?", 300, "a"), stops: []int{200, 900}},
			"30 change warning: a|330 change warning: a"},
		"a finding that is acknowledged in time is never reported": {script{findings: from(0, "a", 20, "a?", 300, ""), stops: []int{900}}, ""},
		"an acknowledged finding hides no other": {script{findings: from(0, "a!", 100, "a!?", 200, "a!? b", 300, "a!?", 400, ""), stops: []int{900}},
			"30 change critical: a|230 change warning: b|330 change ok: only acknowledged findings -b|430 change ok: no findings -a"},
		"information is silent":         {script{findings: from(100, "a.", 300, ""), stops: []int{900}}, ""},
		"information delays no warning": {script{findings: from(0, "a", 20, "a b.", 200, "a"), stops: []int{900}}, "30 change warning: a"},
		"information withholds no all-clear": {script{findings: from(0, "a", 100, "b.", 300, ""), stops: []int{900}},
			"30 change warning: a|130 change ok: only information -a"},
		"what overstays is reported, and so is its end": {script{findings: from(0, "a.", 100, "a", 200, "a.", 300, ""), stops: []int{900}},
			"130 change warning: a|330 change ok: no findings -a"},
		"a maintenance does not end a standing warning": {script{stops: []int{900},
			findings: from(0, "loss-not-survived", 100, "quorum-at-risk.", 300, "loss-not-survived")}, "30 change warning: loss-not-survived"},
		"a restart repeats nothing": {script{findings: from(0, "a"), stops: []int{100, 900}}, "30 change warning: a"},
		"a recovery during a restart": {script{findings: from(0, "a", 100, ""), stops: []int{100, 900}},
			"30 change warning: a|130 change ok: no findings -a"},
		"repeats outlast a restart": {script{findings: from(700, "a"), repeat: 5 * time.Minute, stops: []int{200, 1100}},
			"30 repeat ok: no findings|330 repeat ok: no findings|630 repeat ok: no findings|730 change warning: a|1030 repeat warning: a"},
		"a report from the future": {script{findings: from(0, "a"), repeat: time.Hour, state: savedA, stops: []int{900}}, "30 repeat warning: a"},
		"a damaged state file":     {script{findings: from(), state: savedA[:30], stops: []int{900}}, "30 change ok: no findings"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if got := strings.Join(c.run(t), "|"); got != c.want {
					t.Errorf("got  %s\nwant %s", got, c.want)
				}
			})
		})
	}
}

func FuzzParseState(f *testing.F) {
	f.Add([]byte(`{"sheepdogWatch":1,"findings":[{"code":"a","subject":{"kind":"node","node":2}}],"unsure":true,"members":{"addrs":["a:1"]}}`))
	f.Add([]byte(`{"sheepdogWatch":2}`))
	f.Add([]byte(`null`))
	f.Fuzz(func(t *testing.T, text []byte) {
		if s, err := parseState(text); err == nil && (s.Format != stateFormat || s.Time.After(time.Now())) {
			t.Errorf("accepted %+v", s)
		}
	})
}
