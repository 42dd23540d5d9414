package replica

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// The encoder turns blocks that have come to rest into stripes, in the groups that this node leads
// (docs/design/erasure.md). This file decides when an object is examined; encode.go does it.
//
// Nothing of this is stored. A new primary treats all objects as just changed.

const (
	// encodePause is the time between two scans for work.
	encodePause = 2 * beat.Base
	// encodeSoon replaces the setting encode-after when space is short, and after a transfer.
	encodeSoon = time.Second
	// An object that never rests is examined after busyFactor times the setting: a day.
	busyFactor = 24
	// encodeRetry is the pause of a group after a failure.
	encodeRetry = time.Second
	// Beside clients' writes, a node rests so many times as long as it has encoded. The pace alone
	// allows too much, because a byte costs more to encode than to copy (bench coded-write).
	restFactor = 9
	// attemptBytes is about how much memory one attempt takes. attemptsMax bounds them on a node.
	attemptBytes = 24 << 20
	attemptsMax  = 4
	// defaultStripeBlocksMin is Config.StripeBlocksMin.
	defaultStripeBlocksMin = 64
)

// encoder is the node's part of the encoder.
type encoder struct {
	slots   chan struct{} // one for each object that is being encoded
	gently  chan struct{} // held while an object is encoded beside clients, and for the rest after it
	stripes atomic.Uint64 // names so far. A term belongs to one process, so none is repeated (E1).
	active  atomic.Bool   // the cluster has a pool with a code
	gained  moment        // when a group last encoded blocks
}

func (x *encoder) init(cfg *Config) {
	cfg.StripeBlocksMin = cmp.Or(cfg.StripeBlocksMin, defaultStripeBlocksMin)
	x.slots = make(chan struct{}, min(max(1, cfg.BacklogBytesMax/attemptBytes), attemptsMax))
	x.gently = make(chan struct{}, 1)
}

// encoding is the encoder's state for one grant of a group. It is nil in pools without a code.
type encoding struct {
	code state.Coding
	turn chan struct{} // held while an object is examined, so there is one attempt at a time

	// The group's mu guards the rest.
	pending map[objstore.Key]pendingObject // changed since they were examined
	listed  bool                           // pending includes the objects from before the grant
	soon    bool                           // some of them need not rest
	running bool                           // a goroutine works on those that are due
	failed  bool                           // it ended early the last time
	gained  moment                         // when blocks were last encoded
	scanned time.Time
	retry   time.Time // no scan before
	attempt *attempt

	left      map[objstore.Key][]layerBlocks // blocks of examined objects that stay plain
	leftBytes map[objstore.Vid]int64         // their sums
}

// pendingObject is an object that has changed. Its times count from start.
type pendingObject struct {
	first, last time.Duration // of the changes
	arrived     bool          // by a transfer, so its data has rested already
	shrank      bool          // it lost blocks, so stripes may be dead
}

// layerBlocks is a number of blocks in one layer.
type layerBlocks struct {
	vid    objstore.Vid
	blocks int32
}

func newEncoding(code state.Coding) *encoding {
	if !code.Encodes() {
		return nil
	}
	return &encoding{code: code, turn: make(chan struct{}, 1), pending: map[objstore.Key]pendingObject{},
		left: map[objstore.Key][]layerBlocks{}, leftBytes: map[objstore.Vid]int64{}}
}

// note follows the entries that get a number. mu is held.
func (c *encoding) note(en *objstore.Entry) {
	if c == nil || en.Kind == objstore.KindNoop || en.Kind == objstore.KindEncoded || en.Vid == objstore.RecordVid {
		return
	}
	c.attempt.note(en)
	c.mark(en.Key, pendingObject{shrank: en.Kind != objstore.KindWrite})
}

// mark records that an object has changed now. mu is held.
func (c *encoding) mark(key objstore.Key, how pendingObject) {
	now := time.Since(start)
	p, ok := c.pending[key]
	if !ok {
		p.first = now
		c.setLeft(key, nil)
	}
	p.last, p.arrived, p.shrank = now, p.arrived || how.arrived, p.shrank || how.shrank
	c.pending[key], c.soon = p, c.soon || how.arrived || how.shrank
}

