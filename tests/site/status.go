package main

import (
	"fmt"
	"strings"
	"time"
)

// The parts of `sheep cluster info --json` and `sheep node list --json` that the operator reads.
type (
	status struct {
		Findings []finding
	}
	finding struct {
		Code, Severity, Text string
		Remedies             []remedy
	}
	remedy struct {
		Text  string
		Loses bool
		Steps []struct{ Kind string }
	}
	node struct {
		ID   int
		Name string
	}
)

func (s *site) nodeList(h *host) (nodes []node) {
	s.need(s.within(time.Minute, func() error { return h.ask(&nodes, "sheep node list --json") }))
	return nodes
}

// followAdvice waits until the status advises to start a host's node, and does that. A node that
// runs already, because the day's step has rebooted or replaced it, needs no advice.
func (b *blow) followAdvice(stopped *host) {
	if err := b.within(2*time.Minute, func() error {
		if _, err := stopped.look("systemctl is-active sheep || ! systemctl is-enabled sheep"); err == nil {
			return nil
		}
		for _, h := range without(b.nodes, stopped) {
			if advice := h.adviceToStart(stopped); advice != "" {
				b.log.note("the status at %s advises: %s", h, advice)
				_, err := stopped.try("systemctl --no-block start sheep")
				return err
			}
		}
		return fmt.Errorf("no node advises to start that of %s", stopped)
	}); err != nil {
		b.failf("%v", err)
		stopped.must("systemctl --no-block start sheep")
	}
}

// adviceToStart returns the first remedy of a finding, if that starts the node and loses nothing.
func (h *host) adviceToStart(stopped *host) string {
	var st status
	if h.ask(&st, "sheep cluster info --json") != nil {
		return ""
	}
	for _, f := range st.Findings {
		if len(f.Remedies) == 0 || f.Remedies[0].Loses {
			continue
		}
		for _, op := range f.Remedies[0].Steps {
			if op.Kind == "start" && strings.Contains(f.Remedies[0].Text, stopped.name) {
				return f.Remedies[0].Text
			}
		}
	}
	return ""
}
