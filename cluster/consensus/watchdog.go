package consensus

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
)

const (
	// A call of raft's store that takes longer counts as hung: this node's raft connections are cut
	// until it returns. A busy drive may take some seconds.
	storeHangMax = 10 * time.Second
	// They are cut after leaderLateMax already if the call waits for room, or holds up a leader
	// whose voters are quicker (trial.go).
	leaderLateMax = 2 * time.Second
	watchPeriod   = 250 * time.Millisecond
	// A call longer than this is worth a word in the log.
	storeSlow = 500 * time.Millisecond

	truncating = "truncate"
	trying     = "trial"
	notFound   = "not found" // a store's error for a value that was never set, which counts as 0
)

// timedStore is raft's log and stable store. It times every call. Once a write has failed, all
// later ones fail. A write that finds no room waits for it (room.go).
type timedStore struct {
	raft.LogStore
	stable raft.StableStore
	room   *room
	now    func() time.Time
	origin time.Time // before the first call; times since then do not follow a clock that is set
	slow   func(what string, d time.Duration)
	fatal  func(error)
	lull   lull
	pace   pace

	// began is the start of the append or set that is under way, as a time.Duration since origin;
	// 0: none. Both come from raft's main goroutine alone.
	began atomic.Int64
	mu    sync.Mutex
	err   error
}

// do runs one writing call.
func (t *timedStore) do(what string, f func() error) error {
	if err := t.failed(); err != nil {
		return err
	}
	start := t.now()
	if what != truncating && what != trying { // these run beside other calls, which hang with them
		t.began.Store(int64(max(start.Sub(t.origin), 1)))
		defer t.began.Store(0)
	}
	err := f()
	if noRoom(err) {
		err = t.room.until(err, f)
	} else {
		d := t.now().Sub(start)
		if t.pace.note(d); d > storeSlow {
			t.slow(what, d)
		}
	}
	if err != nil {
		err = fmt.Errorf("%s in raft's store: %w", what, err)
		t.mu.Lock()
		t.err = err
		t.mu.Unlock()
		t.fatal(err)
	}
	return err
}

func (t *timedStore) failed() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.err
}

// late is for how long the present call has been under way; 0: there is none.
func (t *timedStore) late() time.Duration {
	if began := t.began.Load(); began != 0 {
		return t.now().Sub(t.origin) - time.Duration(began)
	}
	return 0
}

// lateBeyond is store.late if that exceeds a limit, and otherwise 0.
func (c *Consensus) lateBeyond(limit time.Duration) time.Duration {
	if d := c.store.late(); d > limit && d > c.cfg.Pulse.Stretch(limit) {
		return d
	}
	return 0
}

// Hung is for how long the disk of raft's log has not answered a call; 0: that is bearable.
func (c *Consensus) Hung() time.Duration { return c.lateBeyond(storeHangMax) }

func (t *timedStore) StoreLog(l *raft.Log) error { return t.StoreLogs([]*raft.Log{l}) }

func (t *timedStore) StoreLogs(logs []*raft.Log) error {
	t.lull.end() // held messages get out of the way while the disk writes
	defer t.lull.end()
	return t.do("append", func() error { return t.LogStore.StoreLogs(logs) })
}

func (t *timedStore) DeleteRange(lo, hi uint64) error {
	return t.do(truncating, func() error { return t.LogStore.DeleteRange(lo, hi) })
}

func (t *timedStore) Set(k, v []byte) error {
	return t.do("set", func() error { return t.stable.Set(k, v) })
}

// SetUint64 writes nothing where the value is there already: raft does that when it starts, and on
// a full file system it could not.
func (t *timedStore) SetUint64(k []byte, v uint64) error {
	if was, err := t.stable.GetUint64(k); was == v && (err == nil || err.Error() == notFound) && t.failed() == nil {
		return nil
	}
	return t.do("set", func() error { return t.stable.SetUint64(k, v) })
}

func (t *timedStore) Get(k []byte) ([]byte, error)       { return t.stable.Get(k) }
func (t *timedStore) GetUint64(k []byte) (uint64, error) { return t.stable.GetUint64(k) }

// watch mutes raft while the store hangs, or while this node gives way. It also has raft's timeouts
// follow the store's pace.
func (c *Consensus) watch() {
	defer c.wg.Done()
	muted, told := c.stream.isMuted(), false
	tried := new(trial)
	for {
		select {
		case <-c.closing:
			return
		case <-beat.After(watchPeriod):
		}
		if !c.Fetching() {
			c.setTimeouts() // they are always valid
		}
		call := c.store.began.Load()
		if call != 0 && call != tried.call && c.raft.State() == raft.Leader && c.store.late() > trialAfter {
			tried = c.beginTrial(call)
		}
		late := c.lateBeyond(leaderLateMax)
		hung := late > 0 && (c.Hung() > 0 || c.Room().Waiting > 0 || call == tried.call && tried.outpaces(late))
		quiet := c.giving.isQuiet(time.Now())
		if mute := hung || quiet || c.fetch.silent(); mute != muted {
			muted = mute
			c.stream.mute(mute)
		}
		if hung != told {
			told = hung
			switch {
			case c.Room().Waiting > 0: // which has been said
			case hung:
				c.log.Warn("the drive of the raft log does not answer; suspending raft on this node", "for", late.Round(time.Second),
					"next", "check the drive of the node's first directory")
			default:
				c.log.Info("the drive of the raft log responds again")
			}
		}
	}
}
