package health

import (
	"fmt"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// Security is what admits strangers.
type Security struct {
	Step state.Security
	Open bool // other machines can reach the nodes, and need no credentials

	Loopback     bool     // local users need no credentials at an NBD port
	SpentHostKey bool     // a removed node knows the key from which hosts' secrets are derived
	Rotating     bool     // a rotation of the authority is not complete
	Exposed      int      // removed nodes that know the authority's key
	OpenProtocol []string // nodes that serve the original protocol without credentials
}

// Weakness is a weakness of a secure cluster, and what to do about it.
type Weakness struct {
	Text string `json:"text"`
	Next string `json:"next"`
}

// Openness is the zero value unless the cluster is open. member says that the node has a cluster.
func (s Security) Openness(member bool) Weakness {
	const text = "anyone who can reach this cluster has full access"
	switch {
	case !s.Open:
		return Weakness{}
	case !member:
		return Weakness{text, "start the nodes with --secure to change that"}
	}
	return Weakness{text, fmt.Sprintf("`sheep cluster secure %s` is step %d of 3 to change that", s.Step+1, s.Step+1)}
}

// Weaknesses are those of a secure cluster.
func (s Security) Weaknesses() (list []Weakness) {
	warn := func(applies bool, text, next string) {
		if applies {
			list = append(list, Weakness{text, next})
		}
	}
	warn(s.Loopback, "any local user of a node can open every VDI through the NBD port on loopback", "`sheep cluster secure --loopback closed` restricts it to root")
	warn(s.SpentHostKey, "a removed node can derive the secrets of NVMe hosts", "`sheep nvme secret --new --all` replaces them; then give each host its new ones")
	warn(s.Rotating, "a rotation of the certificate authority has begun",
		"renew the certificate directories that QEMU uses, if any; then `sheep cluster rotate-ca` completes it")
	warn(!s.Rotating && s.Exposed > 0 && s.Step >= state.PreferTLS,
		"the key of the certificate authority is known to "+units.Count(s.Exposed, "removed node", "removed nodes"), "`sheep cluster rotate-ca` replaces it")
	for _, addr := range s.OpenProtocol {
		list = append(list, Weakness{"any local user of node " + addr + " can use every VDI through the original protocol", "restart that node without --sheepdog-protocol"})
	}
	return list
}

func (v *View) findSecurity() {
	var all Weakness
	for _, w := range v.Security.Weaknesses() {
		all = Weakness{clauses(all.Text, w.Text), clauses(all.Next, w.Next)}
	}
	for code, w := range map[Code]Weakness{ClusterOpen: v.Security.Openness(v.Own.Cluster != ""), SecurityWeak: all} {
		if w.Text != "" {
			v.observe(Finding{Key: Key{Code: code}, Text: w.Text, Remedies: Advice(w.Next)})
		}
	}
}
