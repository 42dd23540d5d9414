package client

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// Watcher is how a program that is no node follows the agreed map: from any node it was given or
// learned of, command by command, applying each as the nodes do. With WatchConfig.Disks, or below
// an operator, it gets a view and its changes. It proposes through any node too, and keeps the
// client's sessions alive.
//
//	connect to a node ─▶ watch from our index ─▶ map or commands … ─(lost, or silent)─▶ connect to the next
type Watcher struct {
	cfg     WatchConfig
	log     *slog.Logger
	callers *wire.Callers // for proposals

	cur    atomic.Pointer[state.Map]
	first  chan struct{}           // closed with the first map
	giveUp context.CancelCauseFunc // ends the wait for the first map
	ended  chan struct{}
	closed sync.Once
	wg     sync.WaitGroup

	scope   state.Scope   // grows with each map; only the current stream uses it
	awaited atomic.Uint64 // the highest index that a caller has waited for
	awaits  chan struct{} // has a value when awaited has risen

	abandoned atomic.Pointer[error] // see Abandoned

	mu   sync.Mutex // guards what follows
	subs map[chan struct{}]struct{}
	why  error  // why no node answers; nil: one does
	good string // address that worked last
	hung string // address that was silent last; the map may still show it in service
	last string // see Avoid
	move bool   // the map is to be followed elsewhere than at last
}

// MapFollower is a WatchConfig.Net that needs each new map. A trust.Dialer learns the nodes' keys
// from it.
type MapFollower interface{ Follow(*state.Map) }

// Adviser is an error of a WatchConfig.Net for a node that runs but cannot be used. A Watcher
// reports it in preference to the errors of nodes that are down.
type Adviser interface {
	error
	Advice() string // the next step
}

// WatchConfig says whom to ask.
type WatchConfig struct {
	Nodes  []string // host:port of nodes to begin with
	Net    wire.Network
	ID     string // the client whose sessions are kept alive; "": none
	Logger *slog.Logger
	// Disks are the names of the only VDIs that the client uses; none: it follows the whole map.
	// The map then has only these disks (state.Map.DiskView), whatever names they get later, and
	// changes of other disks cost the client next to nothing.
	Disks []string
	// Known adds disks to these by their state.VDI.Disk, since they may have been renamed.
	Known []uint64
}

const (
	watchDialTimeout = time.Second
	watchSilenceMax  = 3 * time.Second
	watchPause       = 200 * time.Millisecond // after all nodes failed
	deniedPause      = time.Second            // the same, if one has refused us
	// that all nodes fail is logged at once, and then so often
	complainEvery  = 5 * time.Second
	keepInterval   = 2 * time.Second
	proposeTimeout = 5 * time.Second // of one node's try
)

// Watch begins to follow the map, and returns when it has caught up with the leader's. Close it.
func Watch(ctx context.Context, cfg WatchConfig) (*Watcher, error) {
	if len(cfg.Nodes) == 0 || cfg.Net == nil {
		return nil, errors.New("watch the cluster: no node is known")
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	w := &Watcher{cfg: cfg, log: cfg.Logger, callers: wire.NewCallers(cfg.Net), first: make(chan struct{}), ended: make(chan struct{}), subs: map[chan struct{}]struct{}{}}
	w.scope, w.awaits = state.Scope{Names: slices.Clone(cfg.Disks), Disks: slices.Sorted(slices.Values(cfg.Known)), Client: cfg.ID}, make(chan struct{}, 1)
	ctx, w.giveUp = context.WithCancelCause(ctx)
	defer w.giveUp(nil)
	w.wg.Go(w.follow)
	if cfg.ID != "" {
		w.wg.Go(w.keep)
	}
	select {
	case <-w.first:
		if err := w.catchUp(ctx); err != nil {
			w.Close()
			return nil, err
		}
		if w.Map().Outdated() { // an older node has sent it
			w.Close()
			return nil, state.ErrOutdated
		}
		return w, nil
	case <-ctx.Done():
		w.Close()
		why := context.Cause(ctx)
		if errors.Is(why, fs.ErrPermission) || errors.Is(why, state.ErrNewer) || errors.Is(why, state.ErrOutdated) {
			return nil, why
		}
		if w.why != nil {
			why = fmt.Errorf("%w (%w)", why, w.why)
		}
		return nil, fmt.Errorf("no answer from the cluster at %s: %w", strings.Join(cfg.Nodes, ", "), why)
	}
}

// Close ends it.
func (w *Watcher) Close() {
	w.closed.Do(func() { close(w.ended) })
	w.wg.Wait()
	w.callers.Close()
}

// Map implements Maps.
func (w *Watcher) Map() *state.Map { return w.cur.Load() }

// Subscribe implements Maps.
func (w *Watcher) Subscribe() (<-chan struct{}, func()) {
	ch := make(chan struct{}, 1)
	w.mu.Lock()
	w.subs[ch] = struct{}{}
	w.mu.Unlock()
	return ch, func() {
		w.mu.Lock()
		delete(w.subs, ch)
		w.mu.Unlock()
	}
}

// publish makes m the newest map, unless a newer one is there.
func (w *Watcher) publish(m *state.Map) {
	old := w.cur.Load()
	// A disk's view also takes the place of a whole map of the same index, to free its memory.
	if old != nil && (m.Index < old.Index || m.Index == old.Index && (old.IsDiskView() || !m.IsDiskView())) {
		return
	}
	if len(w.cfg.Disks) > 0 && (old == nil || !sameSlice(old.VDIs, m.VDIs)) {
		w.scope = w.scope.With(m, m.VDIs)
	}
	if n, ok := w.cfg.Net.(MapFollower); ok {
		n.Follow(m)
	}
	w.cur.Store(m)
	if old == nil {
		close(w.first)
	}
	w.notify()
}

func sameSlice[T any](a, b []T) bool { return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0]) }

