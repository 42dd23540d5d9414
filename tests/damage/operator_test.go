package damage

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// The operator does only what a node's last error or the status says, and never forces.

func (s *site) contact() (m *world.Machine) {
	s.t.Helper()
	s.await("a node serves", func() bool {
		i := slices.IndexFunc(s.Machines(), func(m *world.Machine) bool { return s.AllServe(m) })
		m = s.Machine(max(i, 0))
		return i >= 0
	})
	return m
}

func (s *site) findings() []health.Finding {
	status, _ := s.contact().Admin().Status(s.Ctx)
	return status.Findings
}

func (s *site) reports(code health.Code) bool {
	return slices.ContainsFunc(s.findings(), func(f health.Finding) bool { return f.Code == code })
}

// finding waits for a finding.
func (s *site) finding(code health.Code) (f health.Finding) {
	s.t.Helper()
	s.await("the status reports "+string(code), func() bool {
		return slices.ContainsFunc(s.findings(), func(o health.Finding) bool { f = o; return o.Code == code })
	})
	return f
}

func (s *site) force() manage.ForcePlan {
	s.t.Helper()
	time.Sleep(3 * time.Second) // a person reads the status
	plan, err := s.contact().Admin().ForceRecovery(s.Ctx, manage.ForceRequest{})
	s.must(err)
	return plan
}

// heal returns when all nodes serve, and all copies are equal.
func (s *site) heal() {
	s.t.Helper()
	s.followRemedies()
	s.verify()
}

func (s *site) followRemedies() {
	s.t.Helper()
	for try := 0; ; try++ {
		time.Sleep(time.Second)
		findings := s.findings()
		failed := slices.IndexFunc(findings, func(f health.Finding) bool { return f.Code == health.DriveFailed || f.Code == health.DriveMissing })
		if failed < 0 && s.AllServe() && s.WholeNow() {
			break
		}
		for _, m := range s.Others(s.running()...) {
			s.restart(m)
		}
		if failed >= 0 && try%5 == 4 {
			s.replaceDrive(findings[failed])
		}
		if try == 60 {
			s.Dump()
			s.t.Fatalf("the cluster does not heal: %+v", findings)
		}
	}
}

// verify repairs what the scrub has not reached yet, and compares the copies.
func (s *site) verify() {
	s.t.Helper()
	_, err := s.contact().Admin().Verify(s.Ctx, manage.VerifyRequest{})
	s.must(err)
	s.Whole()
}

// restart follows the error with which a node has ended.
func (s *site) restart(m *world.Machine) {
	s.t.Helper()
	err := cmp.Or(s.refused[m], m.Err())
	s.t.Logf("%s has ended: %v", m.Host, err)
	switch {
	case err != nil && strings.Contains(err.Error(), health.ForNewNode):
		old := s.Map().Nodes[slices.IndexFunc(s.Map().Nodes, func(n *state.Node) bool { return n.Addr == m.Host+world.Port })]
		m.Replace()
		s.start(m)
		s.await("the old node is removed", func() bool {
			_, err := s.contact().Admin().RemoveNode(s.Ctx, manage.NodeRequest{Node: fmt.Sprint(old.ID)})
			return err == nil
		})
	case err != nil && strings.Contains(err.Error(), "--replace"):
		m.DestroyEpochFile("node.json")
		s.refused[m] = m.StartReplacing()
	case s.refused[m] != nil:
		s.t.Fatalf("%s does not start, and names no remedy", m.Host)
	default: // as systemd does
		s.start(m)
	}
}

// replaceDrive follows the finding's last remedy, which is for a drive that is lost.
func (s *site) replaceDrive(f health.Finding) {
	if len(f.Remedies) == 0 {
		return
	}
	remedy := f.Remedies[len(f.Remedies)-1]
	s.t.Logf("%s: %s", f.Text, remedy.Text)
	for _, op := range remedy.Steps {
		switch m := s.machine(op.Subject.Node); op.Kind {
		case health.AddDrive:
			m.FS().Mkdir("/new")
			s.must(m.Admin().AddDisk(s.Ctx, "/new"))
		case health.RemoveDrive:
			if err := m.Admin().RemoveDisk(s.Ctx, op.Subject.Name); err != nil {
				s.t.Logf("not yet: %v", err)
			}
		}
	}
}
