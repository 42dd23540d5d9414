package monitor

import (
	"context"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const (
	// assessEvery is how often the leader's node asks all nodes, and the others ask it.
	assessEvery = 10 * time.Second
	// assessmentAge is how long an assessment counts, by this node's clock (H2).
	assessmentAge = 30 * time.Second
)

// Assessment is the leader's periodic account of the cluster. Metrics and events come from it, so
// that no scrape has to ask all nodes.
type Assessment struct {
	manage.Told
	Time     time.Time        `json:"time" description:"by the clock of the node that assessed"`
	Groups   manage.Health    `json:"groups" description:"as the cluster map alone showed them"`
	Findings []health.Finding `json:"findings"`
	Survives *manage.Survival `json:"survives,omitempty" description:"absent if the node that assessed does not serve"`

	received time.Time
}

// latest is the newest assessment that this node has.
type latest struct {
	newest atomic.Pointer[Assessment]
	again  chan struct{}
}

// get returns nil if there is no current assessment.
func (l *latest) get() *Assessment {
	if a := l.newest.Load(); a != nil && time.Since(a.received) <= assessmentAge {
		return a
	}
	return nil
}

// renew asks for an assessment now, so that the events have a short trouble too.
func (l *latest) renew() {
	select {
	case l.again <- struct{}{}:
	default:
	}
}

// worse returns d, or the assessment's condition if the nodes' reports made that worse and the map
// still shows the same.
func (l *latest) worse(d manage.Told, m *state.Map) manage.Told {
	a := l.get()
	if a == nil || a.Survives == nil || slices.Index(manage.Conditions, a.Is) >= slices.Index(manage.Conditions, d.Is) || a.Groups != manage.HealthOf(m) {
		return d
	}
	return a.Told
}

// assessRegularly keeps s.latest current until ctx ends.
func (s *Monitor) assessRegularly(ctx context.Context) {
	recorder := findingRecorder{log: s.cfg.Events}
	for pause := sampleEvery; ; {
		select {
		case <-beat.After(pause):
		case <-s.latest.again:
		case <-ctx.Done():
			return
		}
		before, a := s.node.Map(), s.leadersAssessment(ctx)
		own := a == nil
		if own {
			a = s.assessment(ctx)
		}
		if ctx.Err() != nil { // the other nodes were not heard
			return
		}
		// The nodes' logs are merged, so only the leader's times may enter them.
		leads := false
		if own {
			self := s.node.Self()
			leads = self.Leader && self.Lease
		}
		if !own || a.Survives == nil || leads {
			recorder.record(a, own)
		}
		a.received = time.Now()
		s.latest.newest.Store(a)
		if leads && a.Survives != nil {
			s.endAcknowledgements(ctx, before, a)
		}
		if pause = assessEvery; a.Survives == nil { // the node may begin to serve at any moment
			pause = max(assessEvery/5, askPause(s.size(s.node.Map())))
		}
	}
}

// leadersAssessment returns nil if this node leads or does not serve, or if the leader has none.
func (s *Monitor) leadersAssessment(ctx context.Context) *Assessment {
	leader := s.node.Leader()
	if self := s.node.Self(); self.Leader || !self.Lease || leader == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, AskWait)
	defer cancel()
	a := new(Assessment)
	if s.cfg.Client(leader).Call(ctx, http.MethodGet, "/v1/findings", nil, a) != nil || a.Survives == nil {
		return nil
	}
	return a
}

// assessment asks all nodes.
func (s *Monitor) assessment(ctx context.Context) *Assessment {
	st := s.statusWith(ctx, (*health.View).Listed)
	return &Assessment{Told: manage.Told{Is: st.Is, Text: st.Text, Next: st.Next}, Time: time.Now(), Groups: manage.HealthOf(s.node.Map()), Findings: st.Findings, Survives: st.Survives}
}
