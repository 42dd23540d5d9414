package claim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// Config describes the server that a Keeper works for.
type Config struct {
	Host Host
	// Target is the one VDI or snapshot that it serves, and Export the name by which it does. Both
	// are "" for a server of all VDIs.
	Target, Export string
	ReadOnly       bool   // it opens nothing for writing
	Ticket         string // client.Config.Ticket
	Logger         *slog.Logger
}

// Cluster is a server's way to its VDIs. Maps, Propose and Latest are those of the Client.
type Cluster struct {
	Client  *client.Client
	Maps    client.Maps
	Propose func(context.Context, *state.Command) (state.Result, error)
	Latest  func(context.Context) (index uint64, err error)
	Backend *vdi.Backend
	Keys    client.Keys
}

const (
	// A guest without a connection is polled for its end, at first quickly: a process that is
	// killed closes its sockets a moment before it ends.
	pollMin = 2 * time.Millisecond
	pollMax = 250 * time.Millisecond

	closeTimeout = 10 * time.Second // for the last flush

	// returnWait is how long a client keeps its claim after it has hung up on pending requests. It
	// knows that it is disconnected, so it comes back at once or never.
	returnWait = 5 * time.Second
)

// Keeper has the claims of one server's guests, and keeps their VDIs open. It is the server's
// nbd.Backend. It serves known guests before it has a cluster.
type Keeper struct {
	cfg   Config
	self  Process
	ctx   context.Context // ends with Stop
	stop  context.CancelFunc
	tasks sync.WaitGroup

	mu      sync.Mutex // guards what follows, and the claims
	store   Store      // nil: there is none yet
	cluster *Cluster   // likewise
	claims  map[key]*claim
	removed map[key]bool  // read-only disks that running guests have had
	loans   int           // connections at the node; while there are any, nothing is held here
	changes int           // how often a change of a VDI was reported to begin
	changed chan struct{} // closed and replaced after each change
	warned  time.Time     // of a client whose process is hidden
}

// key names a claim. A guest that cannot be identified has one for each loan, and no record.
type key struct {
	guest  Process
	export string
	loan   *Loan
}

// claim is one guest's claim on one VDI.
type claim struct {
	Record
	key     key
	saved   Record
	unsaved bool // the last attempt to save it has failed
	added   time.Time

	ctx     context.Context // ends with the claim, or the Keeper
	end     context.CancelFunc
	valid   context.Context // ends when it is lost
	lose    context.CancelFunc
	failure atomic.Pointer[error] // what its requests get then

	here, lent int       // the guest's connections, at this server and at the node
	parted     time.Time // from when the guest counts as done, unless it connects again; zero: never
	recalled   time.Time // when the node was last relieved of the guest

	hold     *client.Disk     // keeps the VDI open; connections share its session
	seat     *vdi.Reservation // keeps this server's other clients from writing
	resuming bool
	refusal  error // why it cannot be resumed until a person acts
	shown    bool  // it is lost, and showFenced was started
}

func (c *claim) absent() bool { return c.here+c.lent == 0 }

func (c *claim) hasParted() bool { return !c.parted.IsZero() && !time.Now().Before(c.parted) }

// pending says that it is not known yet whether the guest gets its VDI again.
func (c *claim) pending() bool { return c.hold == nil && c.Lost == "" && c.refusal == nil }

// New returns a Keeper. Close it.
func New(cfg Config) *Keeper {
	k := &Keeper{cfg: cfg, self: cfg.Host.Self(), claims: map[key]*claim{}, removed: map[key]bool{}, changed: make(chan struct{})}
	k.ctx, k.stop = context.WithCancel(context.Background())
	return k
}

// Keep takes up the claims in a store, and from now on keeps all claims there (G3). Call it once no
// other server can accept their guests.
func (k *Keeper) Keep(s Store) {
	records, err := s.Load()
	if err != nil {
		k.cfg.Logger.Warn("cannot read the claims of earlier guests", "err", err, "next", "restart these guests: until then they count as new ones")
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.store = s
	for _, c := range k.claims {
		k.save(c)
	}
	for _, r := range records {
		id := key{guest: r.Guest.Process, export: r.Export}
		if !k.cfg.Host.Lives(id.guest) {
			k.remove(r)
		} else if k.claims[id] == nil {
			k.add(id, r).saved = r
		}
	}
}

// Connect gives the Keeper its cluster. It resumes all claims at once (G4).
func (k *Keeper) Connect(c Cluster) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.cluster = &c
	k.notify()
}

// Stop resumes nothing from now on, and disconnects the guests that wait for that. It comes before
// the server's shutdown, which would wait for their requests.
func (k *Keeper) Stop() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.stop()
}

