// Package direct lets sheep-nbd pass its NBD connections to the node on its machine, and take them
// back when that node fails. Its rules are in docs/design/direct.md.
//
//	client ── connects ──▶ Router (sheep-nbd) ── link: offer, descriptors ──▶ Server (node)
//	   │                     keeps a duplicate ◀── heartbeats, ends ─────────   │
//	   └───────────────────────────── NBD ──────────────────────────────────────┘
//
// The package knows nothing of clusters: a [Cluster] chooses the node, and an [Export] is the disk.
package direct

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/internal/app/claim"
)

// A link is a unix socket of type SOCK_SEQPACKET. Each packet is a note in JSON. A change that
// older programs must not ignore needs a new version.
const version = 2

// Offer says what sheep-nbd serves, and as whom.
type Offer struct {
	// Unseen is set by the node. The offer comes from outside the node's own container, so it may
	// be from any other container.
	Unseen bool `json:"-"`

	Version int `json:"version"`

	Client string `json:"client"`         // the ID for the link's sessions; unique
	Owner  string `json:"owner"`          // who holds them, for people
	User   string `json:"user,omitempty"` // of sheep-nbd's token; "": it has none
	Key    string `json:"key,omitempty"`  // the token's fingerprint
	// Ticket is client.Config.Ticket.
	Ticket string `json:"ticket,omitempty"`

	Target      string        `json:"target"` // NAME or NAME:SNAPSHOT
	Identity    uint64        `json:"identity,omitempty"`
	Export      string        `json:"export"`
	Description string        `json:"description,omitempty"`
	ReadOnly    bool          `json:"readOnly,omitempty"`
	Device      bool          `json:"device,omitempty"` // the client is a kernel device
	Handshake   time.Duration `json:"handshake,omitempty"`
}

// note is a packet. An empty one from the node accepts the offer, and later is its heartbeat.
type note struct {
	Offer   *Offer `json:"offer,omitempty"`
	Refused string `json:"refused,omitempty"`
	Conn    uint64 `json:"conn,omitempty"` // to the node: with its descriptor; from it: it has ended

	// With Conn, these say something else or more.
	Ticket  *claim.Ticket  `json:"ticket,omitempty"`  // to the node, with the descriptor
	Receipt *claim.Receipt `json:"receipt,omitempty"` // from it: the VDI is open, and the handshake waits
	Noted   bool           `json:"noted,omitempty"`   // to it: the receipt is recorded
	Parted  bool           `json:"parted,omitempty"`  // from it, at the end: nbd.Peer.Parted
	Disc    bool           `json:"disc,omitempty"`    // the same for nbd.Peer.Disconnected; a release may lack it

	// Wrote is a connection whose change the node is about to begin, and Held one whose change
	// another writer holds up. A release that lacks such a note takes it for a heartbeat.
	Wrote uint64 `json:"wrote,omitempty"`
	Held  uint64 `json:"held,omitempty"`
}

const (
	noteMax    = 64 << 10 // an offer's two texts of 4 KiB, with every byte escaped
	silenceMax = 2 * time.Second
)

// address is in the abstract namespace, so it needs no configuration and leaves no file.
func address(node string) *net.UnixAddr {
	return &net.UnixAddr{Net: "unixpacket", Name: "@sheepdog/direct/" + node}
}

// wire is one end of a link. One goroutine receives.
type wire struct {
	*net.UnixConn
	buffer []byte
	unseen bool // the peer is outside this process's PID namespace
}

// newWire refuses a peer that is neither root nor this process's user, or that is seen to be in a
// container. Anybody can use an abstract address, and each end relies on the other.
func newWire(c *net.UnixConn) (*wire, error) {
	var peer *unix.Ucred
	err := control(c, func(fd int) (err error) {
		peer, err = unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
		return err
	})
	if err == nil {
		err = checkUser(int(peer.Uid), os.Geteuid())
	}
	if err == nil && peer.Pid != 0 && !trust.OnHost(int(peer.Pid)) {
		err = fmt.Errorf("the other process, %d, runs in a container", peer.Pid)
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return &wire{c, make([]byte, noteMax), peer.Pid == 0}, nil
}

func checkUser(peer, own int) error {
	if peer != 0 && peer != own {
		return fmt.Errorf("the other process belongs to user %d, and this one to user %d", peer, own)
	}
	return nil
}

func control(c *net.UnixConn, f func(fd int) error) error {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	var inner error
	err = raw.Control(func(fd uintptr) { inner = f(int(fd)) })
	return errors.Join(err, inner)
}

func (w *wire) send(n note, rights []byte) error {
	b, _ := json.Marshal(n) // numbers and strings always encode
	w.SetWriteDeadline(time.Now().Add(silenceMax))
	_, _, err := w.WriteMsgUnix(b, rights, nil)
	return err
}

// receive returns the next note, and the connection that came with it, if any.
func (w *wire) receive() (n note, passed net.Conn, err error) {
	rights := make([]byte, unix.CmsgLen(4))
	length, rightsBytes, _, _, err := w.ReadMsgUnix(w.buffer, rights)
	if err != nil {
		return n, nil, err
	}
	err = json.Unmarshal(w.buffer[:length], &n)
	list, _ := unix.ParseSocketControlMessage(rights[:rightsBytes]) // the kernel wrote it
	for i := range list {
		fds, _ := unix.ParseUnixRights(&list[i])
		for _, fd := range fds {
			f := os.NewFile(uintptr(fd), "passed connection")
			if err == nil && passed == nil {
				passed, err = net.FileConn(f)
			}
			f.Close()
		}
	}
	return n, passed, err
}

// hungUp reports that the other end has ended the link, even if receive has not returned that yet.
func (w *wire) hungUp() bool {
	var ready int
	err := control(w.UnixConn, func(fd int) (err error) {
		for err = unix.EINTR; err == unix.EINTR; {
			ready, err = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}, 0)
		}
		return err
	})
	return err != nil || ready > 0
}

// await is receive for the node's notes. If time runs out, it looks once more: this process may
// have been the one that stood still.
func (w *wire) await() (n note, err error) {
	const lastLook = 50 * time.Millisecond
	for _, limit := range []time.Duration{silenceMax - lastLook, lastLook} {
		w.SetReadDeadline(time.Now().Add(limit))
		var passed net.Conn
		if n, passed, err = w.receive(); passed != nil {
			passed.Close()
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
	}
	return n, fmt.Errorf("the node was silent for %v", silenceMax)
}
