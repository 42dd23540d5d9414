package monitor

import (
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/events"
	"github.com/sheepdog-go/sheepdog/cluster/health"
)

// apartFor is how long a node must be out of service for one reason before that is an event. Every
// start passes through several reasons.
const apartFor = 5 * time.Second

// busyFor is how long a finding must last before it is an event, if a busy moment can cause it.
const busyFor = 15 * time.Second

// findingRecorder turns assessments into events. Only assessRegularly uses it.
type findingRecorder struct {
	log  *events.Log
	last time.Time // when it recorded the cluster's findings last
	made time.Time // when those were assessed, by the leader's clock
}

// record takes an assessment that all nodes share, or that of a node which does not serve.
func (c *findingRecorder) record(a *Assessment, own bool) {
	o := events.Assessment{Time: a.Time, Findings: a.Findings, Local: a.Survives == nil}
	if o.Local {
		reason := health.CodeOf(string(a.Is))
		o.Findings = slices.DeleteFunc(slices.Clone(a.Findings), func(f health.Finding) bool {
			return f.Key != health.Key{Code: reason} || reason == health.Unformatted || a.Time.Sub(f.Since) < apartFor
		})
	} else if older := c.made.Sub(a.Time); older > 0 && older < assessmentAge {
		return // a new leader passes on what it had of the old one
	} else {
		o.Late, c.last, c.made = !own && time.Since(c.last) > assessmentAge, time.Now(), a.Time
	}
	o.Findings = slices.DeleteFunc(slices.Clone(o.Findings), func(f health.Finding) bool {
		return (f.Code == health.Detour || f.Code == health.Overloaded) && a.Time.Sub(f.Since) < busyFor
	})
	c.log.Observe(o)
}

// since says when the findings began. The event log has that across restarts, and a new leader has
// followed the old one's assessments. A time in the future is from a clock that was wrong.
func (s *Monitor) since() map[health.Key]time.Time {
	times, now := s.cfg.Events.Since(), time.Now()
	if a := s.latest.newest.Load(); a != nil {
		for _, f := range a.Findings {
			if logged, ok := times[f.Key]; !ok || logged.After(now) {
				times[f.Key] = f.Since
			}
		}
	}
	for k, t := range times {
		if t.After(now) {
			delete(times, k)
		}
	}
	return times
}
