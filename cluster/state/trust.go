package state

import (
	"bytes"
	"fmt"
	"slices"
	"time"
)

// Security says how far a cluster insists on TLS. A cluster that serves takes the steps in order.
type Security uint8

const (
	SecurityOff Security = iota // no authority: anybody may do everything
	AcceptTLS                   // nodes get certificates, and answer TLS too
	PreferTLS                   // nodes speak TLS and encrypt gossip; plain clients are served
	RequireTLS                  // a connection without an identity gets nothing
)

var securityNames = [...]string{"off", "accept", "prefer", "require"}

func (s Security) String() string {
	if s > RequireTLS {
		return fmt.Sprint(uint8(s))
	}
	return securityNames[s]
}

// ParseSecurity is the reverse of String.
func ParseSecurity(word string) (Security, bool) {
	i := slices.Index(securityNames[:], word)
	return Security(max(i, 0)), i >= 0
}

// Security is the agreed step.
func (m *Map) Security() Security {
	if m.Trust == nil {
		return SecurityOff
	}
	return m.Trust.Mode
}

// Trust says who belongs to the cluster (docs/design/trust.md). It holds nothing secret.
type Trust struct {
	Index     uint64      `json:"index"` // map index of the last change
	Mode      Security    `json:"mode"`
	Authority []byte      `json:"authority"` // its certificate, in DER
	Keys      []NodeKey   `json:"keys"`
	Secret    Secret      `json:"secret"`
	Tokens    []JoinToken `json:"tokens,omitempty"`

	Next      *Rotation  `json:"next,omitempty" level:"3"`      // announced, and not yet switched to
	Rotations []Rotation `json:"rotations,omitempty" level:"3"` // completed, oldest first
	Abandoned [][]byte   `json:"abandoned,omitempty" level:"3"` // announced, and replaced before a switch
	Issued    []Issued   `json:"issued,omitempty" level:"3"`
	// Loopback is "" before the step require, and if a release up to 0.11 took that step or the
	// cluster was below level 3. That is open.
	Loopback Loopback `json:"loopback,omitempty" level:"3"`
	// HostKey is the origin of the secrets of NVMe hosts (hostsecrets.go).
	HostKey HostKey `json:"hostKey,omitzero" level:"4"`
}

// Loopback says who may use an NBD port on loopback without a certificate.
type Loopback string

const (
	LoopbackOpen   Loopback = "open"   // every local user
	LoopbackClosed Loopback = "closed" // root, and the user that the server runs as
)

// NodeKey binds a node to its public key.
type NodeKey struct {
	UUID    string    `json:"uuid"`
	Key     []byte    `json:"key"` // PKIX, in DER
	Addr    string    `json:"addr"`
	Gossip  string    `json:"gossip"`
	Removed bool      `json:"removed,omitempty"`
	Waiting time.Time `json:"waiting,omitzero"` // since when it is admitted and not registered
}

// Secret names the cluster's secret, from which the gossip key and join tokens are derived.
type Secret struct {
	ID    string    `json:"id"` // a hash of it
	Made  time.Time `json:"made"`
	Spent bool      `json:"spent,omitempty"` // a removed node knows it
}

// JoinToken lets new nodes in.
type JoinToken struct {
	ID     string    `json:"id"`
	Secret string    `json:"secret"` // ID of the secret that it is derived from
	Until  time.Time `json:"until"`
	Uses   int       `json:"uses"` // left
}

// Key finds a node's key; nil: it has none.
func (t *Trust) Key(uuid string) *NodeKey {
	if i := slices.IndexFunc(t.Keys, func(k NodeKey) bool { return k.UUID == uuid }); i >= 0 {
		return &t.Keys[i]
	}
	return nil
}

// Token finds a join token; nil: there is none.
func (t *Trust) Token(id string) *JoinToken {
	if i := slices.IndexFunc(t.Tokens, func(k JoinToken) bool { return k.ID == id }); i >= 0 {
		return &t.Tokens[i]
	}
	return nil
}

// Public is what a client needs: all but the join tokens and the issued certificates.
// It is nil if t is.
func (t *Trust) Public() *Trust {
	if t == nil {
		return nil
	}
	public := *t
	public.Tokens, public.Issued = nil, nil
	return &public
}

