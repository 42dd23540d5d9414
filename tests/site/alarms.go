package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// An ERROR line, a mail and an alert each call a person. A planned day must have none of them, and
// a trouble that needs a person must have all three.

const (
	// alertAfter replaces the waits of 2 to 60 minutes in alerts.yml, which no day here would last.
	alertAfter = time.Minute
	// mailAfter is how long the watcher takes to report a change.
	mailAfter = time.Minute
)

// planned are the steps in which nothing fails.
var planned = []string{"stop-and-start", "migrate", "fail-migration", "save-and-restore", "hot-plug", "probe",
	"resize", "roll-back", "restore-now", "restart-servers", "reboot", "maintenance"}

// alertOfAbsence matches what a maintenance rightly fires while some node keeps crashing.
var alertOfAbsence = regexp.MustCompile(`alertname="(CopiesMissing|LossNotSurvived|MajorityAtRisk)"`)

// sharePrometheus gives the hosts Prometheus, with the alerts of this tree.
func (s *site) sharePrometheus() {
	s.need(s.rig(`. tests/e2e/lib/lib-prometheus.sh && cd "$W" && need_prometheus && rm -f prometheus_*.deb &&
		cp "$(command -v prometheus)" "$(command -v promtool)" share`))
	rules, err := os.ReadFile(filepath.Join(s.repo, "scripts", "monitoring", "alerts.yml"))
	s.need(err)
	rules = regexp.MustCompile(`(?m)for: \d+m$`).ReplaceAll(rules, []byte("for: "+alertAfter.String()))
	s.need(os.WriteFile(s.path("share", "alerts.yml"), rules, 0o644))
}

// startPrometheus runs it on the standby, which no trouble takes down.
func (s *site) startPrometheus() {
	s.nodes[0].must("sheep access metrics everybody")
	targets := strings.ReplaceAll(allNodes+",", ",", ":7000, ")
	s.standby.write("/etc/prometheus.yml",
		"global: {scrape_interval: 5s, evaluation_interval: 5s}",
		"rule_files: [/srv/share/alerts.yml]",
		"scrape_configs: [{job_name: sheepdog, static_configs: [{targets: ["+targets+"]}]}]")
	s.standby.must("systemd-run -u prometheus /srv/share/prometheus --config.file /etc/prometheus.yml " +
		"--storage.tsdb.path /var/lib/prometheus --web.listen-address 127.0.0.1:9090")
	s.need(s.within(time.Minute, func() error {
		up, err := s.query("up == 1")
		if err == nil && len(up) != len(s.nodes) {
			err = fmt.Errorf("only these nodes are scraped: %q", up)
		}
		return err
	}))
}

func (s *site) query(expression string) (series []string, err error) {
	out, err := s.standby.look("/srv/share/promtool query instant http://127.0.0.1:9090 '%s'", expression)
	return linesWith(out, "=>"), err
}

func linesWith(text, part string) []string {
	return slices.DeleteFunc(strings.Split(text, "\n"), func(line string) bool { return !strings.Contains(line, part) })
}

// alarms are all that has called a person since some time.
type alarms struct{ errors, mails, alerts []string }

// alarmsSince leaves out the alerts that were pending or firing before.
func (s *site) alarmsSince(begin time.Time) (a alarms) {
	for _, h := range s.hosts {
		log, err := h.look("journalctl -u 'sheep*' --since @%d", begin.Unix())
		s.need(err)
		a.errors = append(a.errors, linesWith(log, "level=ERROR")...)
		a.mails = append(a.mails, linesWith(log, "msg=reported ")...)
	}
	var err error
	a.alerts, err = s.query(fmt.Sprintf(`max_over_time(ALERTS{alertstate="firing"}[%.0fs]) unless ignoring (alertstate) ALERTS offset %.0[1]fs`,
		time.Since(begin).Seconds()+1))
	s.need(err)
	return a
}

// expectQuiet is called before a day. Its result judges that day afterwards.
func (s *site) expectQuiet(e entry) (judge func()) {
	hasGhost := func(g *guest) bool { return g.ghost != nil } // which rightly gets errors
	if e.trouble != nil || !slices.Contains(planned, e.step.name) || slices.ContainsFunc(s.guests, hasGhost) {
		return func() { s.lastNoise = time.Now() }
	}
	warnings := s.warnings()
	if rest := mailAfter - time.Since(s.lastNoise); rest > 0 {
		s.sleep(rest)
		warnings = append(warnings, s.warnings()...)
	}
	begin := time.Now()
	return func() {
		a := s.alarmsSince(begin)
		if slices.Contains(warnings, "node-crashing") {
			a.alerts = slices.DeleteFunc(a.alerts, alertOfAbsence.MatchString)
		}
		if len(warnings) > 0 { // the end of an earlier day's warning is reported too
			a.mails, s.lastNoise = nil, time.Now()
			s.log.announce("a warning has lasted from an earlier day, so mails are not judged")
		}
		if all := slices.Concat(a.errors, a.mails, a.alerts); len(all) > 0 {
			s.failf("a planned day has called for a person:\n%s", strings.Join(all, "\n"))
			s.lastNoise = time.Now()
		}
		s.tally.quietDays.Add(1)
	}
}

// warnings returns the codes of the findings that are more than information.
func (s *site) warnings() (codes []string) {
	var st status
	s.need(s.nodes[0].ask(&st, "sheep cluster info --json"))
	for _, f := range st.Findings {
		if f.Severity != "info" {
			codes = append(codes, f.Code)
		}
	}
	return codes
}

// awaitAlarms returns when the loss of copies has raised each kind of alarm.
func (s *site) awaitAlarms(begin time.Time) {
	ofCopies := func(mail string) bool { return strings.Contains(mail, "copies-missing") }
	if err := s.within(alertAfter+recoveryMax, func() error {
		s.sleep(10 * time.Second) // each look starts several large programs
		a := s.alarmsSince(begin)
		if len(a.errors) == 0 || len(a.alerts) == 0 || !slices.ContainsFunc(a.mails, ofCopies) {
			return fmt.Errorf("it has %d ERROR lines, the mails %q, and the alerts %q", len(a.errors), a.mails, a.alerts)
		}
		s.log.announce("the operator is called by:\n%s", strings.Join(slices.Concat(a.errors[:1], a.mails, a.alerts), "\n"))
		return nil
	}); err != nil {
		s.failf("a lasting trouble does not call for a person: %v", err)
	}
}