// noteArrival has an object encoded without the usual rest. mu is held.
func (c *encoding) noteArrival(key objstore.Key) {
	if c != nil {
		c.mark(key, pendingObject{arrived: true})
	}
}

// interrupt ends an attempt on an object that may be replaced without an entry. mu is held.
func (c *encoding) interrupt(key objstore.Key) {
	if c != nil && c.attempt != nil && c.attempt.key == key {
		c.attempt.void = true
	}
}

// setLeft records the blocks of an object that stay plain. mu is held.
func (c *encoding) setLeft(key objstore.Key, layers []layerBlocks) {
	for _, x := range c.left[key] {
		if c.leftBytes[x.vid] -= int64(x.blocks) * objstore.BlockSize; c.leftBytes[x.vid] == 0 {
			delete(c.leftBytes, x.vid)
		}
	}
	delete(c.left, key)
	for _, x := range layers {
		c.left[key] = layers
		c.leftBytes[x.vid] += int64(x.blocks) * objstore.BlockSize
	}
}

// Unencodable returns, for a group that this node leads, the bytes of each layer that the encoder
// has examined and leaves as copies. All other plain blocks wait to be encoded.
func (e *Engine) Unencodable(id state.GroupID) map[objstore.Vid]int64 {
	g := e.group(id)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.leading == nil || g.leading.encoding == nil {
		return nil
	}
	return maps.Clone(g.leading.encoding.leftBytes)
}

// encode is the encoder's goroutine.
func (e *Engine) encode() {
	for pause := beat.Rest; e.rest(beat.Until(pause)); {
		m, self := e.agreed(), e.self()
		coded := slices.ContainsFunc(m.Pools, func(p *state.Pool) bool { return p.Removed == nil && p.Code.Encodes() })
		if e.watchDrives(m, coded); !coded {
			pause = beat.Rest
			continue
		}
		pause = min(encodePause, max(m.Settings.EncodeDelay(), collectSoon))
		for _, sg := range m.Groups {
			if sg.Primary != self || !m.CodeOf(sg.ID).Encodes() {
				continue
			}
			if l := e.group(sg.ID).served(); l != nil && l.encoding != nil {
				l.startEncoding()
			}
		}
	}
}

// startEncoding has a goroutine work on the objects that are due, unless one does.
func (l *leading) startEncoding() {
	l.mu.Lock()
	defer l.mu.Unlock()
	c, m, now := l.encoding, l.e.agreed(), time.Now()
	if !l.serves() || l.local.data == nil || l.low() || c.running || now.Before(c.retry) || !l.listObjects() || len(c.pending) == 0 {
		return
	}
	rest := m.Settings.EncodeDelay()
	if l.crowded() {
		rest = min(rest, encodeSoon)
	}
	if !c.soon && now.Sub(c.scanned) < rest/60 { // a scan takes a pass over all pending objects
		return
	}
	c.scanned = now
	encode, free := c.due(rest, m.MayEncode(l.agree))
	if c.running = len(encode)+len(free) > 0; c.running {
		l.e.wg.Go(func() { l.encodeAll(encode, free) })
	}
}

// listObjects makes the objects from before the grant pending, once. mu is held.
func (l *leading) listObjects() bool {
	c := l.encoding
	if !c.listed {
		c.listed = nil == l.local.data.Objects(0, func(o objstore.ObjectInfo) bool {
			if _, examined := c.left[o.Key]; !examined {
				c.mark(o.Key, pendingObject{})
			}
			return true
		})
	}
	return c.listed
}

// due lists the objects that are at rest, and others in which only dead stripes are looked for. mu
// is held.
func (c *encoding) due(rest time.Duration, mayEncode bool) (encode, free []objstore.Key) {
	now := time.Since(start)
	c.soon = false
	for key, p := range c.pending {
		rest := rest
		if p.arrived && mayEncode {
			rest, c.soon = min(rest, encodeSoon), true
		}
		switch {
		case mayEncode && (now-p.last >= rest || (now-p.first)/busyFactor >= rest):
			encode = append(encode, key)
		case p.shrank:
			free = append(free, key)
		}
	}
	slices.Sort(encode)
	return encode, free
}

