package claim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// With --direct, the claims stay with sheep-nbd, and the node borrows the VDI for each connection.
//
//	sheep-nbd                                 node
//	Lend: closes the VDI ── Ticket ─────────▶ Borrow: opens it, in the ticket's generation only
//	Loan.Opened: records ◀─ Receipt ───────── the handshake is completed after that
//	Loan.Changes: records ◀─ a change begins, or is held up
//	Loan.End: resumes ◀──── the connection or the link has ended

// lendTimeout bounds each side's part. After it sheep-nbd serves the guest, and needs no cluster
// for the handshake.
const lendTimeout = 3 * time.Second

// Ticket says for whom the node is to open the VDI.
type Ticket struct {
	Guest string `json:"guest,omitempty"` // Guest.Label
	Boots bool   `json:"boots,omitempty"` // Guest.Boots
	Terms *Terms `json:"terms,omitempty"` // nil: the guest has no claim yet
	// Client is for vdi.WithClient, since the node may not see the guest's process. It is missing
	// from the tickets of releases up to 0.11.1.
	Client string `json:"client,omitempty"`

	Writes bool `json:"writes,omitempty"` // it is the writer among the server's clients (G5)
	// Writer is another client that is, as nbd.Peer.Client names it.
	Writer string `json:"writer,omitempty"`
	// Changes is set at the node, for vdi.Device.OnChange. It has Loan.Changes called.
	Changes func(begins bool) bool `json:"-"`
}

// Receipt says what the node has opened.
type Receipt struct {
	Terms Terms          `json:"terms"`
	Info  nbd.ExportInfo `json:"info"`

	Reports bool `json:"reports,omitempty"` // the node will report the first change; release 0.11 asks
	Second  bool `json:"second,omitempty"`  // Record.Second
}

// Loan is a connection that the node serves. End it.
type Loan struct {
	k      *Keeper
	key    key
	guest  Guest
	ticket Ticket
	c      *claim // nil: there is none yet
	opened bool
	ref    state.Ref // of the VDI, once it is opened
	before int       // Keeper.changes when it began
}

var errFenced = errors.New("a guest has lost the VDI")

// Lendable says why the connections of this server cannot be at the node.
func (k *Keeper) Lendable() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	fenced := func(c *claim) bool {
		if c.lent > 0 {
			return c.LostIn(k.cluster.Maps.Map())
		}
		return (c.Lost != "" || c.guarded()) && c.here > 0
	}
	if k.find(fenced) != nil {
		return errFenced
	}
	return nil
}

