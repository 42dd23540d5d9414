package manage

import (
	"context"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// AcknowledgeRequest acknowledges the present findings of one code.
type AcknowledgeRequest struct {
	Code    string `path:"code" json:"-"`
	About   string `json:"about,omitempty" description:"only the findings about this node, drive, mirror set or other subject"`
	Seconds int    `json:"seconds" required:"true" description:"how long it lasts at most"`
	Reason  string `json:"reason" required:"true"`
}

// FindingRequest names the present findings of one code.
type FindingRequest struct {
	Code  string `path:"code" json:"-"`
	About string `query:"about" json:"-" description:"only the findings about this node, drive, mirror set or other subject"`
}

// Acknowledge keeps findings from sending mails and firing alerts, until the time is up, they get
// worse, or they end. It returns them.
func (m *Manager) Acknowledge(ctx context.Context, r AcknowledgeRequest) ([]health.Finding, error) {
	order := state.Acknowledge{Code: r.Code, Reason: r.Reason, For: time.Duration(min(max(r.Seconds, 0), 1<<30)) * time.Second}
	if err := order.Check(); err != nil {
		return nil, malformed(err)
	}
	which := FindingRequest{r.Code, r.About}
	list, err := m.changeFindings(ctx, which, func(f *health.Finding) state.Command {
		order.Subject, order.About, order.Extent = f.Subject.Label(), f.About, f.Extent
		return state.Command{Acknowledge: new(order)}
	})
	if err == nil && slices.ContainsFunc(list, func(f health.Finding) bool { return f.Acknowledged == nil }) {
		err = Refuse(state.ErrStale, "", "the finding has become worse meanwhile, or this machine's clock is wrong: check both, and try again")
	}
	return list, err
}

// EndAcknowledgement lets findings send mails and fire alerts again. It returns them.
func (m *Manager) EndAcknowledgement(ctx context.Context, r FindingRequest) ([]health.Finding, error) {
	return m.changeFindings(ctx, r, func(f *health.Finding) state.Command {
		return state.Command{EndAcknowledgement: &state.EndAcknowledgement{Code: r.Code, Subject: f.Subject.Label()}}
	})
}

// changeFindings proposes a command for each finding that r names, and returns these afterwards.
func (m *Manager) changeFindings(ctx context.Context, r FindingRequest, command func(*health.Finding) state.Command) ([]health.Finding, error) {
	now, err := m.Cluster.Family(ctx, "")
	if err == nil {
		err = needFormat(now)
	}
	if err != nil {
		return nil, err
	}
	st, err := m.Reports.Status(ctx)
	if err != nil {
		return nil, err
	}
	list, err := r.pick(now, st.Findings)
	for i := 0; err == nil && i < len(list); i++ {
		_, _, err = m.change(ctx, now, "", command(&list[i]))
	}
	if err == nil {
		st, err = m.Reports.Status(ctx)
	}
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(append([]health.Finding{}, st.Findings...), func(f health.Finding) bool {
		return !slices.ContainsFunc(list, func(g health.Finding) bool { return g.Key == f.Key })
	}), nil
}

// pick returns the findings that the request names. If there is none, its error lists the choices.
func (r FindingRequest) pick(m *state.Map, all []health.Finding) (list []health.Finding, err error) {
	var codes, subjects []string
	for _, f := range all {
		if codes = append(codes, string(f.Code)); string(f.Code) != r.Code {
			continue
		}
		names := []string{"", f.About, f.Subject.Label(), f.Subject.Name}
		if s := f.Subject; s.IsOn(s.Node) {
			names = append(names, m.NodeName(s.Node), fmt.Sprint(s.Node))
		}
		if slices.Contains(names, r.About) {
			list = append(list, f)
		} else if f.Label() != "" {
			subjects = append(subjects, f.Label())
		}
	}
	switch {
	case len(list) > 0:
		return list, nil
	case len(subjects) > 0:
		return nil, Refuse(fs.ErrNotExist, "", "there is no finding %s about %.200q, only about %s", r.Code, r.About, health.Some(subjects))
	case slices.Contains(codes, r.Code):
		return nil, Refuse(fs.ErrNotExist, "", "the finding %s is about the whole cluster: name no subject", r.Code)
	}
	return nil, Refuse(fs.ErrNotExist, "", "there is no finding %.60q now: `sheep status` lists their codes", r.Code)
}
