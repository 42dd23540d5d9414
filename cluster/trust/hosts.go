package trust

import (
	"fmt"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// HostKeys derives two keys of an NVMe host: the one that the host proves, and the one that
// controllers prove to it. Each has 32 bytes.
func (m *Member) HostKeys(from state.HostSecret, nqn string) (host, controller []byte, err error) {
	if from.Key == "" {
		return nil, nil, refuse(state.Invalid, "no node serves NVMe/TCP: start nodes with `sheep daemon --nvme HOST:PORT`")
	}
	s := m.held.Load().secret(from.Key)
	if s == nil {
		return nil, nil, refuse(state.Stale, "this node has not received the key for the secrets of NVMe hosts: try again; "+
			"if no node has it, `sheep nvme secret --new --all` replaces it")
	}
	s = s.derive(fmt.Sprintf("nvme %d %d %s", from.Index, from.Serial, nqn))
	return s.derive("host"), s.derive("controller"), nil
}

// lacksSecret reports whether a list names a secret that the record does not have.
func (r *record) lacksSecret(t *state.Trust) bool {
	return r.secret(t.Secret.ID) == nil || t.HostKey.Secret != "" && r.secret(t.HostKey.Secret) == nil
}