// await has the node send a map of this index as soon as it has one. Otherwise a disk's view learns
// only once a second that other disks have changed.
func (w *Watcher) await(index uint64) {
	if m := w.Map(); m == nil || !m.IsDiskView() || m.Index >= index {
		return
	}
	for was := w.awaited.Load(); was < index; was = w.awaited.Load() {
		if w.awaited.CompareAndSwap(was, index) {
			select {
			case w.awaits <- struct{}{}:
			default:
			}
		}
	}
}

// waitIndex waits for a map of at least this index.
func waitIndex(ctx context.Context, maps Maps, index uint64) (*state.Map, error) {
	awaitIndex(maps, index)
	return WaitFor(ctx, maps, func(m *state.Map) bool { return m.Index >= index })
}

// awaitIndex tells the source of maps that an index is waited for.
func awaitIndex(maps Maps, index uint64) {
	if w, ok := maps.(*Watcher); ok {
		w.await(index)
	}
}

// notify wakes the subscribers.
func (w *Watcher) notify() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for ch := range w.subs {
		select {
		case ch <- struct{}{}:
		default:
		}
	}
}

// Avoid has the node at addr asked last from now on, and the map followed elsewhere within a
// second. It is for a program that must act quickly when that node hangs.
func (w *Watcher) Avoid(addr string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.last, w.move = addr, true
}

// leaves says, once, that the stream from addr is to end because of Avoid.
func (w *Watcher) leaves(addr string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	move := w.move
	w.move = false
	return move && addr == w.last
}

// nodes are all addresses known, the one that worked last first, then those in service.
func (w *Watcher) nodes() []string {
	w.mu.Lock()
	list := make([]string, 0, 8)
	if w.good != "" {
		list = append(list, w.good)
	}
	later := []string{w.hung, w.last}
	w.mu.Unlock()
	var rest []string
	if m := w.Map(); m != nil {
		// The disks of a node that stops spread over the others.
		first := 0
		if m.IsDiskView() {
			first = int(wire.Checksum([]byte(w.cfg.ID)) % uint32(max(len(m.Nodes), 1)))
		}
		for _, n := range slices.Concat(m.Nodes[first:], m.Nodes[:first]) {
			switch {
			case n.Removed || n.Addr == "":
			case n.Up:
				list = append(list, n.Addr)
			default:
				rest = append(rest, n.Addr)
			}
		}
	}
	list = append(append(list, w.givenNodes()...), rest...)
	for _, addr := range later {
		if slices.Contains(list, addr) {
			list = append(slices.DeleteFunc(list, func(a string) bool { return a == addr }), addr)
		}
	}
	seen := map[string]bool{}
	return slices.DeleteFunc(list, func(a string) bool {
		was := seen[a]
		seen[a] = true
		return was
	})
}

// worked notes which node answers, or that it does no more.
func (w *Watcher) worked(addr string, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if ok {
		if w.good = addr; w.hung == addr {
			w.hung = ""
		}
	} else if w.good == addr {
		w.good = ""
	}
}

