package robot

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// testMetrics expects a node's metrics to have the findings and the survival of its status.
func (r *robot) testMetrics() {
	var got, want []string
	for end := time.Now().Add(2 * lag); time.Now().Before(end); time.Sleep(5 * time.Second) {
		m := r.contact()
		if m == nil {
			return
		}
		if want, got = seriesOf(r.look(m)), r.scrape(m); slices.Equal(got, want) {
			return
		}
	}
	r.fatalf("the metrics are\n%s\nand the status says\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
}

func seriesOf(st manage.Status) (series []string) {
	for _, f := range st.Findings {
		series = append(series, fmt.Sprintf("sheepdog_finding{code=%q,severity=%q,subject=%q,subject_name=%q} 1", f.Code, f.Severity, f.Subject.Label(), f.Label()))
	}
	if s := st.Survives; s != nil {
		for loss, yes := range map[string]bool{"drive": s.Drive, "node": s.Node, "zone": s.Zone} {
			series = append(series, fmt.Sprintf("sheepdog_survives{loss=%q} %d", loss, map[bool]int{true: 1}[yes]))
		}
	}
	slices.Sort(series)
	return series
}

// scrape returns a node's series of findings and survival.
func (r *robot) scrape(m *machine) (series []string) {
	transport := &http.Transport{DisableKeepAlives: true, DisableCompression: true,
		DialContext: func(_ context.Context, _, addr string) (net.Conn, error) {
			return r.w.Net.Host(m.Host).Dial(addr, time.Second)
		}}
	response, err := (&http.Client{Transport: transport, Timeout: time.Minute}).Get("http://" + m.Host + world.Port + "/metrics")
	r.must(err, "scrape "+m.Host)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	r.must(err, "scrape "+m.Host)
	for line := range strings.SplitSeq(string(text), "\n") {
		if strings.HasPrefix(line, "sheepdog_finding{") || strings.HasPrefix(line, "sheepdog_survives{") {
			series = append(series, line)
		}
	}
	slices.Sort(series)
	return series
}