// TrustChange changes Map.Trust. Only nodes propose it. The first field that is set counts.
type TrustChange struct {
	Found       *Founding  `json:",omitempty"` // begin AcceptTLS
	Mode        Security   `json:",omitempty"`
	Admit       *Admission `json:",omitempty"`
	Expel       string     `json:",omitempty"` // uuid of a node that never registered
	Secret      string     `json:",omitempty"` // ID of the next secret
	AddToken    *JoinToken `json:",omitempty"`
	DeleteToken string     `json:",omitempty"`

	Announce *Rotation        `json:",omitempty" level:"3"`
	Switch   *AuthoritySwitch `json:",omitempty" level:"3"`
	Issued   *Issued          `json:",omitempty" level:"3"`
	Loopback Loopback         `json:",omitempty" level:"3"`
}

// Founding gives a cluster its authority.
type Founding struct {
	Authority []byte
	Secret    string
	Founder   NodeKey // the node that has both
}

// Admission lists a node's key. During AcceptTLS a registered node needs no token for that.
type Admission struct {
	Node  NodeKey
	Token string `json:",omitempty"`
}

const (
	joinTokensMax = 1000
	derBytesMax   = 8 << 10 // of a key or a certificate
)

// trust returns a copy of Map.Trust that may be changed.
func (e *edit) trust() *Trust {
	t := *e.m.Trust
	t.Index, t.Keys, t.Tokens = e.index, slices.Clone(t.Keys), slices.Clone(t.Tokens)
	e.m.Trust = &t
	return &t
}

func (e *edit) changeTrust(c *TrustChange) *Error {
	switch {
	case c.Found != nil:
		return e.found(c.Found, AcceptTLS)
	case e.m.Trust == nil:
		return refuse(Invalid, "the cluster is open: `sheep cluster secure accept` is the first step to secure it")
	case c.Mode != SecurityOff:
		return e.setSecurity(c.Mode)
	case c.Admit != nil:
		return e.admit(c.Admit)
	case c.Expel != "":
		if e.m.NodeByUUID(c.Expel) != nil {
			return refuse(Stale, "the node has registered")
		}
		e.distrust(c.Expel)
	case c.Secret != "" && len(c.Secret) <= wordBytesMax:
		e.trust().Secret = Secret{ID: c.Secret, Made: e.now}
	case c.AddToken != nil:
		return e.addJoinToken(*c.AddToken)
	case c.Announce != nil:
		return e.announce(*c.Announce)
	case c.Switch != nil:
		return e.switchAuthority(c.Switch)
	case c.Issued != nil:
		return e.recordIssued(*c.Issued)
	case c.Loopback == LoopbackOpen, c.Loopback == LoopbackClosed:
		e.trust().Loopback = c.Loopback
	case e.m.Trust.Token(c.DeleteToken) == nil:
		return refuse(Missing, "there is no join token %.40q: see `sheep cluster token list`", c.DeleteToken)
	default:
		t := e.trust()
		t.Tokens = slices.DeleteFunc(t.Tokens, func(k JoinToken) bool { return k.ID == c.DeleteToken })
	}
	return nil
}

// found may replace an authority during AcceptTLS: its key may have been lost with the founder.
func (e *edit) found(c *Founding, mode Security) *Error {
	switch {
	case !e.m.AtLevel(2):
		return refuse(Invalid, "a secure cluster needs level 2")
	case e.m.Security() > AcceptTLS:
		return refuse(Exists, "the cluster has its authority already")
	case len(c.Authority) == 0 || len(c.Authority) > derBytesMax || c.Secret == "" || len(c.Secret) > wordBytesMax:
		return refuse(Invalid, "the authority or the secret is missing or too long")
	}
	e.m.Trust = &Trust{Mode: mode, Authority: c.Authority, Secret: Secret{ID: c.Secret, Made: e.now}}
	if mode == RequireTLS && e.m.AtLevel(3) { // a new cluster has no guests that could lose their VDIs
		e.m.Trust.Loopback = LoopbackClosed
	}
	return e.listKey(c.Founder)
}

func (e *edit) setSecurity(mode Security) *Error {
	now := e.m.Security()
	switch {
	case mode == now:
		return nil
	case mode > RequireTLS:
		return refuse(Invalid, "there is no step %s", mode)
	case mode > now+1:
		return refuse(Invalid, "the cluster is at step %s: `sheep cluster secure %s` comes first", now, now+1)
	case mode < PreferTLS:
		return refuse(Invalid, "nodes that speak TLS never go back: `sheep cluster secure prefer` lets plain clients in")
	}
	for _, n := range e.m.Nodes {
		if !n.Removed && e.m.Trust.Key(n.UUID) == nil {
			return refuse(Busy, "node %d (%s) has no certificate yet: start it, or remove it", n.ID, n.Addr)
		}
	}
	e.trust().Mode = mode
	return nil
}

