package access

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/audit"
	"github.com/sheepdog-go/sheepdog/cluster/door"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// Need is the least that a caller must be. The zero value admits nodes alone.
type Need uint8

const (
	Anybody Need = iota + 1
	Client       // from here on in the order of state.UserRoles
	Reader
	Operator
	Administrator
	Node
)

func (n Need) String() string {
	return [...]string{"undecided", "anybody", "client", "reader", "operator", "administrator", "node"}[n]
}

// Caller is who asks.
type Caller struct {
	trust.Identity
	From string // address
	Via  string // http, wire or nbd
	// Admitted names an NBD client that something other than the table lets in.
	Admitted string
	// Unproven says that it is admitted only because it is on loopback. It is not root, the
	// server's user, or one of Gate.Users.
	Unproven bool
}

// Rights are what a caller is by one map.
type Rights struct {
	Rank  Need
	User  *state.User // nil: the caller is not in the table
	Until time.Time   // when its credentials end; zero: never
}

// Limited says that the user's grants decide which disks it may use.
func (r Rights) Limited() bool { return r.Rank < Operator }

// OfTenant says that the caller is the user of a tenant.
func (r Rights) OfTenant() bool { return r.User != nil && r.User.Tenant != "" }

// Denial is a refusal for want of a right. It wraps fs.ErrPermission.
type Denial struct {
	Why     string
	Unknown bool // the caller has not proved who it is
}

func (d *Denial) Error() string { return "access denied: " + d.Why }
func (d *Denial) Unwrap() error { return fs.ErrPermission }

func deny(format string, v ...any) error { return &Denial{Why: fmt.Sprintf(format, v...)} }

func unknown(format string, v ...any) (Rights, error) {
	return Rights{Rank: Anybody}, &Denial{Why: fmt.Sprintf(format, v...), Unknown: true}
}

// ErrBehind says that the map here is too old to decide.
var ErrBehind = errors.New("this node's copy of the access rights may be out of date: use another node")

// Gate decides for one program. Safe for concurrent use.
type Gate struct {
	Member *trust.Member // nil: the program is no node
	Map    func() *state.Map
	Audit  *audit.Log
	Users  door.Users // may use NBD on loopback as root may

	rates rates
	uses  uses
}

// Security is the cluster's mode. A node knows it before it has the map.
func (g *Gate) Security() state.Security {
	if g.Member != nil {
		return g.Member.Mode()
	}
	return g.Map().Security()
}

// relayed says that only a socket of root vouches for a caller. Behind that may be a proxy or a
// guest, so the caller is a mere reader. A blank node has no certificate to give, and no data.
func (g *Gate) relayed(c *Caller) bool {
	return c.Kind == trust.Local && c.Cert == nil && g.Member.Trust() != nil
}

// Rights says what a caller is by m, or why it is nobody.
func (g *Gate) Rights(m *state.Map, c *Caller) (Rights, error) {
	switch {
	case closedTo(m, c) && g.Member == nil: // sheep-nbd, which has none of the cluster's certificates
		return unknown("this cluster is secure, so this NBD port on loopback is closed to local users and containers: use a unix socket, or restart the server with --allow-user")
	case closedTo(m, c):
		return unknown("this cluster is secure, and its NBD port on loopback is closed to local users and containers: use a unix socket or a certificate from `sheep access certificate`, or restart the node with --allow-user")
	case c.Admitted != "":
		return Rights{Rank: Operator}, nil
	case c.Kind == trust.Client:
		return g.userRights(m, c)
	case c.Kind == trust.Node, c.Kind == trust.Plain && g.Security() < state.RequireTLS:
		return Rights{Rank: Node}, nil
	case g.relayed(c):
		return Rights{Rank: Reader, User: &state.User{Name: "root", Role: state.Reader}}, nil
	case c.Kind == trust.Local:
		return Rights{Rank: Administrator}, nil
	case c.Fault != nil:
		return unknown("%v", c.Fault)
	case c.Via == "nbd":
		return unknown("this cluster is secure: use TLS with a certificate from `sheep access certificate`")
	}
	return unknown("this cluster is secure: run as root on a running node (not in a container), or supply a token (SHEEP_TOKEN, or a bearer token over https)")
}

