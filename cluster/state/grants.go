package state

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// A grant is an incarnation (NV10). Linux keeps a device, with its queued writes and its caches,
// while any of its paths is reconnecting. So a host that may still have its device when it is
// revoked gets another subsystem with its next grant. From level 5 on, each path has these states:
//
//	        connects              its controller ends
//	closed ─────────▶ connected ──────────────────────▶ lost
//	   ▲                 │   ▲──────── reconnects ────────┘
//	   └── shuts down ───┘

const (
	// spentGrant, in VDI.Grants, says that a host needs a new incarnation. No grant has this index.
	spentGrant = 1
	// knownGrantsMax bounds VDI.Grants. Beyond it, all hosts without a grant count as spent.
	knownGrantsMax = 2 * ExportHostsMax
	// uuidStem is how many characters the UUIDs of all incarnations share with their export's.
	uuidStem = 24
)

// HostPath is what a portal has reported of a host, besides ExportHost.Paths.
type HostPath struct {
	// Open says that the path is connected or lost: the host has not shut it down.
	Open bool `json:"open,omitempty"`
	// Secret is the HostSecret.Version with which the host last authenticated there; 0: none.
	Secret uint64 `json:"secret,omitempty"`
	// Twin is the address of a machine that has lately used the host's NQN with another ID (NV11).
	Twin string `json:"twin,omitempty"`
}

// HostReport is a portal's news of one host.
type HostReport struct {
	NQN string
	Inc uint64 `json:",omitempty"` // of the grant that it concerns
	// ID is that of the machine which is connected; "": none is.
	ID string `json:",omitempty"`
	// Lost and ShutDown say how the host's last controller has ended, if that is news.
	Lost, ShutDown bool   `json:",omitempty"`
	Secret         uint64 `json:",omitempty"`
	Twin           string `json:",omitempty"`
}

var hostIDText = lazyPattern(`^([0-9a-f]{32})?$`)

// After is the host as it is once a portal's report is applied.
func (h ExportHost) After(slot int, r HostReport) ExportHost {
	if r.Inc != h.Inc {
		return h
	}
	path := &h.Seen[slot]
	path.Twin, h.ID = r.Twin, cmp.Or(h.ID, r.ID)
	switch {
	case r.ID != "" && r.ID == h.ID:
		path.Open, path.Secret = true, r.Secret
	case r.Lost:
		path.Open = true
	case r.ShutDown && path.Open:
		path.Open = false
		if !h.Connected() { // the host has left, and could not tell the portals that it had lost
			for other := range h.Seen {
				h.abandon(other)
			}
		}
	}
	return h
}

// abandon closes a path that the host can no longer shut down.
func (h *ExportHost) abandon(slot int) {
	h.Stray = h.Stray || h.Seen[slot].Open
	h.Seen[slot].Open = false
}

func (h *ExportHost) hasOpenPath() bool {
	return slices.ContainsFunc(h.Seen[:], func(p HostPath) bool { return p.Open })
}

// Lost reports whether all paths of the host have ended without a shutdown.
func (h *ExportHost) Lost() bool { return !h.Connected() && h.hasOpenPath() }

// UUIDFor names the namespace and the subsystem to one of the export's hosts.
func (x *Export) UUIDFor(h *ExportHost) string {
	tail, _ := strconv.ParseUint(x.UUID[uuidStem:], 16, 48) // the map has checked it
	// An odd factor keeps incarnations apart, and changes all digits, so that people notice.
	return fmt.Sprintf("%s%012x", x.UUID[:uuidStem], (tail^h.Inc*0x9e3779b97f4b)&(1<<48-1))
}

// NQNFor is the name of the subsystem that one of the export's hosts may use.
func (x *Export) NQNFor(h *ExportHost) string { return nqnOfUUID + x.UUIDFor(h) }

// GrantOf finds the grant, also a revoked one, under which a host knows a subsystem by this name.
// Both results are nil if there is none.
func (m *Map) GrantOf(subsystem, host string) (*Export, *ExportHost) {
	for _, x := range m.exportsLike(subsystem) {
		if h := x.Host(host); h != nil && x.NQNFor(h) == subsystem {
			return x, h
		}
	}
	return nil, nil
}

// exportsLike are the exports of which a subsystem may be an incarnation.
func (m *Map) exportsLike(subsystem string) []*Export {
	uuid, ok := strings.CutPrefix(subsystem, nqnOfUUID)
	if !ok || len(uuid) < uuidStem {
		return nil
	}
	first, _ := m.exportAt(uuid[:uuidStem])
	end, _ := m.exportAt(uuid[:uuidStem] + "g") // after all hexadecimal digits
	return m.Exports[first:end]
}

// grantKey stands for a host in VDI.Grants, which users see who may not know its name.
func grantKey(nqn string) string { return strconv.FormatUint(fnv1a(nqn), 36) }

// beginGrant returns the incarnation of a host's new grant.
func (e *edit) beginGrant(x *Export, host string) uint64 {
	grants := e.m.VDI(x.Vid).Grants
	inc, known := grants[grantKey(host)]
	if !known {
		inc = grants[""]
	}
	if inc == spentGrant {
		inc = e.index
		e.rememberGrant(x, host, inc)
	}
	return inc
}

// endGrants spends the incarnations of the hosts that are about to leave x, if they may still have
// their devices (NV10).
func (e *edit) endGrants(x *Export) {
	for _, h := range x.Hosts {
		if h.Revoked && !h.Connected() && (h.Stray || h.hasOpenPath()) {
			e.rememberGrant(x, h.NQN, spentGrant)
		}
	}
}

func (e *edit) rememberGrant(x *Export, host string, inc uint64) {
	v, grants := e.vdi(x.Vid), map[string]uint64{}
	maps.Copy(grants, v.Grants)
	if len(grants) >= knownGrantsMax {
		maps.DeleteFunc(grants, func(key string, _ uint64) bool {
			return !slices.ContainsFunc(x.Hosts, func(h ExportHost) bool { return grantKey(h.NQN) == key })
		})
		grants[""] = spentGrant
	}
	grants[grantKey(host)] = inc
	v.Grants = grants
	e.putVDI(v)
}

// adoptGrants begins level 5. Nothing says how earlier paths have ended, so only the hosts that are
// connected now can keep their UUIDs beyond their present grants.
func (e *edit) adoptGrants() {
	var changed []*Export
	for _, was := range slices.Clone(e.m.VDIs) {
		if was.ExportUUID == "" {
			continue
		}
		v := e.vdi(was.Vid)
		v.Grants = map[string]uint64{"": spentGrant}
		if x := e.m.ExportOf(v); x != nil {
			x = x.clone()
			for i := range x.Hosts {
				h := &x.Hosts[i]
				v.Grants[grantKey(h.NQN)], h.Stray, h.Renewed = 0, !h.Connected(), e.m.SecretOf(h.NQN).Version()
				for slot, used := range h.Used {
					h.Seen[slot].Open = used
				}
			}
			changed = append(changed, x)
		}
		e.putVDI(v)
	}
	e.putExports(changed...)
}
