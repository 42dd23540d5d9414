package admin

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/admin/doctor"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

// Machine is what `sheep cluster doctor` learns from the machine that a node runs on.
type Machine interface {
	// Now reads the wall clock.
	Now() time.Time
	// Examine fills in the drives, the limits, the NBD certificate and the local guests. With sync
	// it also writes a few blocks to each drive. It returns within a few seconds.
	Examine(ctx context.Context, x *manage.Examination, sync bool)
	// MTU is that of the route to host:port; 0 if it is unknown. It sends nothing.
	MTU(ctx context.Context, addr string) int
	// Options are the node's options by name, without secrets.
	Options() map[string]any
	// Log is the end of the node's log, without secrets.
	Log(ctx context.Context) []byte
}

func (s *Server) doctorRoutes() []route {
	run := func(m *manage.Manager, ctx context.Context, r manage.DoctorRequest) (manage.DoctorReport, error) {
		return s.doctor.Run(ctx, r, m.Observer.Progress)
	}
	examine := func(ctx context.Context, r manage.DoctorRequest) (any, error) {
		return s.doctor.ExamineSelf(ctx, r), nil
	}
	ping := func(http.ResponseWriter, *http.Request) (any, error) { return s.doctor.Now(), nil }
	return []route{
		operation(s, "POST /v1/doctor", "doctor", access.Operator, "Examine the cluster for mistakes in its setup", run, long),
		{pattern: "POST /v1/doctor/node", id: "examineNode", need: access.Operator, strict: true, answer: withBody(doctor.ExamineWait, examine),
			in: manage.DoctorRequest{}, out: manage.Examination{}, summary: "This node's measurements for /v1/doctor"},
		{pattern: "GET /v1/doctor/ping", id: "ping", need: access.Operator, strict: true, answer: ping, out: time.Time{},
			summary: "This node's clock, for /v1/doctor"},
		{pattern: "GET /v1/doctor/zeros", id: "getZeros", need: access.Operator, strict: true, answer: getZeros, media: "application/octet-stream",
			summary: "Zeros, with which /v1/doctor measures the network", query: []param{{"bytes", "how many, at most 4 MiB"}}},
		{pattern: "POST /v1/bundle", id: "bundle", need: access.Administrator, strict: true, answer: s.postBundle, media: "application/gzip",
			summary: "The status, settings, logs and profiles of all nodes, for a bug report",
			query:   []param{{"seconds", "the duration of the CPU profiles, 0 to 60 (default 5); 0 leaves them out"}}},
		{pattern: "GET /v1/log", id: "getLog", need: access.Administrator, audited: true, strict: true, answer: s.getLog, media: "text/plain",
			summary: "The end of this node's log"},
		{pattern: "GET /v1/options", id: "getOptions", need: access.Administrator, strict: true, answer: s.getOptions, out: map[string]any{},
			summary: "The options that this node was started with"},
	}
}

// newDoctor connects a doctor to a server's node.
func newDoctor(s *Server) *doctor.Doctor {
	return &doctor.Doctor{Node: s.node, Client: s.peer, Machine: s.can.Machine, Trust: s.can.Trust,
		Paths: func(addr string) (list []doctor.Path) {
			for _, p := range s.can.Paths(addr) {
				list = append(list, doctor.Path(p))
			}
			return list
		},
		Gather: func(ctx context.Context) *doctor.Facts {
			o := s.gather(ctx)
			return &doctor.Facts{Time: o.Time, Map: o.Map, Status: o.Status, Nodes: o.Nodes, Needed: o.Needed}
		}}
}

func getZeros(w http.ResponseWriter, r *http.Request) (any, error) {
	text := r.URL.Query().Get("bytes")
	left, err := strconv.Atoi(text)
	if err != nil || left < 0 || left > doctor.BurstBytesMax {
		return nil, manage.Malformed("invalid number of bytes %.20q: use 0 to %d", text, doctor.BurstBytesMax)
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.Itoa(left))
	for zeros := make([]byte, 64<<10); left > 0 && err == nil; left -= len(zeros) {
		_, err = w.Write(zeros[:min(left, len(zeros))])
	}
	return streamed{}, nil
}

var (
	descFindings = prometheus.NewDesc("sheepdog_doctor_findings", "Findings of the last `sheep cluster doctor` that this node ran.", []string{"check", "severity"}, nil)
	descExamined = prometheus.NewDesc("sheepdog_doctor_last_run_timestamp_seconds", "When this node last ran `sheep cluster doctor`.", nil, nil)
)

// checkups collects the metrics of the doctor.
type checkups struct{ *doctor.Doctor }

// Describe implements prometheus.Collector.
func (checkups) Describe(ch chan<- *prometheus.Desc) {
	ch <- descFindings
	ch <- descExamined
}

// Collect implements prometheus.Collector.
func (c checkups) Collect(ch chan<- prometheus.Metric) {
	report := c.Last()
	if report == nil {
		return
	}
	ch <- prometheus.MustNewConstMetric(descExamined, prometheus.GaugeValue, float64(report.Time.Unix()))
	for _, check := range report.Checks {
		count := map[manage.Severity]float64{}
		for _, f := range check.Findings {
			count[f.Severity]++
		}
		for _, severity := range manage.Severities[1:] {
			ch <- prometheus.MustNewConstMetric(descFindings, prometheus.GaugeValue, count[severity], check.Name, string(severity))
		}
	}
}
