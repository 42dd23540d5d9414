package erasure

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// The encoder turns blocks that have come to rest into stripes, in the groups that this node leads
// (docs/design/erasure.md). This file decides when an object is examined; encode.go does it.
//
// Nothing of this is stored. A new primary treats all objects as just changed.

const (
	// encodePause is the time between two scans for work. A short encode-after lowers it.
	encodePause    = 2 * beat.Base
	encodePauseMin = 20 * time.Millisecond
	// encodeSoon replaces the setting encode-after when space is short, and after a transfer.
	encodeSoon = time.Second
	// An object that never rests is examined after busyFactor times the setting: a day.
	busyFactor = 24
	// Beside clients' writes, a node rests so many times as long as it has encoded. The pace alone
	// allows too much, because a byte costs more to encode than to copy (bench coded-write).
	restFactor = 9
	// attemptBytes is about how much memory one attempt takes. attemptsMax bounds them on a node.
	attemptBytes = 24 << 20
	attemptsMax  = 4
)

// encoding is the encoder's state for one tenure of a group.
type encoding struct {
	code  state.Coding
	start time.Time     // the origin of the times in pendingObject
	turn  chan struct{} // held while an object is examined, so there is one attempt at a time

	// group.mu guards the rest.
	pending map[objstore.Key]pendingObject // changed since they were examined
	listed  bool                           // pending includes the objects from before the tenure
	soon    bool                           // some of them need not rest
	shrank  bool                           // some of them have lost blocks
	running bool                           // a goroutine works on those that are due
	scanned time.Time
	attempt *attempt

	failed    bool // the last encoding ended early
	lacksRoom bool // a drive was full then

	left      map[objstore.Key][]layerBlocks // blocks of examined objects that stay plain
	leftBytes map[objstore.Vid]int64         // their sums
	waste     waste
}

// pendingObject is an object that has changed. Its times count from encoding.start.
type pendingObject struct {
	first, last time.Duration // of the changes
	arrived     bool          // by a transfer, so its data has rested already
	shrank      bool          // it lost blocks, so stripes may be dead
	shrunk      bool          // its stripes have shrunk since the last change (waste.go)
}

// layerBlocks is a number of blocks in one layer.
type layerBlocks struct {
	vid    objstore.Vid
	blocks int32
}

func newEncoding(code state.Coding) *encoding {
	return &encoding{code: code, start: time.Now(), turn: make(chan struct{}, 1), pending: map[objstore.Key]pendingObject{},
		left: map[objstore.Key][]layerBlocks{}, leftBytes: map[objstore.Vid]int64{}}
}