// Close flushes and closes the VDIs. The claims stay in the store for the next server. It comes
// after the server's shutdown.
func (k *Keeper) Close(ctx context.Context) error {
	k.Stop()
	k.tasks.Wait()
	k.mu.Lock()
	var ended []*client.Disk
	for _, c := range k.claims {
		if hold := k.endIfLeft(c); hold != nil {
			ended = append(ended, hold)
		}
	}
	holds := k.release()
	for _, c := range k.claims {
		if !k.cfg.Host.Lives(c.Guest.Process) {
			k.remove(c.Record)
		}
	}
	k.store = nil
	k.mu.Unlock()
	// A platform stops the server as soon as a migration's source has ended, perhaps before tend
	// has noticed. The target must hear of that end, or it would not take the VDI over (G6).
	var errs error
	for _, d := range ended {
		errs = errors.Join(errs, d.Close(ctx))
	}
	return errors.Join(errs, leaveAll(ctx, holds))
}

// Forget ends all claims, because their guest is a device that was detached.
func (k *Keeper) Forget() {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, c := range k.claims {
		k.remove(c.Record)
	}
	k.store = nil
}

// release takes the holds from all claims. mu is held.
func (k *Keeper) release() (holds []*client.Disk) {
	for _, c := range k.claims {
		if c.hold != nil {
			k.advance(c)
			holds, c.hold = append(holds, c.hold), nil
		}
	}
	return holds
}

