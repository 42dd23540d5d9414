package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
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

// isOrdinary reports whether the summary says enough. Data that moves unhindered is ordinary.
func isOrdinary(st *manage.Status) bool {
	return st.Is == manage.Running || st.Is == manage.Moving && len(st.Shortages) == 0
}

// summarize is `sheep status` for a cluster without trouble: eight lines, and then only what needs
// a person. With --all the details follow, which have more about space and failures.
func (s *shell) summarize(c *cli.Context, st *manage.Status) {
	var warnings []health.Finding
	var notes []string
	for _, f := range st.Findings {
		if f.Severity != health.Info && f.Acknowledged == nil {
			warnings = append(warnings, f)
			continue
		}
		note := string(f.Code)
		if f.Acknowledged != nil {
			note += " (acknowledged)"
		}
		if !slices.Contains(notes, note) {
			notes = append(notes, note)
		}
	}
	verdict, brief := "healthy", !c.Bool("all")
	if len(warnings) > 0 {
		verdict = "the data is healthy, but see the findings below"
	}
	if brief && len(notes) > 0 {
		verdict += "; --all explains " + strings.Join(notes, ", ")
	}
	m, tenant := s.mapForHints(c), st.Space != nil && st.Space.Tenant != nil
	if tenant { // which gets no findings
		all, _ := request(s, c, "", func(a *manage.Client, ctx context.Context) (manage.VDIHealth, error) {
			return a.KnownHealth(ctx, ""), nil
		})
		verdict = cmp.Or(unhealthySummary(all), verdict)
	}
	s.describeCondition(st)
	s.printf("Health: %s\n", verdict)
	if m != nil && !tenant {
		s.printf("Nodes: %s\n", nodesSummary(m, len(st.Maintenance)))
	}
	if brief && tenant {
		s.describeQuota(st.Space)
	} else if brief && st.Space != nil {
		s.printf("Space: %s\n", spaceSummary(st.Space))
	}
	if m != nil {
		s.printf("VDIs: %s\n", vdisSummary(m))
	}
	if m != nil && m.ViewerTenant() == "" {
		s.printf("Traffic: %s\n", s.trafficSummary(c))
	}
	if brief && st.Survives != nil && !st.Survives.Node && len(st.Survives.Exceptions) > 0 {
		s.printf("One more failure could pause guests.\n")
	} else if brief && st.Survives != nil {
		s.printf("Survives the loss of: %s\n", st.Survives.Text)
	}
	if m != nil {
		s.printf("Last backup: %s\n", backupSummary(m))
	}
	if !brief {
		s.describeDetails(st)
		return
	}
	s.describeLevel(st)
	s.printf("%s", plain.Lines(findingsText(warnings)))
}

// unhealthySummary is "" if all VDIs are healthy. all is nil if that is not known.
func unhealthySummary(all manage.VDIHealth) string {
	words := slices.Compact(slices.Sorted(maps.Values(all)))
	switch words = slices.DeleteFunc(words, func(w string) bool { return w == "healthy" || w == "moving" }); {
	case all == nil:
		return "unknown"
	case len(words) == 0:
		return ""
	}
	return "some VDIs are " + strings.Join(words, " or ") + "; `sheep vdi list` shows which"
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
	return fmt.Sprintf("%s/s, %s/s read, %s/s written", units.Count(int(math.Ceil(requests)), "request", "requests"), units.Human(uint64(read)), units.Human(uint64(written)))
}

// backupSummary also gives the oldest of the VDIs' last backups: one fresh backup must not hide it.
func backupSummary(m *state.Map) string {
	var times []time.Time
	vdis := 0
	for _, v := range manage.Living(m) {
		if !v.ExpectsBackup() {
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
