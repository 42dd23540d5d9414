// Package door decides who may use a port without credentials, if nobody has asked to open it to
// all: root, the program's own user, and the users of --allow-user. The first two can read the data
// behind the port anyway. All protocols ask the same [Door], and refuse in their own words.
//
// Unix sockets need no door, because their file modes guard them.
package door

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"os/user"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// Users are the local users who are admitted besides root and the program's own user.
type Users []int

// Include reports whether the TCP socket at peer, which is connected to local, belongs to an
// admitted user of this machine. Call it while the peer waits for an answer.
func (u Users) Include(peer, local net.Addr) bool {
	uid, ok := trust.Owner(peer, local)
	if ok && !isOwn(uid) {
		return slices.Contains(u, uid)
	}
	return trust.Privileged(peer, local)
}

func isOwn(uid int) bool { return uid == 0 || uid == os.Geteuid() }

// Door guards the TCP ports of one program. A nil Door admits everybody.
type Door struct {
	Users Users
	// Applies reports whether the door decides at the moment. In a secure cluster, credentials do.
	Applies func() bool
	Logger  *slog.Logger

	mu     sync.Mutex // guards logged
	logged map[string]time.Time
}

// Shut reports whether the door refuses strangers.
func (d *Door) Shut() bool { return d != nil && d.Applies() }

// Admit returns nil if the peer of a connection may use it. Otherwise it logs and returns a refusal
// that names the way in, and wraps fs.ErrPermission.
func (d *Door) Admit(peer, local net.Addr) error {
	if !d.Shut() || d.Users.Include(peer, local) {
		return nil
	}
	r := explain(peer, local)
	if r != unknownOwner && d.isNews(r.why) {
		d.Logger.Warn("refused a connection", "port", local.String(), "why", r.why, "next", r.next)
	}
	return r
}

// logPeriod is the time after which the log repeats a refusal.
const logPeriod = time.Minute

// isNews keeps an entry for each local user at most.
func (d *Door) isNews(why string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if time.Since(d.logged[why]) < logPeriod {
		return false
	}
	if d.logged == nil {
		d.logged = map[string]time.Time{}
	}
	d.logged[why] = time.Now()
	return true
}

type refusal struct{ why, next string }

func (r refusal) Error() string { return "access denied: " + r.why + ": " + r.next }
func (r refusal) Unwrap() error { return fs.ErrPermission }

// unknownOwner is not logged: most such peers have given up, and have closed their sockets.
var unknownOwner = refusal{"the kernel does not report the user of this connection", "run `modprobe tcp_diag`, or use a unix socket"}

func explain(peer, local net.Addr) refusal {
	only := "this port admits only root"
	if self := os.Geteuid(); self != 0 {
		only += " and " + Name(self)
	}
	switch uid, ok := trust.Owner(peer, local); {
	case !ok && trust.Loopback(peer.String()):
		return unknownOwner
	case !ok:
		return refusal{only + " on its own machine", "use a client certificate that the server verifies, or a unix socket"}
	case isOwn(uid):
		return refusal{only + " outside containers", "use a unix socket, or restart the server with --insecure"}
	default:
		return refusal{only + ", not the user " + Name(uid), fmt.Sprintf("restart the server with --allow-user %s", Name(uid))}
	}
}

// Name returns a user's name, or its number if it has none.
func Name(uid int) string {
	number := strconv.Itoa(uid)
	if u, err := user.LookupId(number); err == nil {
		return u.Username
	}
	return number
}

// Listener closes the connections that the door refuses. It is for protocols that cannot carry a
// reason.
func (d *Door) Listener(l net.Listener) net.Listener { return listener{l, d} }

type listener struct {
	net.Listener
	door *Door
}

func (l listener) Accept() (net.Conn, error) {
	for {
		nc, err := l.Listener.Accept()
		if err != nil || l.door.Admit(nc.RemoteAddr(), nc.LocalAddr()) == nil {
			return nc, err
		}
		nc.Close()
	}
}

// ErrStranger says that a program which the door would refuse listens at a peer's address.
var ErrStranger = errors.New("a program of another user or of a container listens there")

// AdmitDialed is Admit for a connection that this program has made. It closes one that it refuses.
// While a peer is down, every local user can listen on its port.
func (d *Door) AdmitDialed(nc net.Conn) error {
	if !d.Shut() {
		return nil
	}
	uid, privileged, found := trust.Listener(nc)
	allowed := found && !isOwn(uid) && slices.Contains(d.Users, uid)
	if privileged || allowed {
		return nil
	}
	nc.Close()
	why := ErrStranger
	if !found { // it has just ended
		why = syscall.ECONNREFUSED
	}
	return &net.OpError{Op: "dial", Net: "tcp", Addr: nc.RemoteAddr(), Err: why}
}
