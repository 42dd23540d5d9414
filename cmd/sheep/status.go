package main

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/plain"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// summarize is `sheep status` for a cluster without trouble: eight lines, and then only what needs
// a person.
func (s *shell) summarize(c *cli.Context, st *manage.Status) {
	var warnings []health.Finding
	var notes []string
	for _, f := range st.Findings {
		if f.Severity != health.Info && f.Acknowledged == nil {
			warnings = append(warnings, f)
		} else if !slices.Contains(notes, string(f.Code)) {
			notes = append(notes, string(f.Code))
		}
	}
	verdict := "healthy"
	if len(warnings) > 0 {
		verdict = "the data is healthy, but see the findings below"
	}
	if len(notes) > 0 {
		verdict += "; --all explains " + strings.Join(notes, ", ")
	}
	m, tenant := s.mapForHints(c), st.Space != nil && st.Space.Tenant != nil
	s.describeCondition(st)
	s.printf("Health: %s\n", verdict)
	if m != nil && !tenant {
		s.printf("Nodes: %s\n", nodesSummary(m, len(st.Maintenance)))
	}
	if tenant {
		s.describeQuota(st.Space)
	} else if st.Space != nil {
		s.printf("Space: %s\n", spaceSummary(st.Space))
	}
	if m != nil {
		s.printf("VDIs: %s\n", vdisSummary(m))
	}
	if m != nil && m.ViewerTenant() == "" {
		s.printf("Traffic: %s\n", s.trafficSummary(c))
	}
	if st.Survives != nil {
		s.printf("Survives the loss of: %s\n", st.Survives.Text)
	}
	if m != nil {
		s.printf("Last backup: %s\n", backupSummary(m))
	}
	s.describeLevel(st)
	s.printf("%s", plain.Lines(findingsText(warnings)))
}

func nodesSummary(m *state.Map, inMaintenance int) string {
	all, up := 0, 0
	for _, n := range m.Nodes {
		if n.Removed {
			continue
		}
		if all++; n.Up {
			up++
		}
	}
	text := fmt.Sprintf("%d of %d up", up, all)
	if inMaintenance > 0 {
		text += fmt.Sprintf(", %d in maintenance", inMaintenance)
	}
	return text
}

func spaceSummary(space *manage.Space) string {
	used, available := uint64(0), []string{}
	for _, p := range space.Pools {
		used += p.Used
		available = append(available, units.Human(p.Available)+" available with "+p.Name())
	}
	return units.Human(used) + " used; " + strings.Join(available, ", ")
}

func vdisSummary(m *state.Map) string {
	vdis, snapshots := 0, 0
	for _, v := range manage.Living(m) {
		if v.SnapID == 0 {
			vdis++
		} else if !m.Transient(v) {
			snapshots++
		}
	}
	open, guests := map[uint32]bool{}, map[string]bool{}
	for _, session := range m.Sessions {
		if !session.Read { // a client that names no guest counts as one for each VDI
			open[session.Vid], guests[cmp.Or(session.Guest, fmt.Sprint(session.Vid))] = true, true
		}
	}
	use := "no guest is running"
	if len(open) > 0 {
		use = fmt.Sprintf("%d in use by %s", len(open), units.Count(len(guests), "guest", "guests"))
	}
	return fmt.Sprintf("%d, with %s; %s", vdis, units.Count(snapshots, "snapshot", "snapshots"), use)
}

func (s *shell) trafficSummary(c *cli.Context) string {
	var loads map[string]health.Load
	err := s.askFor(c, hintTimeout, func(ctx context.Context, a *manage.Client) error {
		return a.Call(ctx, http.MethodGet, "/v1/traffic", nil, &loads)
	})
	var requests, read, written float64
	for _, l := range loads {
		requests, read, written = requests+l.Total().Requests, read+l.Read.Bytes, written+l.Write.Bytes
	}
	switch {
	case err != nil:
		return "unknown"
	case requests == 0:
		return "none"
	}
	return fmt.Sprintf("%.0f requests/s, %s/s read, %s/s written", math.Ceil(requests), units.Human(uint64(read)), units.Human(uint64(written)))
}

// backupSummary also gives the oldest of the VDIs' last backups: one fresh backup must not hide it.
func backupSummary(m *state.Map) string {
	var times []time.Time
	vdis := 0
	for _, v := range manage.Living(m) {
		if v.SnapID > 0 {
			continue
		}
		if vdis++; !v.LastBackup.IsZero() {
			times = append(times, v.LastBackup)
		}
	}
	if len(times) == 0 {
		return "none recorded"
	}
	span := slices.Compact([]string{units.Minute(slices.MinFunc(times, time.Time.Compare)), units.Minute(slices.MaxFunc(times, time.Time.Compare))})
	return fmt.Sprintf("%s, for %d of %s", strings.Join(span, " to "), len(times), units.Count(vdis, "VDI", "VDIs"))
}
