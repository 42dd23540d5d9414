package admin

import (
	"fmt"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// joining is a LocalNode that knows how its --join has fared.
type joining interface {
	JoinTargets() []JoinTarget
}

// joinFaults are the addresses of --join that a node without a cluster does not reach.
func (s *Server) joinFaults() (faults []JoinTarget) {
	node, ok := s.node.(joining)
	if !ok || s.node.Map().Formatted() || s.securityStep() != state.SecurityOff {
		return nil
	}
	for _, t := range node.JoinTargets() {
		if t.Fault != "" {
			faults = append(faults, t)
		}
	}
	return faults
}

// joinStep is the next step for an unformatted node that does not reach these addresses.
func joinStep(faults []JoinTarget) string {
	var addrs []string
	for _, t := range faults {
		addrs = append(addrs, t.Addr)
	}
	return fmt.Sprintf("correct --join, or start the node at %s; `sheep cluster format` would make a new cluster without it", some(addrs))
}

func joinWords(faults []JoinTarget) string {
	var words []string
	for _, t := range faults {
		words = append(words, t.Addr+": "+t.Fault)
	}
	return strings.Join(words, "; ")
}