// encodeAll works through what was due. A failure that concerns the whole group ends that early.
func (l *leading) encodeAll(encode, free []objstore.Key) {
	var err error
	for i, key := range slices.Concat(free, encode) {
		if i < len(free) {
			err = l.freeObject(l.e.ctx, key)
		} else {
			err = l.encodeInBackground(key)
		}
		if err != nil && !expected(err) && l.e.ctx.Err() == nil {
			l.e.log.sparsely("cannot encode data; retrying", l.node(), l.id, err)
		}
		if err != nil && !concernsObject(err) {
			break
		}
		err = nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	c := l.encoding
	if c.running, c.failed = false, err != nil; c.failed {
		c.soon, c.retry = true, time.Now().Add(min(encodeRetry, busyFactor*l.e.agreed().Settings.EncodeDelay()))
	}
}

// encodeInBackground is encodeObject for work that nobody waits for. While clients write and space
// is not short, a node encodes one object at a time, and rests after it.
func (l *leading) encodeInBackground(key objstore.Key) error {
	e := l.e
	mayRest := func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return e.pace.get() < 1 && !l.anyDrive(flagCrowded)
	}
	if !mayRest() {
		_, err := l.encodeObject(e.ctx, key)
		return err
	}
	if err := acquire(e.ctx, e.encoder.gently); err != nil {
		return err
	}
	defer func() { <-e.encoder.gently }()
	began := time.Now()
	_, err := l.encodeObject(e.ctx, key)
	end := time.Now().Add(min(restFactor*time.Since(began), e.agreed().Settings.EncodeDelay()))
	for time.Now().Before(end) && mayRest() && e.rest(min(time.Until(end), encodeSoon)) {
	}
	return err
}

// expected says that an attempt has ended for a change that is normal in a cluster.
func expected(err error) bool {
	return slices.ContainsFunc([]error{errLater, errLow, errNotPrimary, errNoEncoding, errDeparts}, func(e error) bool { return errors.Is(err, e) })
}

// concernsObject says that an error is likely to last, and leaves other objects alone.
func concernsObject(err error) bool {
	return isBad(err) || errors.Is(err, errShardsAway) || errors.Is(err, errDeparts)
}

// encodeObject examines an object, and returns how many bytes it has encoded. If that fails, the
// object stays pending.
func (l *leading) encodeObject(ctx context.Context, key objstore.Key) (bytes int64, err error) {
	c := l.encoding
	for _, token := range []chan struct{}{c.turn, l.e.encoder.slots} {
		if err := acquire(ctx, token); err != nil {
			return 0, err
		}
		defer func() { <-token }()
	}
	l.mu.Lock()
	was, pending := c.pending[key]
	delete(c.pending, key)
	l.mu.Unlock()

	bytes, left, err := l.examine(ctx, key)

	l.mu.Lock()
	defer l.mu.Unlock()
	switch _, changed := c.pending[key]; {
	case err != nil && pending && !changed && !concernsObject(err):
		c.pending[key] = was
	case err != nil: // it rests again
		c.mark(key, pendingObject{})
	case !changed:
		c.setLeft(key, left)
	}
	return bytes, err
}

// freeObject frees the dead stripes of an object that is not at rest.
func (l *leading) freeObject(ctx context.Context, key objstore.Key) error {
	c := l.encoding
	if err := acquire(ctx, c.turn); err != nil {
		return err
	}
	defer func() { <-c.turn }()
	shrank := func(yes bool) {
		l.mu.Lock()
		defer l.mu.Unlock()
		if p, ok := c.pending[key]; ok {
			p.shrank = yes
			c.pending[key] = p
		}
	}
	shrank(false)
	err := l.withAttempt(key, func(a *attempt) (err error) {
		if a.data.Has(key, objstore.RecordVid) {
			_, err = a.freeStripes(ctx)
		}
		return err
	})
	if err != nil && !concernsObject(err) {
		shrank(true)
	}
	return err
}

func acquire(ctx context.Context, token chan<- struct{}) error {
	select {
	case token <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