// Lend closes the VDI here, so that the cluster client borrower can open it for a new connection.
// This server must have no connection. After an error it serves the new one itself.
func (k *Keeper) Lend(conn net.Conn, borrower string) (*Loan, error) {
	ctx, cancel := context.WithTimeout(k.ctx, lendTimeout)
	defer cancel()
	g, identified := k.identify(conn)
	l := &Loan{k: k, guest: g, key: k.keyOf(g, ""), ticket: Ticket{Guest: g.Label, Boots: g.Boots}}
	if identified {
		l.ticket.Client = g.client()
	} else {
		l.key.loan = l
	}
	k.endIfUnplugged(l.key, addressOf(conn))
	holds, err := l.begin(ctx, borrower)
	if err != nil {
		return nil, err
	}
	if err := leaveAll(ctx, holds); err != nil {
		l.End(false)
		return nil, err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if c := l.c; c != nil {
		k.advance(c)
		l.ticket.Terms, l.ticket.Writes = new(c.Terms), k.writes(c)
		l.ticket.Terms.Index = k.cluster.Maps.Map().Index
	}
	return l, nil
}

// begin counts the loan, and returns the disks that must be closed for it.
func (l *Loan) begin(ctx context.Context, borrower string) ([]*client.Disk, error) {
	k := l.k
	cl, err := k.connected(ctx)
	if err != nil {
		return nil, err
	}
	k.mu.Lock()
	check, known := k.loans == 0 && len(k.claims) > 0, k.claims[l.key] != nil
	k.mu.Unlock()
	if !known { // this server then refuses the guest, which the node would not do (G14)
		if err := cl.Backend.CheckNamesake(ctx, k.cfg.Target); err != nil {
			return nil, err
		}
	}
	if check { // closing would take long, and the node could not open the VDI
		if _, err := cl.newest(ctx); err != nil {
			return nil, err
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	busy := func(c *claim) bool { return c.resuming || c.pending() }
	if err := k.await(ctx, func() bool { return k.loans > 0 || k.find(busy) == nil }); err != nil {
		return nil, fmt.Errorf("the VDI is not open again yet: %w", err)
	}
	c := k.claims[l.key]
	fenced := c != nil && (c.Lost != "" || c.guarded() || c.hold != nil && c.hold.Err() != nil)
	if fenced {
		return nil, errFenced
	}
	// A guest that reconnects gives way only to the writer.
	if w := k.writerBefore(l.guest.program().IsTool(), func(o *claim) bool { return c == nil || k.writes(o) }); w != nil {
		l.ticket.Writer = w.Guest.client()
	}
	// The node would let this client write (G5), and take its end for that of a source (G6).
	away := func(o *claim) bool {
		return o != c && (o.seat != nil || c == nil && o.absent() && o.mayWrite()) && k.cfg.Host.Lives(o.Guest.Process)
	}
	if o := k.find(away); o != nil {
		return nil, fmt.Errorf("%s has not connected again", o.Guest.Label)
	}
	k.loans++
	l.before = k.changes
	if l.c = c; c != nil {
		c.lent++
		k.reserve(c)
	}
	for _, c := range k.claims { // the borrower's session is that of all guests here
		c.Terms = c.through(borrower)
		k.save(c)
	}
	return k.release(), nil
}

// Ticket is for the node.
func (l *Loan) Ticket() Ticket { return l.ticket }

// Opened records the guest's claim. After an error the connection must be ended.
func (l *Loan) Opened(r Receipt) error {
	k := l.k
	k.mu.Lock()
	defer k.mu.Unlock()
	c, err := k.begin(l.key, l.guest, r.Terms, r.Info)
	if err != nil {
		return err
	}
	if l.opened, l.ref = true, c.ref(); l.c == nil {
		l.c = c
		c.lent++
		k.reserve(c)
	}
	if r.Terms.Gen > c.Gen {
		c.Gen, c.Index = r.Terms.Gen, r.Terms.Index
	}
	if r.Second { // the report of the writer's next change may have come before the receipt
		c.Second, c.Overtaken = true, k.changes != l.before
	}
	k.save(c)
	return nil
}

// Changes records that a change of the guest begins, or is held up by another writer.
func (l *Loan) Changes(begins bool) {
	if l.opened {
		l.k.noteChange(l.ref, l.c, begins)
	}
}

// Recall is End for a connection that was taken from a node which may have failed. The VDI is then
// flushed even if the guest does not come back (G7).
func (l *Loan) Recall() {
	l.k.mu.Lock()
	if l.c != nil {
		l.c.recalled = time.Now()
	}
	l.k.mu.Unlock()
	l.End(false)
}

// End says that the node has closed the connection, and whether its guest has parted. If it returns
// true, the node's other connections must be taken back: one could write in this guest's place.
func (l *Loan) End(parted bool) (recall bool) {
	k, c := l.k, l.c
	k.mu.Lock()
	defer k.mu.Unlock()
	defer k.notify()
	if k.loans--; c == nil {
		return false
	}
	c.lent, c.parted = c.lent-1, partedAt(parted && l.opened, false)
	k.endIfLeft(c) // it has no hold
	k.reserve(c)
	return k.loans > 0 && c.seat != nil && k.cfg.Host.Lives(c.Guest.Process)
}

// Borrow opens an export at the node, for the connection that came with a ticket.
func Borrow(ctx context.Context, c *client.Client, b *vdi.Backend, export string, t Ticket) (nbd.Device, Receipt, error) {
	peer, _ := nbd.PeerFromContext(ctx)
	if t.Guest != "" {
		ctx = vdi.WithClient(ctx, cmp.Or(t.Client, peer.Client()))
	}
	var disk *client.Disk
	dev, info, err := b.OpenBy(ctx, export, func(ctx context.Context, name, snap string, o client.OpenOptions) (_ *client.Disk, err error) {
		g := Guest{Label: t.Guest, Boots: t.Boots}
		if t.Terms == nil {
			disk, err = openFirst(ctx, c, g, name, snap, o)
			return disk, err
		}
		if o.ReadOnly && !t.Terms.ReadOnly {
			return nil, errReadOnly
		}
		ctx, cancel := context.WithTimeout(ctx, lendTimeout)
		defer cancel()
		if _, err = c.WaitMap(ctx, t.Terms.Index); err == nil {
			disk, err = c.Open(ctx, name, snap, t.Terms.options(g, o.Keys))
		}
		return disk, err
	})
	if err != nil {
		return nil, Receipt{}, err
	}
	d, terms := &borrowed{dev.(*vdi.Device), disk.Share(), peer}, termsOf(c, disk)
	d.OnChange(t.Changes)
	d.TakeIfFreeFor(t.Writer)
	if t.Writes || terms.arrivesWriting(c.Map()) {
		d.TakeIfFree()
	}
	second := t.Terms == nil && t.Boots && d.Boot()
	return d, Receipt{Terms: terms, Info: info, Reports: t.Changes != nil, Second: second}, nil
}

// borrowed is a guest's device at the node.
type borrowed struct {
	*vdi.Device
	last *client.Disk // closed after the Device, to say whether the guest will be back (G6)
	peer nbd.Peer
}

func (d *borrowed) Close() error {
	err := d.Device.Close()
	if d.peer.Parted() {
		return errors.Join(err, closeHold(d.last))
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	return errors.Join(err, d.last.Leave(ctx))
}