// leaveAll closes disks whose guests continue elsewhere (G6).
func leaveAll(ctx context.Context, holds []*client.Disk) error {
	errs := make([]error, len(holds))
	var wg sync.WaitGroup
	for i, d := range holds {
		wg.Go(func() { errs[i] = d.Leave(ctx) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

func (k *Keeper) notify() {
	close(k.changed)
	k.changed = make(chan struct{})
}

var errStopped = fmt.Errorf("the server is stopping: %w", syscall.ESHUTDOWN)

// await returns nil when ok does, with mu held all the while since. mu is held.
func (k *Keeper) await(ctx context.Context, ok func() bool) error {
	for !ok() {
		changed := k.changed
		k.mu.Unlock()
		var err error
		select {
		case <-changed:
		case <-ctx.Done():
			err = context.Cause(ctx)
		case <-k.ctx.Done():
			err = errStopped
		}
		if k.mu.Lock(); err != nil {
			return err
		}
	}
	return nil
}

// connected waits for the cluster.
func (k *Keeper) connected(ctx context.Context) (*Cluster, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if err := k.await(ctx, func() bool { return k.cluster != nil }); err != nil {
		return nil, fmt.Errorf("wait for the cluster: %w", err)
	}
	return k.cluster, nil
}

func (k *Keeper) keyOf(g Guest, export string) key {
	if export == k.cfg.Export {
		export = ""
	}
	return key{guest: g.Process, export: export}
}

// add begins to tend a claim. mu is held.
func (k *Keeper) add(id key, r Record) *claim {
	c := &claim{Record: r, key: id, added: time.Now()}
	c.ticket = k.cfg.Ticket
	c.ctx, c.end = context.WithCancel(k.ctx)
	c.valid, c.lose = context.WithCancel(context.Background())
	if r.Lost != "" {
		c.fail()
	}
	k.claims[id] = c
	if k.ctx.Err() == nil {
		k.tasks.Go(func() { k.tend(c) })
	}
	return c
}

// begin returns the claim of a guest for which the VDI has just been opened. It is a new one,
// unless another connection of that guest was quicker. mu is held.
func (k *Keeper) begin(id key, g Guest, t Terms, info nbd.ExportInfo) (*claim, error) {
	if c := k.claims[id]; c != nil {
		if c.Identity != t.Identity || c.Lost != "" {
			return nil, fmt.Errorf("%s has just been replaced: %w", t.Name, syscall.EBUSY)
		}
		return c, nil
	}
	info.Contexts = nil // they are for backup programs, which do not reconnect
	c := k.add(id, Record{Version: recordVersion, Guest: g, Export: id.export, Terms: t, Target: k.cfg.Target, Server: k.self, Info: info})
	if t.arrivesWriting(k.cluster.Maps.Map()) {
		k.makeWriter(c)
	}
	k.save(c)
	return c, nil
}

// partedAt is claim.parted after the end of a connection.
func partedAt(parted, hungUp bool) time.Time {
	switch {
	case parted:
		return time.Now()
	case hungUp:
		return time.Now().Add(returnWait)
	}
	return time.Time{}
}

// leave counts one connection less. If that ends the claim, it closes the VDI.
func (k *Keeper) leave(c *claim, parted time.Time) error {
	k.mu.Lock()
	c.here, c.parted = c.here-1, parted
	hold := k.endIfLeft(c)
	k.notify()
	k.mu.Unlock()
	return closeHold(hold)
}

// endIfLeft ends the claim of a guest that has parted or ended (G1), and returns its hold. What a
// failed node has left unflushed is flushed first. mu is held.
func (k *Keeper) endIfLeft(c *claim) (hold *client.Disk) {
	switch {
	case k.claims[c.key] != c || !c.absent():
		return nil
	case c.hasParted() && c.Guest.PID != 0: // the kernel hangs up whenever it likes
	case c.key.loan == nil && k.cfg.Host.Lives(c.Guest.Process):
		return nil
	case time.Since(c.recalled) < closeTimeout && c.Lost == "":
		return nil
	}
	k.end(c)
	hold, c.hold = c.hold, nil
	return hold
}

// end forgets a claim. mu is held.
func (k *Keeper) end(c *claim) {
	k.noteRemoval(c)
	delete(k.claims, c.key)
	k.remove(c.Record)
	c.end()
	k.reserve(c)
	k.notify()
}

func closeHold(d *client.Disk) error {
	if d == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	return d.Close(ctx)
}

// tend follows a claim's guest and the cluster map until the claim ends.
func (k *Keeper) tend(c *claim) {
	var maps <-chan struct{}
	for pause := pollMin; ; {
		k.mu.Lock()
		if maps == nil && k.cluster != nil {
			var cancel func()
			maps, cancel = k.cluster.Maps.Subscribe()
			defer cancel()
		}
		hold := k.endIfLeft(c)
		doubt := k.review(c)
		if c.unsaved {
			k.save(c)
		}
		changed, poll := k.changed, doubt || c.absent() || c.Plugging != "" || c.unsaved
		k.mu.Unlock()
		if err := closeHold(hold); err != nil {
			k.cfg.Logger.Warn("cannot close the VDI of a guest that has ended", "err", err, "next", "see `sheep status`")
		}
		var later <-chan time.Time
		if poll {
			later, pause = time.After(pause), min(2*pause, pollMax)
		} else {
			pause = pollMin
		}
		select {
		case <-c.ctx.Done():
			return
		case <-changed:
		case <-maps:
		case <-later:
		}
	}
}

// review brings a claim up to date, and has it resumed if it needs that. doubt says that the map
// no longer honours it, which its hold has yet to confirm. mu is held.
func (k *Keeper) review(c *claim) (doubt bool) {
	if c.ctx.Err() != nil || k.cluster == nil {
		return false
	}
	k.learnMode(c)
	if c.Lost != "" {
		k.reviewLost(c)
		return false
	}
	doubt = !k.advance(c) && c.hold != nil
	if c.hold != nil && (c.hold.Err() != nil || c.disinherited(k.cluster.Maps.Map())) {
		k.dropHold(c)
	}
	if c.hold == nil && !c.resuming && k.loans == 0 {
		c.resuming = true
		k.tasks.Go(func() { k.resume(c) })
	}
	k.reserve(c)
	return doubt
}

// dropHold has a claim resumed, or found to be lost. mu is held.
func (k *Keeper) dropHold(c *claim) {
	hold := c.hold
	c.hold = nil
	k.tasks.Go(func() { hold.Leave(k.ctx) })
	k.notify()
}

// advance records the VDI's newest generation, name and size, if the map honours the claim. mu is
// held.
func (k *Keeper) advance(c *claim) (honoured bool) {
	if c.hold != nil {
		c.Gen = max(c.Gen, c.hold.Generation())
	}
	m := k.cluster.Maps.Map()
	t, err := c.follow(m)
	if err == nil {
		c.Terms, c.Info.Size = t, t.Find(m).Size
	}
	if c.Server == k.self { // otherwise that server may still be writing the file
		k.save(c)
	}
	return err == nil && k.cluster.abandoned() == nil
}

// fail makes a lost claim's requests fail.
func (c *claim) fail() {
	err := fmt.Errorf("%s is fenced: %w: %w", c.Name, loss(c.Lost), syscall.EIO)
	c.failure.Store(&err)
	c.lose()
}

// save writes a claim's record if that has changed. After a failure the guest is still served, and
// tend tries again. mu is held.
func (k *Keeper) save(c *claim) {
	stored := k.store != nil && c.key.loan == nil && k.claims[c.key] == c
	if !stored || !c.unsaved && reflect.DeepEqual(c.Record, c.saved) {
		return
	}
	err := k.store.Save(c.Record)
	if err != nil && !c.unsaved {
		k.cfg.Logger.Warn("cannot record a guest's claim: after a restart of this program it would count as a new guest", "vdi", c.Name,
			"err", err, "next", "let this program write to the directory of its socket")
		k.notify()
	}
	c.saved, c.unsaved = c.Record, err != nil
}

func (k *Keeper) remove(r Record) {
	if k.store == nil {
		return
	}
	if err := k.store.Remove(r); err != nil {
		k.cfg.Logger.Warn("cannot remove the claim of a guest that has left", "vdi", r.Name, "err", err, "next", "delete that file")
	}
}