func (g *Gate) userRights(m *state.Map, c *Caller) (Rights, error) {
	u := m.Access.User(c.Name)
	if u == nil || u.Token(c.Key) == nil {
		return unknown("this token or certificate of %.64q is unknown or revoked: ask an administrator for a new one", c.Name)
	}
	until := u.Token(c.Key).Until
	if !until.IsZero() {
		now := time.Now()
		if g.uses.note(c.Key, now); !now.Before(until) {
			return unknown("the token of %s expired at %s: ask an administrator for a new one", u.Name, until.Format(time.RFC3339))
		}
	}
	return Rights{Rank: Client + Need(slices.Index(state.UserRoles, u.Role)), User: u, Until: until}, nil
}

// Require returns the caller's rights, and an error if they are less than need.
func (g *Gate) Require(m *state.Map, c *Caller, need Need) (Rights, error) {
	r, err := g.Rights(m, c)
	switch need = cmp.Or(need, Node); {
	case r.Rank >= need:
		return r, nil
	case err != nil:
		return r, err
	case need == Node:
		return r, deny("only nodes may do this, and %s is not a node", g.Name(c))
	case g.relayed(c):
		return r, deny("without a certificate, root has read-only access: use sheep, or the token of an %s", need)
	}
	return r, deny("this needs the role %s, and %s has the role %s", need, g.Name(c), r.Rank)
}

// Name is what the audit log calls a caller. A name that was not proved does not count.
func (g *Gate) Name(c *Caller) string {
	switch r, _ := g.Rights(g.Map(), c); {
	case c.Admitted != "" && r.Rank > Anybody:
		return c.Admitted
	case c.Kind == trust.Client && (r.User != nil || c.Cert != nil && !c.Retired):
		return c.Name
	case c.Kind == trust.Local:
		return "root"
	case c.Kind == trust.Node:
		return "node"
	case r.Rank == Node:
		return "anybody"
	}
	return "nobody"
}

// Begin notes who the caller is now, since its deed may change that. The function that it returns
// records the deed with its outcome. A Denial makes it a refusal; other entries need a Kind.
func (g *Gate) Begin(c *Caller, e audit.Entry) (record func(error)) {
	if c.Kind == trust.Node || g.Security() == state.SecurityOff {
		return func(error) {}
	}
	r, _ := g.Rights(g.Map(), c)
	e.User, e.From, e.Via, e.Operator = g.Name(c), c.From, c.Via, !r.Limited()
	if c.Kind == trust.Client {
		e.Token = state.UserToken{Key: c.Key}.ID()
	}
	return func(err error) {
		if d, ok := errors.AsType[*Denial](err); ok {
			e.Kind, e.Error = audit.Refusal, d.Why
		} else if err != nil {
			e.Error = err.Error()
		}
		if e.Kind != "" && !errors.Is(err, ErrBehind) {
			g.Audit.Record(e)
		}
	}
}

// Record adds a deed and its outcome to the audit log.
func (g *Gate) Record(c *Caller, e audit.Entry, err error) { g.Begin(c, e)(err) }

// rightTo is a user's right to a disk, or to a snapshot by its tag or number.
func rightTo(m *state.Map, u *state.User, name, snap string) state.Right {
	if v, err := m.Lookup(name, snap); err == nil {
		return u.RightToVDI(v)
	}
	return u.RightTo(name, snap)
}

// lacks is the refusal of a disk. It does not tell whether the disk exists.
func lacks(u *state.User, need state.Right, vdi string) error {
	verb := "read"
	if need == state.MayWrite {
		verb = "write"
	}
	if u.Tenant != "" && need == state.MayWrite { // no grant can allow it
		return deny("%s may not write %.300s: the VDIs of tenant %s have names such as %s.vm1", u.Name, vdi, u.Tenant, u.Tenant)
	}
	return deny("%s may not %s %.300s: an operator can allow it with `sheep access grant`", u.Name, verb, vdi)
}

func address(name, snap string) string {
	if snap == "" {
		return name
	}
	return name + ":" + snap
}
