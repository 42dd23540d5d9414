package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// exportList collects one finding for each key, with all VDIs that it affects.
type exportList []Finding

func (l *exportList) add(k Key, v *state.VDI, describe func() (text, next string)) {
	i := slices.IndexFunc(*l, func(n Finding) bool { return n.Key == k })
	if i < 0 {
		text, next := describe()
		i, *l = len(*l), append(*l, Finding{Key: k, Text: text, Remedies: Advice(next)})
	}
	(*l)[i].VDIs = append((*l)[i].VDIs, v.Address())
}

// exportFindings returns the findings about NVMe exports. Each text names the first host or VDI.
func exportFindings(m *state.Map) []Finding {
	if len(m.Exports) == 0 {
		return nil
	}
	var list exportList
	holders := m.Holders()
	for _, x := range m.Exports {
		v := m.VDI(x.Vid)
		if !slices.ContainsFunc(x.Portals[:], func(id state.NodeID) bool { return id != state.NoNode }) {
			list.add(Key{Code: NVMePortal}, v, func() (string, string) {
				return "no node serves NVMe/TCP, but hosts have a grant for " + v.Address(), "start nodes with `sheep daemon --nvme HOST:PORT`, or revoke the hosts"
			})
		}
		for slot, id := range x.Portals {
			if n := m.Node(id); n != nil && n.Up {
				holder, held := holders[x.Vid]
				list.addPortal(m, x, slot, held && holder == id)
			}
		}
	}
	list.addHosts(m)
	for i := range list {
		slices.Sort(list[i].VDIs)
		list[i].VDIs = slices.Compact(list[i].VDIs)
	}
	return list
}

// addPortal adds the findings about one portal of an export. Its node is up.
func (l *exportList) addPortal(m *state.Map, x *state.Export, slot int, holds bool) {
	n, v := m.Node(x.Portals[slot]), m.VDI(x.Vid)
	if fault := x.Faults[slot]; fault != "" {
		l.add(Key{NVMePortal, OfNode(n.ID)}, v, func() (string, string) {
			return fmt.Sprintf("%s cannot serve %s over NVMe/TCP: %s", n.Addr, v.Address(), fault),
				"give that node the key with --key-file or --key-command; its log has the cause"
		})
		return
	}
	for _, h := range x.Hosts {
		code, effect := NVMePathLost, ""
		if holds {
			code, effect = NVMeUnserved, ", which serves it to other hosts, so its requests wait"
		}
		if h.Connected() && !h.Revoked && !h.Paths[slot] && (holds || h.Used[slot]) {
			l.add(Key{code, OfNode(n.ID)}, v, func() (string, string) {
				next := fmt.Sprintf("check the network between the host and %s, then run `nvme connect-all` on the host again", n.Portal)
				if !h.NoAuth {
					next = fmt.Sprintf("check that the host has the secrets that `sheep nvme secret %s` shows, and can reach %s; "+
						"then run `nvme connect` on it again", Quote(h.NQN), n.Portal)
				}
				return fmt.Sprintf("host %s has no path to %s through %s%s", h.NQN, v.Address(), n.Portal, effect), next
			})
		}
	}
}

// hostsNamed is how many hosts the text of a finding names.
const hostsNamed = 5

// addHosts adds the findings about hosts. Each text describes the first host, and names others.
func (l *exportList) addHosts(m *state.Map) {
	affected := map[Code][]string{}
	for _, x := range m.Exports {
		v := m.VDI(x.Vid)
		for _, h := range x.Hosts {
			twin := slices.IndexFunc(h.Seen[:], func(p state.HostPath) bool { return p.Twin != "" })
			add := func(code Code, holds bool) {
				if !holds || h.Revoked {
					return
				}
				l.add(Key{Code: code}, v, func() (string, string) { return describeHost(code, v, &h, twin) })
				if !slices.Contains(affected[code], h.NQN) {
					affected[code] = append(affected[code], h.NQN)
				}
			}
			add(NVMeHostLost, h.Lost())
			add(NVMeTwin, twin >= 0)
			add(NVMeOldSecrets, h.OldSecretsWork() || h.UsesOldSecrets())
		}
	}
	for i := range *l {
		n := &(*l)[i]
		hosts := affected[n.Code]
		if len(hosts) > 1 {
			n.Text += "; the same holds for " + strings.Join(hosts[1:min(len(hosts), hostsNamed)], ", ")
		}
		if len(hosts) > hostsNamed {
			n.Text += fmt.Sprintf(" and %d more", len(hosts)-hostsNamed)
		}
	}
}

func describeHost(code Code, v *state.VDI, h *state.ExportHost, twin int) (text, next string) {
	host := Quote(h.NQN)
	grant := Quote(v.Address()) + " " + host
	switch {
	case code == NVMeHostLost:
		return fmt.Sprintf("all paths of host %s to %s have ended without a shutdown", h.NQN, v.Address()),
			fmt.Sprintf("start the host, or repair its network; if it is not to return, run `sheep nvme revoke %s`", grant)
	case code == NVMeTwin:
		return fmt.Sprintf("the machine at %s was refused %s: it has the name of host %s, but another host ID", h.Seen[twin].Twin, v.Address(), h.NQN),
			fmt.Sprintf("give that machine its own /etc/nvme/hostnqn; if it is the host itself after a new installation, "+
				"run `sheep nvme revoke %s` and grant it again", grant)
	case h.OldSecretsWork():
		return fmt.Sprintf("the old secrets of host %s still work, because it has not used the new ones on all its paths", h.NQN),
			fmt.Sprintf("give it the secrets that `sheep nvme secret %s` shows; after a theft, run `sheep nvme secret --end-old %s`", host, host)
	}
	return fmt.Sprintf("host %s has used secrets that no longer work, so it loses each path that has to reconnect", h.NQN),
		fmt.Sprintf("give it the secrets that `sheep nvme secret %s` shows", host)
}
