package node

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"path/filepath"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/audit"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/connlimit"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// A stranger's connection lives just long enough to hear why it is refused.
const (
	strangerBytesMax = 64 << 10
	strangerTimeMax  = 10 * time.Second
)

// Gate decides what those may do who are no nodes, and has the audit log.
func (n *Node) Gate() *access.Gate { return n.control.gate }

func newGate(n *Node) *access.Gate {
	cfg := audit.Config{Node: n.addr, Logger: n.log}
	if _, real := n.cfg.Store.FS.(vfs.OS); real || n.cfg.Store.FS == nil {
		cfg.Dir = filepath.Join(n.cfg.Dirs[0], "audit")
	}
	return &access.Gate{Member: n.Trust(), Map: n.Map, Users: n.cfg.Users, Audit: audit.Open(cfg)}
}

// connect gives an accepted connection its handler. In a secure cluster the gate stands in front of
// it, unless a node calls. Package trust closes plain connections once TLS is required.
func (k *control) connect(nc net.Conn) *wire.Conn {
	mode, entry := k.gate.Security(), k.n.cfg.Connections.Find(nc)
	if mode == state.SecurityOff {
		return k.connectUnverified(nc, entry)
	}
	who := k.n.Trust().Identify(nc)
	switch {
	case who.Kind == trust.Node:
		entry.Exempt()
		return wire.NewConn(nc, k)
	case !who.TLS && mode < state.RequireTLS:
		return k.connectUnverified(nc, entry)
	}
	v := &visitor{control: k, caller: &access.Caller{Identity: who, From: nc.RemoteAddr().String(), Via: "wire"}, entry: entry}
	if _, local := nc.(*wire.LocalConn); local {
		v.caller.From = "local"
	}
	stranger := who.Cert == nil || who.Kind == trust.Refused
	if !stranger {
		user, _ := k.gate.CountAs(v.caller)
		v.refusal = entry.Admit(connlimit.Frames, user)
		entry.IdleAfter(framesIdle)
	}
	if stranger || v.refusal != nil {
		nc.SetReadDeadline(time.Now().Add(strangerTimeMax))
		nc = limitedConn{nc, io.LimitReader(nc, strangerBytesMax)}
	}
	c := wire.NewConn(nc, v)
	c.ChargeTo(entry.Account())
	return c
}

type limitedConn struct {
	net.Conn
	in io.Reader
}

func (c limitedConn) Read(b []byte) (int, error) { return c.in.Read(b) }

// visitor handles the frames of a program that is no node.
type visitor struct {
	*control
	caller  *access.Caller
	entry   *connlimit.Entry
	refusal error // its user has too many connections
}

// Frame passes on what the gate allows.
func (v *visitor) Frame(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	if v.refusal != nil {
		reply(c, f.Header, wire.StatusBusy, []byte(v.refusal.Error()), b)
		return
	}
	if refuseSpare(v.entry, c, f, b) {
		return
	}
	v.entry.IdleAfter(framesIdle)
	leased := v.n.Leased()
	// A node that has just returned may not have heard of the authority that signed a client's
	// certificate. A refusal would reach the guest.
	if errors.Is(v.caller.Fault, trust.ErrForeign) {
		if trust.IssuerOf(v.n.Trust().Trust(), v.caller.Cert) != nil {
			c.Close(access.ErrBehind) // the client dials again
			return
		}
		if !leased {
			reply(c, f.Header, wire.StatusBehind, []byte(access.ErrBehind.Error()), b)
			return
		}
	}
	switch status, meta := v.gate.Frame(v.caller, f, leased); {
	case status != wire.StatusOK:
		reply(c, f.Header, status, meta, b)
	case f.Kind == wire.KindPropose:
		v.later(c, f, b, v.propose)
	case f.Kind == wire.KindWatch:
		v.startWatch(c, f, b, v.follow)
	default:
		v.control.Frame(c, f, b)
	}
}

// propose checks a command, and records its outcome.
func (v *visitor) propose(ctx context.Context, h wire.Header, meta []byte) (wire.Status, []byte) {
	cmd, err := state.DecodeCommand(meta)
	if err != nil {
		return wire.StatusInvalid, []byte(err.Error())
	}
	if err = access.ErrBehind; v.n.Leased() || v.caller.Kind != trust.Client {
		err = v.gate.Command(v.n.Map(), v.caller, cmd)
	}
	if errors.Is(err, access.ErrBehind) {
		return wire.StatusBehind, []byte(err.Error())
	}
	record := v.gate.Begin(v.caller, access.Describe(cmd))
	if err != nil {
		record(err)
		return wire.StatusDenied, []byte(err.Error())
	}
	if err := v.gate.Pace(ctx, cmd); err != nil {
		return wire.StatusBusy, []byte(err.Error()) // the client tries again
	}
	status, answer := v.decide(ctx, h, cmd)
	if res := new(state.Result); status == wire.StatusOK && json.Unmarshal(answer, res) == nil {
		record(res.Err())
	} else {
		record(errors.New("the outcome is unknown: " + string(answer)))
	}
	return status, answer
}

var errRightsChanged = errors.New("the watcher's rights have changed")

// follow sends a disk's view to a client that names a scope. Otherwise it sends an operator the map
// and its commands, and another user its view. All begin with a whole map: the one that the watcher
// has may be of another role.
func (v *visitor) follow(c *wire.Conn, req watchRequest) error {
	m := v.n.Map()
	if m.Index < req.at {
		return access.ErrBehind
	}
	if req.outgrown(m) {
		return v.watchDisks(c, *req.scope, func(m *state.Map) (*state.User, error) {
			r, err := v.gate.Require(m, v.caller, access.Client)
			return r.User, err
		})
	}
	if r, _ := v.gate.Rights(m, v.caller); r.Limited() {
		return v.sendViews(c, req)
	}
	req.at = 0
	return v.watchWhile(c, req, func() bool {
		r, _ := v.gate.Rights(v.n.Map(), v.caller)
		return !r.Limited()
	})
}

// sendViews sends the user's view, and then what changes in it.
func (v *visitor) sendViews(c *wire.Conn, req watchRequest) error {
	sub := v.n.cons.Subscribe()
	defer sub.Cancel()
	shared, leave := v.views.join(v.caller.Name)
	defer leave()
	var sent *state.Map
	for {
		m := v.n.Map()
		r, err := v.gate.Rights(m, v.caller)
		switch {
		case err != nil || !r.Limited():
			return errRightsChanged
		case req.outgrown(m):
			return errOutgrown
		case sent == nil || sent.Index < m.Index:
			view, change, whole, err := shared.next(m, r.User, sent)
			if err != nil {
				return err
			}
			// Another watcher may have built it from a newer map, in which our token has ended.
			if r, err := v.gate.Rights(v.n.Map(), v.caller); err != nil || !r.Limited() {
				return errRightsChanged
			}
			if sent = view; whole == nil {
				c.Send(&wire.Header{Kind: wire.KindView}, change, nil, nil)
				c.Flush()
				c.Written()
			} else {
				whole.Send(c)
			}
		}
		if !v.nextLook(c, sub.C) {
			return nil
		}
	}
}