// follow keeps one connection to some node.
func (w *Watcher) follow() {
	var complained time.Time
	alone := false // the last round found a rescued cluster, and nothing of our history
	for {
		var why error
		var denials []error
		var advised Adviser
		var rescued error // a node has continued without our history
		var newer error   // the cluster's level is beyond this program
		waits := false    // a node of our history has no lease at the moment
		for _, addr := range w.nodes() {
			if w.done() {
				return
			}
			s := &watchStream{w: w, ended: make(chan struct{})}
			if err := s.run(addr); err != nil {
				w.log.Debug("watch the cluster", "node", addr, "error", err)
				why = err
			}
			if e, ok := errors.AsType[*state.Error](why); ok && e.Code == state.Denied {
				denials = append(denials, e)
			}
			if e, ok := errors.AsType[Adviser](why); ok {
				advised = e
			}
			if errors.Is(why, state.ErrNewer) {
				newer = why
			}
			if w.Map() == nil && errors.Is(why, state.ErrOutdated) {
				w.giveUp(state.ErrOutdated)
				return
			}
			if s.useful.Load() {
				why, rescued, newer = nil, nil, nil
				break // begin again with the one that is best now
			}
			if e, ok := errors.AsType[leftBehind](why); ok {
				rescued = e
			}
			waits = waits || s.status == wire.StatusBusy
		}
		// One round is no proof: a node that is just losing its lease hangs up without an answer.
		if rescued != nil && !waits && alone {
			w.abandon(rescued)
		}
		alone = rescued != nil && !waits
		what := "no node of the cluster answers; retrying"
		pause, next := watchPause, "start the nodes, or check the network to them"
		if why != nil && advised != nil {
			why, next = advised, advised.Advice()
		}
		if why != nil && len(denials) > 0 {
			what = "the cluster refuses this program's credentials; retrying"
			pause, next = deniedPause, afterRefusal
			// A node that is down may be the one that root's certificate has yet to come from.
			if why = denials[0]; w.Map() == nil && len(denials) == len(w.nodes()) {
				w.giveUp(why)
				return
			}
		}
		if newer != nil {
			what = "this program is too old for the cluster's level; retrying"
			why, pause, next = newer, deniedPause, "install the release that the nodes run, and restart this program"
			if w.Map() == nil { // a level never falls
				w.giveUp(fmt.Errorf("this program is too old: %w", why))
				return
			}
		}
		w.mu.Lock()
		w.why = why
		w.mu.Unlock()
		if now := time.Now(); why != nil && now.Sub(complained) >= complainEvery {
			complained = now
			w.log.Warn(what, "nodes", strings.Join(w.nodes(), ","), "error", why,
				"next", next)
		}
		if w.pause(pause) {
			return
		}
	}
}

const afterRefusal = "restart this program with a valid token; without one, this machine needs a running node that is a member"

// levelRefusalPrefix begins the text of state.Map.CheckProgram, which has no status of its own.
const levelRefusalPrefix = "the cluster is at level "

// levelRefusal is that text from a node.
type levelRefusal string

func (e levelRefusal) Error() string      { return string(e) }
func (levelRefusal) Is(target error) bool { return target == state.ErrNewer }

// refusal returns why the cluster refuses the client's credentials, if it does so now.
func (c *Client) refusal() error {
	w, ok := c.cfg.Maps.(*Watcher)
	if !ok {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if e, ok := errors.AsType[*state.Error](w.why); ok && e.Code == state.Denied && w.good == "" {
		return e
	}
	return nil
}

func (w *Watcher) done() bool {
	select {
	case <-w.ended:
		return true
	default:
		return false
	}
}

// pause waits, and says whether the Watcher ended meanwhile.
func (w *Watcher) pause(d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-w.ended:
		return true
	case <-t.C:
		return false
	}
}

// watchStream is one connection's stream of maps and commands.
type watchStream struct {
	w      *Watcher
	addr   string
	useful atomic.Bool
	frames atomic.Int64
	busy   atomic.Bool // with a frame: a large map takes seconds to be read
	scoped atomic.Bool // the node sends a disk's view
	maps   wire.MapReader
	view   *state.Map // what the next KindView changes
	ended  chan struct{}
	err    error
	status wire.Status // with which the node refused
}

// run follows the map by way of addr until that fails.
func (s *watchStream) run(addr string) error {
	s.addr = addr
	conn, err := wire.DialFrames(s.w.cfg.Net, addr, watchDialTimeout, s)
	if err != nil {
		s.w.worked(addr, false)
		return err
	}
	var watch wire.Watch
	if m := s.w.Map(); m != nil {
		watch = wire.Watch{Cluster: m.Cluster, History: m.History().Recent()}
	}
	h := wire.Header{Kind: wire.KindWatch, ID: 1}.WithLevel(state.NewestLevel)
	var scope []byte
	if len(s.w.cfg.Disks) > 0 {
		h.Flags, scope = wire.FlagScope, wire.AppendScope(nil, s.w.scope)
	}
	conn.Start()
	conn.Send(&h, watch.Append(nil), scope, nil)
	conn.Flush()
	every := time.NewTicker(watchSilenceMax / silentLooks)
	defer every.Stop()
	var silent silence
	for looks := 0; ; {
		select {
		case <-s.ended:
			s.w.worked(addr, false)
			return s.err
		case <-s.w.ended:
			conn.Close(ErrClosed)
			<-s.ended
			return ErrClosed
		case <-s.w.awaits:
			if s.scoped.Load() { // otherwise the node sends every change anyway
				want := wire.Moved{Index: s.w.awaited.Load()}
				conn.Send(&wire.Header{Kind: wire.KindWatch, Flags: wire.FlagAwait}, want.Append(nil), nil, nil)
				conn.Flush()
			}
			continue
		case <-every.C:
		}
		if s.w.leaves(addr) {
			conn.Close(fmt.Errorf("%s is avoided", addr))
			continue
		}
		if silent.after(s.frames.Load(), s.busy.Load()) {
			s.w.mu.Lock()
			s.w.hung = addr
			s.w.mu.Unlock()
			conn.Close(fmt.Errorf("%s does not respond", addr))
			continue
		}
		if looks++; looks%namesLooks == 0 {
			s.askNames(conn)
		}
		conn.Send(&wire.Header{Kind: wire.KindPing, ID: 2}, nil, nil, nil)
		conn.Flush()
	}
}

