package monitor

import (
	"context"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// endAcknowledgements is for the leader's node. It removes the acknowledgements that no longer
// apply, so that a finding which gets worse or ends is not silenced again later. m is from before
// the assessment, which has therefore seen each of their findings that still lasts.
func (s *Monitor) endAcknowledgements(ctx context.Context, m *state.Map, a *Assessment) {
	if len(m.Acknowledgements) == 0 {
		return
	}
	// The event log keeps a finding open while its node is silent.
	open := map[[2]string]bool{}
	for k := range s.cfg.Events.Since() {
		open[[2]string{string(k.Code), k.Subject.Label()}] = true
	}
	ctx, cancel := context.WithTimeout(ctx, AskWait)
	defer cancel()
	for _, x := range m.Acknowledgements {
		i := slices.IndexFunc(a.Findings, func(f health.Finding) bool { return string(f.Code) == x.Code && f.Subject.Label() == x.Subject })
		why := "its time is up"
		switch {
		case i < 0 && !open[[2]string{x.Code, x.Subject}] && !mayBeHidden(health.Code(x.Code), a.Findings):
			why = "the finding has ended"
		case i < 0 && a.Time.Before(x.Until), i >= 0 && a.Findings[i].Acknowledged != nil:
			continue
		case i >= 0 && a.Findings[i].Outgrew(x):
			why = "the finding has become worse"
		}
		end := &state.EndAcknowledgement{Code: x.Code, Subject: x.Subject, Lapsed: x.Index, Why: why}
		if _, err := s.cfg.Propose(ctx, &state.Command{EndAcknowledgement: end}); err != nil {
			s.cfg.Log.Debug("end an acknowledgement", "err", err) // the next assessment tries again
			return
		}
	}
}

// mayBeHidden reports whether a planned absence has replaced a finding about redundancy by another.
// That finding then returns with the node.
func mayBeHidden(code health.Code, findings []health.Finding) bool {
	return code.Topic() == health.OnRedundancy && slices.ContainsFunc(findings, func(f health.Finding) bool {
		return f.Expected && f.Code.Topic() == health.OnRedundancy
	})
}
