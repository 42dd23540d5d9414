package client

import (
	"fmt"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// call is a request to the primary of a group, until it has its outcome. It is part of the job that
// it is for. At any moment exactly one place has it:
//
//	dispatch ─┬─▶ local replica ───────────┐
//	    ▲     ├─▶ peer's waiting list      │
//	    │     ├─▶ its window (R37)         │
//	    │     ├─▶ peer's sent ─────────────┼─▶ the job
//	    │     ├─▶ held, while R17 resends  │
//	    │     └─▶ parked list ◀────────────┘
//	    └────────────── tender      (again)
type call struct {
	job   job
	s     *session
	req   wire.Request
	crcs  []byte // memory of req.IO.CRCs
	owned bool   // req.Owner is the call's to release
	next  *call  // in whatever list has it

	node state.NodeID // it was sent to
	inc  uint64       // of that node
	// resumes of the group at that time: what was sent before a set resumed is never answered.
	resumes uint64
	// epoch under which it was relayed (R18); 0: it was not.
	epoch  uint64
	ownTry ownTry
	onLane int8 // one more than its lane; 0: it has none yet
	place  place

	until time.Time // parked: not before
	want  uint64    // parked: not before a map of this index
	tries int
	sent  int64 // tick of sending
	born  int64 // tick of its making
}

// job is what a call is for:
//
//	piece       the part of an Op that concerns one object
//	groupFlush  the flush of one group
//	flushPoll   the question to one primary which groups need no flush
//	resend      an acknowledged change that its group lost (R17)
//	question    a node's part of a look ahead
type job interface {
	wire.Answerer
	// heldBy is the group that holds the call back while it has something to send again; nil: none.
	heldBy(g *state.Group) *sgroup
	// ready says that the call may go to its group as that is. If not, it has its outcome.
	ready(g *state.Group, b *wire.Batch) bool
	// acknowledged takes a good answer.
	acknowledged(b *wire.Batch)
	// settled takes the outcome.
	settled(err error, b *wire.Batch)
	// waitedBy says whether an Op with this Op.Gone waits for it.
	waitedBy(gone *atomic.Bool) bool
}

// begin makes p a new call of a job.
func (p *call) begin(s *session, j job) {
	s.c.rouse()
	p.s, p.job, p.tries, p.born, p.ownTry = s, j, 0, s.c.now.Load(), ownUntried
	p.onLane, p.place = 0, place{}
	p.req.Client, p.req.Epoch, p.req.To = s.c.cfg.ID, localEpoch, j
}

// own copies a payload that came without an Owner. One with an Owner is the caller's until the Op
// is done.
func (p *call) own() {
	if r := &p.req; r.Owner == nil {
		b := wire.GetBuf(len(r.Data))
		copy(b.B, r.Data)
		r.Data, r.Owner, p.owned = b.B, b, true
	}
}

// sum computes the checksums that travel with the payload: one for each block, or one for all where
// blocks are not whole.
func (p *call) sum() {
	r := &p.req
	if !wholeBlocks(r.IO.Off, r.IO.Len) {
		r.IO.Sum = wire.Checksum(r.Data)
		return
	}
	p.crcs = appendSums(p.crcs[:0], r.Data)
	r.IO.CRCs = p.crcs
}

// disown lets go of the payload.
func (p *call) disown() {
	if p.owned {
		p.req.Owner.Release()
		p.owned = false
	}
	p.req.Owner, p.req.Data = nil, nil
}

func (p *call) changes() bool {
	switch p.req.Kind {
	case wire.KindWrite, wire.KindZero, wire.KindTrim:
		return true
	}
	return false
}

func (p *call) group() state.GroupID { return state.GroupID(p.req.Group) }

// errorf says what p was doing to what.
func (p *call) errorf(kind syscall.Errno, why string) error {
	what := fmt.Sprintf("%s %s object %016x at %d+%d", p.req.Kind, p.s.name, p.req.IO.Key, p.req.IO.Off, p.req.IO.Len)
	if p.req.Kind == wire.KindFlush {
		what = fmt.Sprintf("flush %s group %d", p.s.name, p.req.Group)
	}
	if why == "" {
		return fmt.Errorf("%s (term %d): %w", what, p.req.Term, kind)
	}
	return fmt.Errorf("%s (term %d): %s: %w", what, p.req.Term, why, kind)
}

// callList is a queue without memory of its own.
type callList struct {
	first, last *call
	n           int
}

func (l *callList) push(p *call) {
	p.next = nil
	if l.first == nil {
		l.first = p
	} else {
		l.last.next = p
	}
	l.last = p
	l.n++
}

func (l *callList) pop() *call {
	p := l.first
	if p != nil {
		l.first, p.next = p.next, nil
		if l.first == nil {
			l.last = nil
		}
		l.n--
	}
	return p
}

// drain empties the list.
func (l *callList) drain() callList {
	all := *l
	*l = callList{}
	return all
}
