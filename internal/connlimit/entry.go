package connlimit

import (
	"container/list"
	"net"
	"sync/atomic"
	"syscall"
	"time"
)

// Protocol is what a client speaks. The values are those of a metric's label.
type Protocol string

const (
	HTTP     Protocol = "http"
	Frames   Protocol = "frames"
	NBD      Protocol = "nbd"
	NVMe     Protocol = "nvme"
	Sheepdog Protocol = "sheepdog"
)

// User is whom a connection is counted for. The zero value is the connection's address, which has
// an account for each protocol.
type User struct {
	Name     string // such as "tenant acme"
	Operator bool   // it may use the reserve
}

// Tenant is the User for all of a tenant's connections.
func Tenant(name string) User { return User{Name: "tenant " + name} }

// Entry is a connection in a Table.
type Entry struct {
	t       *Table
	conn    net.Conn
	raw     syscall.RawConn
	arrived time.Time
	idleAt  atomic.Int64 // from when on it is idle, since Table.began; 0: it is in use

	// Table.mu guards these.
	account      *Account
	inAccount    *list.Element // nil: it has left the table
	inHandshakes *list.Element // nil: it is admitted, or has left
	protocol     Protocol
	spoke        bool
	refused      bool // it only waits to be told so
}

// Admit ends a client's handshake. At a limit, an idle connection is closed to make room. If there
// is none, the error is a *Refusal: the server passes it on, and closes the connection. Once a
// connection is admitted, further calls do nothing.
func (e *Entry) Admit(protocol Protocol, user User) error {
	if e == nil {
		return nil
	}
	if user.Name == "" {
		user.Name = sourceOf(e.conn) + " (" + string(protocol) + ")"
	}
	t := e.t
	t.mu.Lock()
	if e.inHandshakes == nil {
		t.mu.Unlock()
		return nil
	}
	victim, refusal := t.makeRoom(user)
	e.refused = refusal != nil
	if refusal == nil && e.inHandshakes != nil { // makeRoom may have found it closed
		t.remove(e)
		t.enter(e, t.users, user.Name)
		e.protocol = protocol
	}
	t.mu.Unlock()
	if victim != nil {
		victim.conn.Close()
	}
	if refusal != nil {
		t.note(refusal)
		return refusal
	}
	return nil
}

// makeRoom refuses one more connection of a user, unless there is room, or an idle connection to
// close in exchange. mu is held.
func (t *Table) makeRoom(user User) (victim *Entry, _ *Refusal) {
	held, free := t.share(user)
	if held >= free && scanDue(len(t.entries), t.pruned) {
		t.prune()
		held, free = t.share(user)
	}
	if held < free {
		return nil, nil
	}
	victim = t.users[user.Name].idleEntry()
	if victim == nil {
		if most := largest(t.users); most != nil && most.entries.Len() > held+1 {
			victim = most.idleEntry()
		}
	}
	switch {
	case victim != nil:
		t.remove(victim)
		return victim, nil
	case held == 0:
		return nil, refuse(LimitNode, "too many connections: this node has %d from clients, which is the limit that its %s allows",
			t.clients(), t.limits.Source)
	}
	return nil, refuse(LimitUser, "too many connections: %s has %d, which is the limit for one user; this node's %s allows %d in all",
		user.Name, held, t.limits.Source, t.limits.Clients)
}

// share returns how many connections a user has, and how many are free for it. mu is held.
func (t *Table) share(user User) (held, free int) {
	if a := t.users[user.Name]; a != nil {
		held = a.entries.Len()
	}
	if free = t.limits.Clients - t.clients(); !user.Operator {
		free -= t.limits.operatorReserve()
	}
	return held, free
}

// Crowded reports whether the connection's user has more than about half of those that it may have.
// Its server should then refuse connections that the user can do without.
func (e *Entry) Crowded() bool {
	if e == nil {
		return false
	}
	t := e.t
	t.mu.Lock()
	defer t.mu.Unlock()
	crowded := func() bool {
		held, free := t.share(User{Name: e.account.name})
		return 3*held > free
	}
	if crowded() && scanDue(len(t.entries), t.pruned) {
		t.prune()
	}
	return crowded()
}

// Exempt takes the connection out of the table, because it is another node's.
func (e *Entry) Exempt() {
	if e == nil {
		return
	}
	e.t.mu.Lock()
	defer e.t.mu.Unlock()
	if e.inAccount != nil {
		e.t.remove(e)
	}
}

// Account is that of the connection's user. Until Admit, it is that of its address.
func (e *Entry) Account() *Account {
	if e == nil {
		return nil
	}
	e.t.mu.Lock()
	defer e.t.mu.Unlock()
	return e.account
}

// IdleAfter allows the table to close the connection when it needs room, once d has passed. It is
// for protocols whose clients reconnect without an error.
func (e *Entry) IdleAfter(d time.Duration) {
	if e != nil {
		e.idleAt.Store(int64(time.Since(e.t.began) + d))
	}
}

// InUse takes IdleAfter back.
func (e *Entry) InUse() {
	if e != nil {
		e.idleAt.Store(0)
	}
}

func (e *Entry) closed() bool { return e.raw.Control(func(uintptr) {}) != nil }

// silent reports that the caller has sent nothing yet. mu is held.
func (e *Entry) silent() bool {
	if !e.spoke {
		e.raw.Control(func(fd uintptr) { e.spoke = hasReceived(fd) })
	}
	return !e.spoke
}
