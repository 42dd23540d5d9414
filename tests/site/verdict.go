package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// The verdict has these parts:
//
//	each result that a guest gets     life.do
//	how long its requests wait        watchRequests
//	the site after each day           judgeCalm
//	backups and the mirror            copies.go
//	memory, files and space           levels.go
//	errors, mails and alerts          alarms.go
//	panics                            judgeJournals

const (
	waitMax     = 30 * time.Second // of a request without an excuse
	recoveryMax = 3 * time.Minute  // from the end of a day until the status is healthy
	startMax    = time.Minute      // from then until every guest runs
)

// lasting are the warnings that rightly outlast their cause.
var lasting = []string{
	"node-crashing", "drive-returned", "history-short", // for an hour or a day
	"backup-failed", "mirror-behind", // until the next run or round, which judgeLastCopies demands
}

func (s *site) watchRequests() {
	reported := map[*guest]time.Time{}
	for {
		before := time.Now()
		if s.sleep(time.Second); time.Since(before) > 1500*time.Millisecond {
			s.starved.Store(time.Now().Unix())
		}
		for _, g := range s.guests {
			home := g.home.Load()
			subjects := []string{wholeCluster, home.name, g.name}
			if g.atNode {
				subjects = append(subjects, "node of "+home.name)
			}
			g.mu.Lock()
			if l := g.life; l != nil && !l.condemned && !l.issued.IsZero() && l.issued != reported[g] &&
				s.excuses.Waited(time.Now(), l.issued, subjects...) > waitMax {
				reported[g] = l.issued
				s.failf("%s on %s has waited %v for its %v, in a cluster with a quorum and enough copies", g, home, waitMax, l.request)
			}
			g.mu.Unlock()
		}
	}
}

// judgeCalm lets the site recover by itself.
func (s *site) judgeCalm() {
	if err := s.within(recoveryMax, s.healthy); err != nil {
		s.failf("the status is not healthy %v after the troubles: %v", recoveryMax, err)
	}
	each(s.guests, func(g *guest) {
		if !g.answers(startMax) {
			home := g.home.Load()
			state, _ := home.look("timeout 10 virsh domstate --reason %s", g)
			s.failf("%s on %s does not run in a healthy cluster; libvirt says: %s", g, home, strings.TrimSpace(state))
			s.endIfOver()
			g.endGhost()
			home.try("virsh -q destroy %s", g)
			s.within(startMax, func() error { return g.settle(home) })
		}
	})
	if err := s.within(startMax, s.servicesRun); err != nil {
		s.failf("%v", err)
	}
	s.endIfOver()
}

func (s *site) healthy() error {
	var st status
	if err := s.nodes[0].ask(&st, "sheep cluster wait --healthy --timeout 20s >&2; sheep cluster info --json"); err != nil {
		return err
	}
	for _, f := range st.Findings {
		if f.Severity != "info" && !slices.Contains(lasting, f.Code) {
			return fmt.Errorf("%s: %s", f.Code, f.Text)
		}
	}
	return nil
}

// servicesRun includes every node, because the status is healthy without one that it has given up.
func (s *site) servicesRun() error {
	for _, h := range s.hosts {
		units := []string{"sheep"}
		switch h {
		case s.nodes[1]:
			units = append(units, "sheep-watch")
		case s.standby:
			units = append(units, "sheep-mirror")
		}
		for _, unit := range units {
			if len(h.processes(unit+".service")) == 0 {
				return fmt.Errorf("%s does not run on %s", unit, h)
			}
		}
	}
	return nil
}

// judgeJournals finds the crashes that systemd has hidden by a restart.
func (s *site) judgeJournals() {
	for _, h := range s.hosts {
		if lines, _ := h.look("journalctl -u 'sheep*' -o cat | grep -E '^(panic:|fatal error:)'"); lines != "" {
			s.failf("a program on %s has crashed: %s", h, lines)
		}
	}
}
