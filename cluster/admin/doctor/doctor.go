// Package doctor finds common mistakes in the setup of a cluster, for `sheep cluster doctor`.
//
// A [Doctor] probes the machines and the network, and [Judge] compares the measurements with the
// limits. What needs no probe is a finding of package health, which the checks only relay. To add a
// check, write a method of examiner, and add it to the table checks and to
// docs/reference/monitoring.md.
package doctor

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// Facts are what the checks look at.
type Facts struct {
	Time   time.Time
	Map    *state.Map
	Status manage.Status
	Nodes  []manage.Node
	Needed map[state.NodeID]string // why guests would pause if a node stopped now
	Exams  []manage.Examination    // in the order of Nodes
}

// The checks that put a load on nodes. If they are skipped, so are their measurements.
const (
	throughput = "throughput"
	driveSync  = "drive-sync"
)

// Backups is the check to which AddOpenBackups adds.
const Backups = "backups"

// check reports its findings to the examiner, and returns a summary for when there are none.
type check struct {
	name string
	run  func(*examiner) string
}

var checks = []check{
	{"status", (*examiner).status},
	{"clocks", (*examiner).clocks},
	{"networks", (*examiner).networks},
	{"mtu", (*examiner).mtu},
	{"round-trip", (*examiner).roundTrip},
	{throughput, (*examiner).throughput},
	{driveSync, (*examiner).driveSync},
	{"file-systems", (*examiner).fileSystems},
	{"space", (*examiner).space},
	{"open-files", (*examiner).openFiles},
	{"versions", (*examiner).versions},
	{"security", (*examiner).security},
	{"certificates", (*examiner).certificates},
	{"redundancy", (*examiner).redundancy},
	{"restarts", (*examiner).restarts},
	{Backups, (*examiner).backups},
	{"mirrors", (*examiner).mirrors},
}

// Names lists the checks.
func Names() (names []string) {
	for _, c := range checks {
		names = append(names, c.name)
	}
	return names
}

// CheckNames refuses a name that is not that of a check.
func CheckNames(names []string) error {
	for _, name := range names {
		if !slices.Contains(Names(), name) {
			return manage.Malformed("unknown check %.40q: use one of %s", name, strings.Join(Names(), ", "))
		}
	}
	return nil
}

// Judge runs all checks that are not in skip.
func Judge(f *Facts, skip []string) manage.DoctorReport {
	report := manage.DoctorReport{OK: true, Time: f.Time, Nodes: f.Exams, Checks: []manage.DoctorCheck{}}
	for _, c := range checks {
		if slices.Contains(skip, c.name) {
			continue
		}
		e := &examiner{Facts: f, result: manage.DoctorCheck{Name: c.name, Severity: manage.SeverityOK}}
		if summary := c.run(e); len(e.result.Findings) == 0 {
			e.result.Summary = summary
		}
		report.Checks = append(report.Checks, e.result)
		report.OK = report.OK && !e.result.Severity.Exceeds(note)
	}
	return report
}

const (
	note    = manage.SeverityNote
	warning = manage.SeverityWarning
	problem = manage.SeverityProblem
)

const notMeasured = "nothing to measure"

// examiner collects the findings of one check.
type examiner struct {
	*Facts
	result manage.DoctorCheck
}

func (e *examiner) found(severity manage.Severity, next, format string, args ...any) {
	text := e.Status.Names.Spell(fmt.Sprintf(format, args...))
	e.result.Findings = append(e.result.Findings, manage.Finding{Severity: severity, Text: text, Next: next})
	if severity.Exceeds(e.result.Severity) {
		e.result.Severity = severity
	}
}

// examined iterates over the nodes that returned their measurements.
func (f *Facts) examined(yield func(*manage.Node, *manage.Examination) bool) {
	for i := range f.Exams {
		if f.Exams[i].Fault == "" && !yield(&f.Nodes[i], &f.Exams[i]) {
			return
		}
	}
}

// label names the node at an address.
func (f *Facts) label(addr string) string {
	for i := range f.Nodes {
		if f.Nodes[i].Addr() == addr {
			return f.Nodes[i].Title()
		}
	}
	return addr
}

// namesMax bounds how many names a finding lists.
const namesMax = 8

func list(names []string) string { return units.Some(names, namesMax) }

// span writes a number of seconds with a suitable unit.
func span(seconds float64) string { return health.Span(time.Duration(seconds * float64(time.Second))) }