func (e *edit) admit(c *Admission) *Error {
	n, k := e.m.NodeByUUID(c.Node.UUID), e.m.Trust.Key(c.Node.UUID)
	switch {
	case n != nil && n.Removed || k != nil && k.Removed:
		return refuse(Wrong, "this node was removed from the cluster: %s", e.m.removedAdvice("empty its directory to join anew"))
	case k != nil && bytes.Equal(k.Key, c.Node.Key):
		return nil // it did not get the first answer
	case k != nil && e.m.AtLevel(3):
		return refuse(Wrong, "the cluster knows this node by another key: delete epoch/node.json* in its first directory and start it with --replace")
	case k != nil:
		return refuse(Wrong, "the cluster knows this node by another key: remove it, and let it join with an empty directory")
	case n != nil && e.m.Security() == AcceptTLS:
		return e.listKey(c.Node)
	}
	token := e.trust().Token(c.Token)
	switch {
	case token == nil:
		return refuse(Wrong, "the cluster has no such join token")
	case e.now.After(token.Until):
		return refuse(Wrong, "the join token has expired: make another with `sheep cluster token create`")
	case token.Uses < 1:
		return refuse(Wrong, "the join token is used up: make another with `sheep cluster token create`")
	}
	token.Uses--
	return e.listKey(c.Node)
}

func (e *edit) listKey(k NodeKey) *Error {
	if k.UUID == "" || max(len(k.UUID), len(k.Addr), len(k.Gossip)) > wordBytesMax || len(k.Key) == 0 || len(k.Key) > derBytesMax {
		return refuse(Invalid, "a node's identity, address or key is missing or too long")
	}
	k.Removed, k.Waiting = false, time.Time{}
	if e.m.NodeByUUID(k.UUID) == nil {
		k.Waiting = e.now
	}
	t := e.trust()
	t.Keys = append(t.Keys, k)
	return nil
}

func (e *edit) addJoinToken(k JoinToken) *Error {
	t := e.trust()
	t.Tokens = slices.DeleteFunc(t.Tokens, func(old JoinToken) bool { return e.now.After(old.Until) })
	// A used token stays until its place is needed: a node that missed the answer shows it again.
	used := slices.IndexFunc(t.Tokens, func(old JoinToken) bool { return old.Uses < 1 })
	if used >= 0 && len(t.Tokens) >= joinTokensMax && e.m.AtLevel(9) {
		t.Tokens = slices.Delete(t.Tokens, used, used+1)
	}
	k.Until = normal(k.Until)
	switch {
	case k.ID == "" || len(k.ID) > wordBytesMax || k.Uses < 1 || t.Token(k.ID) != nil:
		return refuse(Invalid, "a join token needs an id of its own and at least one use")
	case k.Secret != t.Secret.ID || t.Secret.Spent:
		return refuse(Stale, "the cluster is changing its secret: try again")
	case len(t.Tokens) >= joinTokensMax:
		return refuse(Busy, "there are %d join tokens: delete some", len(t.Tokens))
	}
	t.Tokens = append(t.Tokens, k)
	return nil
}

// registerKey keeps a node's addresses beside its key. It refuses a node that should have a key.
func (e *edit) registerKey(c *Register) *Error {
	if e.m.Trust == nil {
		return nil
	}
	switch k := e.m.Trust.Key(c.UUID); {
	case k == nil && e.m.Security() == AcceptTLS:
	case k == nil || k.Removed:
		return refuse(Wrong, "the node was removed from this secure cluster, or never admitted: it needs an empty directory and a join token")
	case k.Addr != c.Addr || k.Gossip != c.Gossip || !k.Waiting.IsZero():
		k = e.trust().Key(c.UUID)
		k.Addr, k.Gossip, k.Waiting = c.Addr, c.Gossip, time.Time{}
	}
	return nil
}

// distrust ends what a removed node knows: its key, the secret, and the tokens derived from it.
func (e *edit) distrust(uuid string) {
	if e.m.Trust == nil || e.m.Trust.Key(uuid) == nil {
		return
	}
	t := e.trust()
	t.Key(uuid).Removed, t.Secret.Spent, t.Tokens = true, true, nil
	t.HostKey.Spent = t.HostKey.Secret != ""
}

func (m *Map) checkTrust() error {
	if t := m.Trust; t != nil && (t.Mode < AcceptTLS || t.Mode > RequireTLS || t.Index > m.Index) {
		return fmt.Errorf("security is at step %s since index %d", t.Mode, t.Index)
	}
	return nil
}
