package daemon

import (
	"errors"
	"net"
	"path/filepath"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/audit"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/connlimit"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
	"github.com/sheepdog-go/sheepdog/vdi/sheepdog/server"
)

// Reach says who may use the protocol of the original Sheepdog, which has no authentication.
type Reach int

const (
	// ReachLocal admits the node's own user by the unix socket. It admits on loopback those whom
	// the node's own port admits, unless NBD by TCP is off or restricted.
	ReachLocal Reach = iota
	ReachAll
	ReachNone
)

// Files in the node's first directory.
const (
	sheepdogSocket = "sock"
	sheepdogLocks  = "sheepdog-locks.json"
)

// serveSheepdog serves that protocol on the node's port and on its unix socket. The node runs
// without the socket if it cannot be made: a directory's path may be too long for one.
func (n *Node) serveSheepdog() *server.Server {
	o := n.options
	fsys := o.Node.Store.FS
	if fsys == nil {
		fsys = vfs.OS{}
	}
	s := server.New(server.Config{
		Propose: n.Propose, Latest: n.Latest, Formatted: func() bool { return n.Cluster() != "" }, Admit: n.admitSheepdog,
		FS: fsys, LockFile: filepath.Join(o.Node.Dirs[0], sheepdogLocks), Logger: n.log, BytesMax: o.sheepdogBytesMax,
	})
	s.Serve(n.Sheepdog())
	if addr := o.shortNameAddr(); addr != "" {
		if l, err := o.network().Listen(addr); err != nil {
			n.log.Info("the Sheepdog protocol is not served on loopback", "err", err)
		} else {
			s.Serve(o.Node.Connections.Listen(l))
		}
	}
	if o.Sheepdog == ReachNone || o.Node.Store.FS != nil { // a simulated disk holds no socket
		return s
	}
	l, err := o.listenUnix(nbd.UnixSocket{Path: filepath.Join(o.Node.Dirs[0], sheepdogSocket)}, n.log)
	if err != nil {
		n.log.Info("the Sheepdog protocol has no unix socket", "err", err)
		return s
	}
	s.Serve(o.Node.Connections.Listen(l))
	return s
}

// shortNameAddr is a further address for that protocol alone, or "". Old QEMU connects to localhost
// for the short name sheepdog:NAME. Every local user can do so, which is why this needs ReachAll.
func (o *Options) shortNameAddr() string {
	host, port, _ := net.SplitHostPort(o.Node.Listen)
	if ip := net.ParseIP(host); o.Sheepdog != ReachAll || host == "" || ip.IsLoopback() || ip.IsUnspecified() {
		return ""
	}
	return net.JoinHostPort("127.0.0.1", port)
}

// admitSheepdog says why a connection is not served.
func (n *Node) admitSheepdog(nc net.Conn) error {
	gate := n.Gate()
	caller := gate.NBDCaller(nc.RemoteAddr(), nc.LocalAddr(), nil, false)
	caller.Via, caller.Unproven = "sheepdog", false // its own option opens this protocol to loopback
	err := n.options.admitSheepdog(nc)
	if err == nil && nc.LocalAddr().Network() != "unix" && n.options.Sheepdog != ReachAll {
		err = n.Door().Admit(nc.RemoteAddr(), nc.LocalAddr())
	}
	// The protocol can delete disks, so a secure node opens it to loopback only if it is told to.
	allowed := nc.LocalAddr().Network() == "unix" || caller.Admitted != "" && n.options.Sheepdog == ReachAll
	if gate.Security() == state.RequireTLS && !allowed {
		err = &access.Denial{Why: "this cluster is secure, and the original protocol has no authentication: use the node's unix socket"}
	}
	if err == nil {
		if err := n.options.Node.Connections.Find(nc).Admit(connlimit.Sheepdog, connlimit.User{}); err != nil {
			return err
		}
	}
	gate.Record(caller, audit.Entry{Kind: audit.Opened, Action: "connect"}, err)
	return err
}

// admitSheepdog says why the flags do not allow a connection.
func (o *Options) admitSheepdog(nc net.Conn) error {
	from, _ := nc.RemoteAddr().(*net.TCPAddr)
	switch {
	case o.Sheepdog == ReachNone:
		return errors.New("the node runs with --sheepdog-protocol=false")
	case o.Sheepdog == ReachAll || nc.LocalAddr().Network() == "unix":
		return nil
	case from == nil || !from.IP.IsLoopback():
		return errors.New("clients beyond loopback need --sheepdog-protocol")
	case o.Node.NBD == "" || o.Security.Restricts():
		return errors.New("NBD over TCP is off or restricted, so clients need the unix socket or --sheepdog-protocol")
	}
	return nil
}
