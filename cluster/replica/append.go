package replica

import (
	"context"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Background entries are those that no client has asked for. This file is to them what
// leading.judge is to requests: it has every reason not to number one now.

// Job is a source of background entries.
type Job uint8

const (
	Collect  Job = iota // frees what is deleted
	Transfer            // stores a family that arrives, and deletes one that has left
	Encode              // points blocks into stripes, and frees stripes
	repair              // writes a bad block again
	regain              // writes the blocks again that only a disputing copy has
)

// obstacle is a state of a group that may keep an entry from its number. They are tested in this
// order.
type obstacle uint8

const (
	tooFewCopies   obstacle = iota // fewer than min-copies are in sync (R10)
	resigning                      // raft is asked to give the group to another member
	stalling                       // a member does not answer, and has not left the set yet
	handingOver                    // the tail has to drain for a hand-over
	objectPaused                   // the object is being copied, or the group moves to another drive
	tailLong                       // jobTailMax entries are not committed
	tailFull                       // tailMax are not
	drivesBehind                   // a drive makes writes wait (pressure.go)
	objectDisputed                 // a person has to decide about blocks of the object (R40)
	obstacles
)

const (
	// jobTailMax leaves most of a group's tail to clients.
	jobTailMax = tailMax / 8
	// jobPoll is how often a waiting job tries again.
	jobPoll = 20 * time.Millisecond
	// endless is the patience of a job that waits until its context ends.
	endless = time.Duration(-1)
)

// jobRule says what the obstacles mean to one job.
type jobRule struct {
	// nil: the entry gets its number regardless. errLater: the job waits. Others end the call.
	meets [obstacles]error

	patience time.Duration // how long it waits before errLater is the result
	poll     time.Duration // between two tries
	// It also waits while a replica is asked for its free space.
	awaitsRoom bool
	// Its entries change no byte that a client reads, so readers do not wait for their commit.
	renews bool
}

var jobRules = [...]jobRule{
	// The collector serves all groups from one goroutine, so it never waits: its next round comes
	// back. It reports only what has become durable, so an entry that cannot commit costs nothing.
	Collect: {
		meets: [obstacles]error{tooFewCopies: errLow, handingOver: errLater, objectPaused: errLater, tailLong: errLater},
	},
	// A transfer waits wherever a client's write would.
	Transfer: {
		meets: [obstacles]error{tooFewCopies: errLow, resigning: errLater, stalling: errLater, handingOver: errLater,
			objectPaused: errLater, tailLong: errLater},
		patience: endless, poll: jobPoll, awaitsRoom: true,
	},
	// Encoding is never urgent, so it also yields to busy drives. It holds a stripe in memory
	// meanwhile, and gives that up after a while.
	Encode: {
		meets: [obstacles]error{tooFewCopies: errLow, resigning: errLater, stalling: errLater, handingOver: errLater,
			objectPaused: errLater, tailLong: errLater, drivesBehind: errLater, objectDisputed: errLow},
		patience: syncSilenceMax, poll: jobPoll, awaitsRoom: true, renews: true,
	},
	// A read waits for the repair, and reads continue while writes wait. Only a copy of the object
	// must not miss the entry. With a full tail the read is served from other replicas instead.
	repair: {
		meets:    [obstacles]error{objectPaused: errLater, tailFull: errNoRoom},
		patience: 5 * time.Second, poll: time.Millisecond, renews: true,
	},
	// The group may get enough copies only when the dispute has ended.
	regain: {
		meets: [obstacles]error{resigning: errLater, handingOver: errLater, objectPaused: errLater, tailLong: errLater,
			drivesBehind: errLater},
		patience: syncSilenceMax, poll: jobPoll, awaitsRoom: true,
	},
}

// faces reports whether an entry for an object faces an obstacle. mu is held.
func (l *leading) faces(o obstacle, key objstore.Key) bool {
	invariant.Held(&l.mu)
	switch o {
	case tooFewCopies:
		return l.low()
	case resigning:
		return l.resigned()
	case stalling:
		return l.stalled()
	case handingOver:
		return l.handTo != state.NoNode
	case objectPaused:
		return l.isPaused(key)
	case tailLong:
		return len(l.log.tail) >= jobTailMax
	case tailFull:
		return len(l.log.tail) >= tailMax
	case drivesBehind:
		return l.pressure(false, false).Wait
	case objectDisputed:
		return slices.ContainsFunc(l.agree.Differences, func(d state.Difference) bool { return len(lostOf(&d, key)) > 0 })
	}
	panic("replica: unknown obstacle")
}

// judgeJob returns nil if a job may number entries for an object now. mu is held.
func (l *leading) judgeJob(job Job, key objstore.Key) error {
	for o, err := range jobRules[job].meets {
		if err != nil && l.faces(obstacle(o), key) {
			return err
		}
	}
	return nil
}

// Change is a job's request to number entries for one object.
type Change struct {
	Job Job
	Key objstore.Key
	// Load is an entry whose tables are read from the drive first (R29). nil: they are in memory.
	Load *objstore.Entry
	// Valid ends the call with its error, before any waiting. It may be nil.
	Valid func(View) error
	// Number numbers the entries. If it returns ErrLater itself, and not wrapped, the job waits as
	// for an obstacle and it is called again.
	Number func(Tx) error
	// Batch lets several changes share their writes to the journal and to the replicas. The caller
	// ends it. It is only for a job that does not wait. nil: they are sent at once.
	Batch *wire.Batch
}

// Append waits as jobRules says, and then calls c.Valid and c.Number in one hold of the group's
// lock. So no other entry comes between a job's test and its entries (E3, R25). It does not wait
// for their commit.
func (t *Tenure) Append(ctx context.Context, c Change) error {
	rule := &jobRules[c.Job]
	for began := time.Now(); ; {
		err := t.l.tryAppend(&c)
		if err != errLater && (err != errAsked || !rule.awaitsRoom) {
			return err
		}
		if rule.patience != endless && time.Since(began) >= rule.patience {
			return errLater
		}
		if err := wait.Sleep(ctx, rule.poll); err != nil {
			return err
		}
	}
}

func (l *leading) tryAppend(c *Change) error {
	b := c.Batch
	if b == nil {
		b = new(wire.Batch)
		defer b.End()
	}
	if c.Load != nil {
		l.load(c.Load)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	v := l.locked()
	if !v.Serves {
		return errNotPrimary
	}
	if c.Valid != nil {
		if err := c.Valid(v); err != nil {
			return err
		}
	}
	if err := l.judgeJob(c.Job, c.Key); err != nil {
		return err
	}
	return c.Number(Tx{v, c.Job, b})
}

// Tx is a View that may number entries. Its State is from before the first of them.
type Tx struct {
	View
	job Job
	b   *wire.Batch
}

// Number gives a copy of an entry the group's next number, and returns that. An entry that some
// replica has no room for gets none (R4).
func (tx Tx) Number(what objstore.Entry) (lsn uint64, err error) {
	l := tx.l
	if tx.job == Transfer && what.Kind == objstore.KindWrite && l.coder != nil {
		l.coder.Rested(what.Key)
	}
	en := getEntry()
	what.CRCs = append(en.CRCs, what.CRCs...)
	en.Entry, en.renews = what, jobRules[tx.job].renews
	if len(what.Data) > 0 {
		buf := wire.GetBuf(len(what.Data))
		copy(buf.B, what.Data)
		en.Data, en.owner = buf.B, buf
	}
	if err := l.tryNumber(en, nil, tx.b); err != nil {
		return 0, err
	}
	if what.Kind == objstore.KindEncoded {
		l.encoded.set()
		l.e.codes.encoded.set()
	}
	return l.log.last, nil
}