// mark records that an object has changed now. mu is held.
func (c *encoding) mark(key objstore.Key, how pendingObject) {
	now := time.Since(c.start)
	p, ok := c.pending[key]
	if !ok {
		p.first = now
		c.setLeft(key, nil)
		c.waste.set(key, never)
	}
	p.shrunk = false
	p.last, p.arrived, p.shrank = now, p.arrived || how.arrived, p.shrank || how.shrank
	c.pending[key], c.soon, c.shrank = p, c.soon || how.arrived, c.shrank || how.shrank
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
func (svc *Service) Unencodable(id state.GroupID) map[objstore.Vid]int64 {
	pg := svc.served(id)
	if pg == nil {
		return nil
	}
	pg.mu.Lock()
	defer pg.mu.Unlock()
	return maps.Clone(pg.encoding.leftBytes)
}

// encode is the encoder's goroutine.
func (svc *Service) encode() {
	for pause := beat.Rest; svc.rt.Sleep(beat.Until(pause)); {
		m, self := svc.rt.Map(), svc.rt.Self()
		if !svc.rt.HasCodes() {
			pause = beat.Rest
			continue
		}
		svc.rt.WatchDrives(m)
		pause = min(encodePause, max(m.Settings.EncodeDelay(), encodePauseMin))
		for _, sg := range m.Groups {
			if sg.Primary != self || !m.CodeOf(sg.ID).Encodes() {
				continue
			}
			if pg := svc.served(sg.ID); pg != nil {
				pg.inspect(pg.startEncoding)
			}
		}
	}
}

// startEncoding has a goroutine work on the objects that are due, unless one does. mu is held.
func (pg *group) startEncoding(v replica.View) {
	c, m, now := pg.encoding, v.Map, time.Now()
	pg.older.age(now)
	if !v.Serves || v.Data == nil || v.Low || c.running || !pg.listObjects(v.Data) {
		return
	}
	if len(c.pending) > 0 || c.waste.any() || c.failed {
		v.PollSpace()
	}
	var wasteful []objstore.Key
	if !hasOlderCopies(v.State) {
		wasteful = c.waste.due(pg.urgency(v.State, false))
	}
	if len(c.pending)+len(wasteful) == 0 && !c.failed {
		return
	}
	rest := m.Settings.EncodeDelay()
	if v.Crowded {
		rest = min(rest, encodeSoon)
	}
	c.soon = c.soon && m.MayEncode(v.Group)
	// A scan takes a pass over all pending objects.
	mayEncode := m.MayEncode(v.Group) && (c.soon || c.failed || c.shrank || len(wasteful) > 0 || now.Sub(c.scanned) >= rest/60) && pg.rt.Board.Ready(pg.encodeTask())
	mayFree := c.shrank && pg.rt.Board.Ready(pg.freeTask())
	if !mayEncode && !mayFree {
		return
	}
	c.scanned = now
	encode, free := c.due(rest, mayEncode, mayFree)
	if mayEncode {
		encode = append(wasteful, encode...)
	}
	if mayEncode && len(encode) == 0 && c.failed { // what could not be encoded is gone, or in use again
		pg.endEncoding(nil)
	}
	if c.running = len(encode)+len(free) > 0; c.running {
		pg.rt.Go(func() { pg.encodeAll(encode, free) })
	}
}

// listObjects makes the objects from before the tenure pending, once. mu is held.
func (pg *group) listObjects(data *objstore.Group) bool {
	c := pg.encoding
	if !c.listed {
		c.listed = nil == data.Objects(0, func(o objstore.ObjectInfo) bool {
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
func (c *encoding) due(rest time.Duration, mayEncode, mayFree bool) (encode, free []objstore.Key) {
	now := time.Since(c.start)
	c.soon, c.shrank = false, c.shrank && !mayFree
	for key, p := range c.pending {
		rest := rest
		if p.arrived && mayEncode {
			rest, c.soon = min(rest, encodeSoon), true
		}
		switch {
		case mayEncode && (now-p.last >= rest || (now-p.first)/busyFactor >= rest):
			encode = append(encode, key)
		case p.shrank && mayFree:
			free = append(free, key)
		}
	}
	slices.Sort(encode)
	return encode, free
}

// encodeAll works through what was due.
func (pg *group) encodeAll(encode, free []objstore.Key) {
	freed := pg.forEach(free, func(key objstore.Key) error { return pg.freeObject(pg.rt.Ctx, key) })
	if len(free) > 0 {
		pg.rt.Board.Done(pg.freeTask(), freed)
	}
	encoded := pg.forEach(encode, func(key objstore.Key) error {
		bytes, err := pg.encodeInBackground(key)
		if bytes > 0 { // the next pause is short again
			pg.rt.Board.Done(pg.encodeTask(), nil)
		}
		return err
	})
	if vfs.NoRoom(encoded) {
		pg.shrinkSome()
	}
	pg.mu.Lock()
	defer pg.mu.Unlock()
	c := pg.encoding
	c.running, c.shrank = false, c.shrank || freed != nil || encoded != nil // objects were left out
	if len(encode) > 0 {
		pg.endEncoding(encoded)
	}
}

// forEach calls f for objects. A failure that concerns the whole group ends that, and is returned.
func (pg *group) forEach(keys []objstore.Key, f func(objstore.Key) error) error {
	for _, key := range keys {
		err := f(key)
		if err != nil && !expected(err) && pg.rt.Ctx.Err() == nil {
			pg.rt.Warn("cannot encode data; retrying", pg.id, err)
		}
		if err != nil && !concernsObject(err) {
			return err
		}
	}
	return nil
}

// endEncoding records the result of encoding what was due. mu is held.
func (pg *group) endEncoding(err error) {
	pg.encoding.failed, pg.encoding.lacksRoom = err != nil, vfs.NoRoom(err)
	pg.rt.Board.Done(pg.encodeTask(), err)
}

// encodeInBackground is encodeObject for work that nobody waits for. While clients write and space
// is not short, a node encodes one object at a time, and rests after it.
func (pg *group) encodeInBackground(key objstore.Key) (bytes int64, err error) {
	svc := pg.svc
	mayRest := func() bool { return svc.rt.Contended() && !pg.tenure.State().Crowded }
	if !mayRest() {
		return pg.encodeObject(svc.rt.Ctx, key, false)
	}
	if err := acquire(svc.rt.Ctx, svc.gently); err != nil {
		return 0, err
	}
	defer func() { <-svc.gently }()
	began := time.Now()
	bytes, err = pg.encodeObject(svc.rt.Ctx, key, false)
	end := time.Now().Add(min(restFactor*time.Since(began), svc.rt.Map().Settings.EncodeDelay()))
	for time.Now().Before(end) && mayRest() && svc.rt.Sleep(min(time.Until(end), encodeSoon)) {
	}
	return bytes, err
}

// expected says that an attempt has ended for a change that is normal in a cluster.
func expected(err error) bool {
	return slices.ContainsFunc([]error{replica.ErrLater, replica.ErrLow, replica.ErrNotPrimary, errNoEncoding, errDeparts}, func(e error) bool { return errors.Is(err, e) })
}

// concernsObject says that an error is likely to last, and leaves other objects alone.
func concernsObject(err error) bool {
	_, bad := errors.AsType[*objstore.BlockError](err)
	return bad || errors.Is(err, replica.ErrShardsAway) || errors.Is(err, errDeparts)
}

// takeTurn waits until the group may make a stripe.
func (pg *group) takeTurn(ctx context.Context) (release func(), err error) {
	if err := acquire(ctx, pg.encoding.turn); err != nil {
		return nil, err
	}
	if err := acquire(ctx, pg.svc.slots); err != nil {
		<-pg.encoding.turn
		return nil, err
	}
	return func() { <-pg.svc.slots; <-pg.encoding.turn }, nil
}

// encodeObject examines an object, and returns how many bytes it has encoded. If that fails, the
// object stays pending. asked says that an operator waits for it.
func (pg *group) encodeObject(ctx context.Context, key objstore.Key, asked bool) (bytes int64, err error) {
	c := pg.encoding
	release, err := pg.takeTurn(ctx)
	if err != nil {
		return 0, err
	}
	defer release()
	pg.mu.Lock()
	was, pending := c.pending[key]
	delete(c.pending, key)
	pg.mu.Unlock()

	x, err := pg.examine(ctx, key, asked)

	pg.mu.Lock()
	defer pg.mu.Unlock()
	switch _, changed := c.pending[key]; {
	case err != nil && pending && !changed && !concernsObject(err):
		c.pending[key] = was
	case err != nil: // it rests again
		c.mark(key, pendingObject{})
	case !changed:
		c.setLeft(key, x.left)
		c.waste.set(key, x.again)
	}
	return x.bytes, err
}

// freeObject frees the dead stripes of an object that is not at rest.
func (pg *group) freeObject(ctx context.Context, key objstore.Key) error {
	c := pg.encoding
	if err := acquire(ctx, c.turn); err != nil {
		return err
	}
	defer func() { <-c.turn }()
	shrank := func(yes bool) {
		pg.mu.Lock()
		defer pg.mu.Unlock()
		if p, ok := c.pending[key]; ok {
			p.shrank = yes
			c.pending[key] = p
		}
	}
	shrank(false)
	err := pg.withAttempt(key, func(a *attempt) (err error) {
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