// silentLooks is how many looks make up watchSilenceMax.
const silentLooks = 4

// silence is for how many looks a node has said nothing.
type silence struct {
	frames int64
	looks  int
}

// after says whether it has been too long, by how many frames have come. While we are busy with one
// we would not hear the next.
func (s *silence) after(frames int64, busy bool) bool {
	if frames != s.frames || busy {
		*s = silence{frames: frames}
		return false
	}
	s.looks++
	return s.looks >= silentLooks
}

// Frame takes a map, or one command more.
func (s *watchStream) Frame(conn *wire.Conn, f *wire.Frame, _ *wire.Batch) {
	s.frames.Add(1)
	s.busy.Store(true)
	defer s.busy.Store(false)
	var err error
	switch f.Kind {
	case wire.KindMap:
		var m *state.Map
		if m, err = s.maps.Frame(f); err == nil {
			if m == nil {
				return // more follows
			}
			err = s.begin(m)
		}
	case wire.KindView:
		err = s.change(f)
	case wire.KindCommand:
		s.view, err = nil, s.command(f.Meta)
	case wire.KindWatch | wire.KindAnswer: // it does not tell its map
		s.status, err = f.Status, fmt.Errorf("%s: %s", f.Status, f.Meta)
		if f.Status == wire.StatusDenied {
			err = &state.Error{Code: state.Denied, Text: string(f.Meta)}
		} else if strings.HasPrefix(string(f.Meta), levelRefusalPrefix) {
			err = levelRefusal(f.Meta)
		} else if string(f.Meta) == state.ErrOutdated.Error() {
			err = state.ErrOutdated
		}
	case wire.KindWho | wire.KindAnswer:
		takeNames(f)
		return
	default:
		return
	}
	if err != nil {
		conn.Close(fmt.Errorf("watch through %s: %w", s.addr, err))
		return
	}
	if !s.useful.Load() {
		s.useful.Store(true)
		s.w.worked(s.addr, true)
		s.askNames(conn)
	}
}

// begin takes a whole map or view.
func (s *watchStream) begin(m *state.Map) error {
	if old := s.w.Map(); old != nil && old.Formatted() {
		if err := s.w.crossTo(old, m); err != nil {
			return err
		}
	}
	s.view = m
	s.w.publish(m)
	return nil
}

// change takes a KindView.
func (s *watchStream) change(f *wire.Frame) (err error) {
	switch {
	case f.Flags&wire.FlagWhole != 0:
		m, err := wire.ApplyView(nil, f.Meta, s.w.scope)
		if err != nil {
			return err
		}
		s.scoped.Store(true)
		return s.begin(m)
	case f.Flags&wire.FlagScope == 0:
		s.view, err = state.ApplyChange(s.view, f.Meta)
	case s.view == nil || !s.scoped.Load():
		err = errors.New("received a change before the view")
	default:
		s.view, err = wire.ApplyView(s.view, f.Meta, s.w.scope)
	}
	if err == nil {
		s.w.publish(s.view)
	}
	return err
}

// command applies what was agreed next. Commands that we have are skipped: another node told us
// before.
func (s *watchStream) command(meta []byte) error {
	index, b, err := wire.ParseCommand(meta)
	if err != nil {
		return err
	}
	m := s.w.Map()
	if m == nil || m.IsDiskView() {
		return errors.New("received a command before the cluster map")
	}
	if index <= m.Index {
		return nil
	}
	next, _, err := m.Next(index, b)
	if err != nil {
		return err
	}
	s.w.publish(next)
	return nil
}

// Closed ends the stream.
func (s *watchStream) Closed(_ *wire.Conn, err error) {
	s.maps.Close()
	s.err = err
	close(s.ended)
}
