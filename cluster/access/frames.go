package access

import (
	"errors"
	"fmt"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/audit"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Kinds says who may send each kind of frame to a node. For a client, Gate.Frame decides further.
var Kinds = map[wire.Kind]Need{
	wire.KindHello: Client, wire.KindRead: Client, wire.KindWrite: Client, wire.KindZero: Client, wire.KindTrim: Client,
	wire.KindFlush: Client, wire.KindExtents: Client, wire.KindRelay: Client, wire.KindVacant: Client, wire.KindPing: Client,
	wire.KindPropose: Client, wire.KindWatch: Client, wire.KindKeep: Client, wire.KindWho: Client, wire.KindWanted: Client,

	wire.KindAppend: Node, wire.KindAcks: Node, wire.KindCommits: Node, wire.KindSync: Node, wire.KindActivate: Node,
	wire.KindSyncStart: Node, wire.KindUnitList: Node, wire.KindUnitGet: Node, wire.KindCopyData: Node, wire.KindCopyEnd: Node,
	wire.KindCopyDrop: Node, wire.KindSyncEnd: Node, wire.KindVerify: Node, wire.KindOnce: Node, wire.KindDigests: Node,
	wire.KindFetch: Node, wire.KindRotten: Node, wire.KindTransfer: Node, wire.KindMapCheck: Node, wire.KindPreload: Node,
	wire.KindAges: Node, wire.KindFlaws: Node, wire.KindOffer: Node,
	wire.KindShardRead: Node, wire.KindShardPut: Node, wire.KindShardList: Node, wire.KindShardDelete: Node,
	wire.KindShardVerify: Node, wire.KindShardNotice: Node,
	wire.KindRenew: Node, wire.KindMap: Node, wire.KindCommand: Node, wire.KindView: Node, wire.KindExited: Node,
	wire.KindClosed: Node, wire.KindJoin: Node, wire.KindRescue: Node, wire.KindReport: Node, wire.KindDrives: Node,
}

// outdated is the answer to a request that was made under an older map. A primary would give the
// same one, but its own map may be a moment behind the gate's, and show the disk still.
type outdated wire.Status

func (o outdated) Error() string { return wire.Status(o).String() }

// Frame returns StatusOK if a frame may go on to its handler, and otherwise the answer. A proposal
// must also pass Gate.Command.
//
// current says that this node had a lease before the call, so its map is recent. A node without one
// tells users to try again: an old map must not fail a guest's request.
func (g *Gate) Frame(c *Caller, f *wire.Frame, current bool) (wire.Status, []byte) {
	m, need := g.Map(), Kinds[f.Kind]
	if f.Kind == wire.KindPing && f.Flags != 0 { // it would tell the node that it is slow
		need = Node
	}
	if g.relayed(c) {
		return wire.StatusBehind, []byte("this program has not obtained root's certificate from the local node; in a container it needs a token")
	}
	r, err := g.Require(m, c, need)
	if err == nil && !r.Limited() {
		return wire.StatusOK, nil
	}
	q, malformed := parseRequest(f)
	switch {
	case c.Kind == trust.Client && q.io.Index > m.Index:
		err = ErrBehind
	case err == nil && malformed != nil:
		err = deny("the %s is malformed", f.Kind)
	case err == nil:
		err = q.check(m, r.User)
	}
	if err == nil && r.OfTenant() && !g.withinCeiling(m, r.User, &q, f) {
		return wire.StatusBusy, (&wire.Moved{}).Append(nil)
	}
	if err == nil {
		return wire.StatusOK, nil
	}
	if errors.Is(err, ErrBehind) || c.Kind == trust.Client && need == Client && !current {
		return wire.StatusBehind, []byte(ErrBehind.Error())
	}
	if status, ok := errors.AsType[outdated](err); ok {
		return wire.Status(status), (&wire.Moved{Index: m.Index}).Append(nil)
	}
	e := audit.Entry{Action: f.Kind.String()}
	if v := m.VDI(q.io.Vid); v != nil {
		e.VDIs = []string{v.Address()}
	}
	g.Record(c, e, err)
	if r.Rank == Anybody && c.Kind != trust.Client && f.Kind != wire.KindWatch {
		// A client gives up at StatusDenied. This one may have been forgotten when the cluster was
		// made secure: its guest waits until it is let in again.
		return wire.StatusInvalid, []byte(err.Error())
	}
	return wire.StatusDenied, []byte(err.Error())
}

// request is what rights depend on in a frame.
type request struct {
	kind   wire.Kind // of what a relay wraps
	group  state.GroupID
	named  bool // it speaks for a client
	fills  bool // it has FlagFill
	client string
	io     wire.IO
}

func parseRequest(f *wire.Frame) (q request, err error) {
	q.kind, q.group, q.fills = f.Kind, state.GroupID(f.Group), f.Flags&wire.FlagFill != 0
	switch f.Kind {
	case wire.KindPing, wire.KindWho, wire.KindWatch, wire.KindPropose:
	case wire.KindKeep, wire.KindWanted:
		q.named, q.client = true, string(f.Meta)
	case wire.KindHello:
		var hello wire.ClientHello
		err = hello.Parse(f.Meta)
		q.named, q.client = true, hello.Client
	case wire.KindRelay:
		var relay wire.Relay
		if relay.Parse(f.Meta) != nil || relay.Kind < wire.KindRead || relay.Kind > wire.KindExtents {
			return q, errors.New("malformed relay")
		}
		q.kind, q.named, q.client = relay.Kind, true, relay.Client
		err = q.io.Parse(relay.Meta)
	default:
		if Kinds[f.Kind] == Client {
			err = q.io.Parse(f.Meta)
		}
	}
	return q, err
}

// check keeps a user to its own clients and disks.
func (q *request) check(m *state.Map, u *state.User) error {
	if q.named && !u.Owns(q.client) {
		return foreignClient(u)
	}
	switch q.kind {
	case wire.KindPing, wire.KindWho, wire.KindWatch, wire.KindPropose, wire.KindKeep, wire.KindWanted, wire.KindHello:
		return nil
	case wire.KindRead, wire.KindExtents, wire.KindVacant, wire.KindFlush:
		return q.checkDisk(m, u, state.MayRead)
	}
	return q.checkDisk(m, u, state.MayWrite)
}

func (q *request) checkDisk(m *state.Map, u *state.User, need state.Right) error {
	v := m.VDI(q.io.Vid)
	gone := v == nil || v.Gen != q.io.Gen
	own := func(s *state.Session) bool { return u.Owns(s.Client) }
	switch {
	case m.Group(q.group) == nil:
		return ErrBehind
	case q.kind == wire.KindFlush && (gone || v.State == state.Deleted):
		return nil // it neither reads nor changes anything
	case q.fills && q.kind != wire.KindVacant && q.kind != wire.KindFlush:
		if s := m.Session(q.io.SessGen); gone || s == nil || !s.Fills || s.Vid != v.Vid || !own(s) {
			return outdated(wire.StatusFenced)
		}
	case gone:
		return outdated(wire.StatusGone)
	case v.State == state.Deleted && !slices.ContainsFunc(m.ReadersOf(v.Vid), own):
		return outdated(wire.StatusReadOnly) // its name may be another disk's by now
	case u.RightToVDI(v) < need:
		return lacks(u, need, fmt.Sprintf("VDI %06x", v.Vid))
	case q.kind == wire.KindWrite && v.State <= state.Closing && uint64(objstore.Key(q.io.Key).Index())*objstore.ObjectSize >= v.Size:
		return ErrBehind // primaries do not look at the size; the disk may have grown
	case q.io.Once.Sess != 0:
		return ownsSession(m, u, q.io.Once.Sess)
	}
	return nil
}
