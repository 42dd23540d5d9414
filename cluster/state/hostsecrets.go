package state

import (
	"maps"
	"slices"
)

// The secrets with which NVMe hosts authenticate are not in the map. Each node derives them from
// the host's NQN, the host's serial, and the secret of the cluster that Trust.HostKey names.

// HostKey names the one of the cluster's secrets that nodes keep when it is replaced.
type HostKey struct {
	Secret string `json:"secret"`          // its ID
	Index  uint64 `json:"index"`           // of the map in which it was chosen
	Spent  bool   `json:"spent,omitempty"` // a removed node knows it
}

// hostSerialsMax bounds Map.HostSerials.
const hostSerialsMax = 10_000

// HostSecret is what a pair of a host's secrets derives from, besides its NQN. The zero value
// stands for none.
type HostSecret struct {
	Key    string `json:"key,omitempty"`   // HostKey.Secret
	Index  uint64 `json:"index,omitempty"` // HostKey.Index
	Serial uint64 `json:"serial,omitempty"`
}

// Version is the index of the map that brought the secrets.
func (s HostSecret) Version() uint64 { return max(s.Index, s.Serial) }

// SecretOf names the newest secrets of a host.
func (m *Map) SecretOf(nqn string) HostSecret {
	if m.Trust == nil || m.Trust.HostKey.Secret == "" {
		return HostSecret{}
	}
	return HostSecret{m.Trust.HostKey.Secret, m.Trust.HostKey.Index, m.HostSerials[nqn]}
}

// RenewHostSecret replaces the secrets of a host. Connections that exist stay. From level 5 on, the
// old secrets work for the host's present grants until it has used the new ones.
type RenewHostSecret struct {
	Host string `json:",omitempty"` // "": those of all hosts, with a new key
}

func (e *edit) renewHostSecret(c *RenewHostSecret) *Error {
	switch t := e.m.Trust; {
	case t == nil:
		return refuse(Invalid, "this cluster is not secure, so hosts do not authenticate")
	case c.Host == "" && t.Secret.Spent:
		return refuse(Stale, "the cluster is changing its secret: try again")
	case c.Host == "":
		e.chooseHostKey()
		e.keepOldSecrets("")
		return nil
	case CheckHostNQN(c.Host) != nil:
		return asError(CheckHostNQN(c.Host))
	case len(e.m.HostSerials) >= hostSerialsMax && e.m.HostSerials[c.Host] == 0:
		return refuse(Invalid, "the secrets of %d hosts were renewed, which is the limit: renew those of all hosts", hostSerialsMax)
	}
	serials := map[string]uint64{}
	maps.Copy(serials, e.m.HostSerials)
	serials[c.Host] = e.index
	e.m.HostSerials = serials
	e.keepOldSecrets(c.Host)
	return nil
}

// keepOldSecrets follows a renewal for one host, or for all. If a grant has too many old secrets,
// it loses the newest that no path has used.
func (e *edit) keepOldSecrets(nqn string) {
	e.changeHosts(func(h *ExportHost) {
		old := e.old.SecretOf(h.NQN)
		if !e.m.AtLevel(5) || nqn != "" && h.NQN != nqn || h.NoAuth || old.Key == "" {
			return
		}
		free := slices.Index(h.Former[:], HostSecret{})
		for i := len(h.Former) - 1; free < 0; i-- { // there are more secrets than paths
			if !slices.ContainsFunc(h.Seen[:], func(p HostPath) bool { return p.Secret == h.Former[i].Version() }) {
				copy(h.Former[i:], h.Former[i+1:])
				free = len(h.Former) - 1
			}
		}
		h.Former[free], h.Renewed = old, e.index
	})
}

// OldSecretsWork reports whether the host may still authenticate with replaced secrets.
func (h *ExportHost) OldSecretsWork() bool { return !h.NoAuth && h.Former[0].Key != "" }

// UsesOldSecrets reports whether one of the host's paths has authenticated with replaced secrets,
// and would do so again.
func (h *ExportHost) UsesOldSecrets() bool {
	return !h.NoAuth && slices.ContainsFunc(h.Seen[:], func(p HostPath) bool { return p.Open && p.Secret != 0 && p.Secret < h.Renewed })
}

// retireSecrets ends the old secrets of the grants whose paths all have the new ones, and of those
// hosts' grants that have no path.
func (e *edit) retireSecrets(reported []*Export) {
	switched := func(h *ExportHost) bool {
		return h.OldSecretsWork() && !slices.ContainsFunc(h.Seen[:], func(p HostPath) bool { return p.Open && p.Secret < h.Renewed })
	}
	hosts := map[string]bool{}
	for _, x := range reported {
		for _, h := range x.Hosts {
			if h.hasOpenPath() && switched(&h) {
				hosts[h.NQN] = true
			}
		}
	}
	if len(hosts) == 0 {
		return
	}
	e.changeHosts(func(h *ExportHost) {
		if hosts[h.NQN] && switched(h) {
			clear(h.Former[:])
		}
	})
}

// EndOldSecrets refuses the replaced secrets of a host from now on. Connections that exist stay.
type EndOldSecrets struct {
	Host string `json:",omitempty"` // "": those of all hosts
}

func (e *edit) endOldSecrets(c *EndOldSecrets) *Error {
	if err := CheckHostNQN(c.Host); err != nil && c.Host != "" {
		return asError(err)
	}
	e.changeHosts(func(h *ExportHost) {
		if c.Host == "" || h.NQN == c.Host {
			clear(h.Former[:])
		}
	})
	return nil
}

// changeHosts offers a copy of every grant to a function, and keeps what that has changed.
func (e *edit) changeHosts(change func(*ExportHost)) {
	var changed []*Export
	for _, was := range e.m.Exports {
		x := was.clone()
		for i := range x.Hosts {
			change(&x.Hosts[i])
		}
		if !slices.Equal(x.Hosts, was.Hosts) {
			changed = append(changed, x)
		}
	}
	e.putExports(changed...)
}

func (e *edit) chooseHostKey() {
	t := e.trust()
	t.HostKey, e.m.HostSerials = HostKey{Secret: t.Secret.ID, Index: e.index}, nil
}

// ensureHostKey gives a secure cluster its key as soon as a node serves NVMe/TCP.
func (e *edit) ensureHostKey() {
	if t := e.m.Trust; t == nil || t.HostKey.Secret != "" || t.Secret.Spent {
		return
	}
	for _, n := range e.m.Nodes {
		if n.servesNVMe() {
			e.chooseHostKey()
			return
		}
	}
}
