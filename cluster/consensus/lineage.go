//lint:file-ignore SA1019 raft no longer reads the fields Leader and Candidate, so they carry the credentials.

package consensus

import (
	"crypto/rand"
	"errors"
	"io"
	"math"
	"time"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// A node takes entries and snapshots from, and votes for, only a node whose log contains the last
// command that it knows to be committed (L1 in docs/design/lineage.md). Raft guarantees that by
// itself, unless a majority has forgotten entries: it was restored from old images.
//
// Each request shows its sender's history (credentials.go), so the check needs no state and no
// message of its own.

// shownMarks is how many marks a leader shows at first. A follower that is further behind asks for
// all of them.
const shownMarks = 4

var (
	// Raft's transport passes on only the text of an error.
	errShowAll = errors.New("show the whole lineage")
	errLacking = errors.New("the sender lacks commands that this node knows to be committed")
)

// Fork is the evidence that another node has committed a history which contradicts this node's.
type Fork struct {
	UUID, Addr string    // of the other node
	Since      time.Time // when its leader began at the latest; zero if unknown
}

// Fork returns the evidence of a fork while this node has no leader, and otherwise nil.
func (c *Consensus) Fork() *Fork {
	if leader, _ := c.Leader(); leader != "" {
		return nil
	}
	return c.fork.Load()
}

// Committed is the longest history that this node knows to be committed. After a start it is longer
// than the map's.
func (c *Consensus) Committed() state.History {
	h := c.Map().History()
	if c.cfg.Saved != nil {
		if saved := c.cfg.Saved(); saved.Index > h.Index {
			return saved
		}
	}
	return h
}

// logged is the history of this node's whole log, including entries that may not be committed.
func (c *Consensus) logged() state.History {
	all, _ := c.loggedUpTo(math.MaxUint64)
	return all
}

// loggedUpTo returns the history of the log up to an index, and the same without the commands at
// its end that have no number. Those may leave no trace in another node's map.
func (c *Consensus) loggedUpTo(index uint64) (all, numbered state.History) {
	// The log first: what is compacted after this was applied before.
	log := c.logs.now.Load()
	all = c.Map().History()
	numbered = all
	at, _ := log.Find(all.Index + 1)
	for _, e := range log.Entries[at:] {
		if e.Index > index {
			break
		}
		if e.Type != raft.LogCommand || !inTerm(e) {
			continue
		}
		number := state.LineageOf(e.Data[entryHead:])
		if all = all.Then(e.Index, number, e.AppendedAt); number != 0 {
			numbered = all
		}
	}
	return all, numbered
}

// newLineageNumber draws the number of a leadership. It is never 0, and has few enough bits for
// programs that read JSON numbers as floats.
func newLineageNumber() uint64 {
	var b [8]byte
	rand.Read(b[:])
	return be.Uint64(b[:])>>12 | 1<<52
}

// credentials describes this node with its newest marks.
func (c *Consensus) credentials(marks int) []byte {
	committed, all := c.Committed().Index, c.logged()
	return credentials{level: state.NewestLevel, committed: min(committed, all.Index), history: all.Tail(marks),
		partial: len(all.Marks) > marks}.encode()
}

// appendEntries sends a request with this node's credentials.
func (c *Consensus) appendEntries(id raft.ServerID, a raft.ServerAddress, r *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	send := func(marks int) error {
		own := *r
		own.Leader = c.credentials(marks)
		// In a later term, the log may no longer be the one that the request came from.
		if c.logs.now.Load().Number(medium.TermKey) != r.Term {
			return errNotLeading
		}
		return c.trans.AppendEntries(id, a, &own, resp)
	}
	err := send(shownMarks)
	if err != nil && err.Error() == errShowAll.Error() {
		return send(state.LineageMax)
	}
	return err
}

// refusesForeign answers the requests of nodes that lack this node's history. Raft never sees them,
// so they change neither its term nor its leader.
func (c *Consensus) refusesForeign(rpc raft.RPC) bool {
	var err error
	switch r := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		if err = c.checkSender(r.RPCHeader, r.Leader, true, c.matched(r)); err != nil {
			rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: rpcHeader}, err)
		}
	case *raft.InstallSnapshotRequest:
		if err = c.checkSender(r.RPCHeader, r.Leader, true, 0); err != nil {
			go func() { // the connection's next request begins behind the snapshot
				io.Copy(io.Discard, rpc.Reader)
				rpc.Respond(&raft.InstallSnapshotResponse{RPCHeader: rpcHeader}, err)
			}()
		}
	case *raft.RequestVoteRequest:
		if err = c.checkSender(r.RPCHeader, r.Candidate, false, 0); err != nil {
			rpc.Respond(&raft.RequestVoteResponse{RPCHeader: rpcHeader, Term: r.Term}, nil)
		}
	}
	return err != nil
}

// matched is the index up to which raft would take this node's log for a prefix of the sender's,
// because the terms are equal there.
func (c *Consensus) matched(r *raft.AppendEntriesRequest) (index uint64) {
	log := c.logs.now.Load()
	has := func(index, term uint64) bool {
		at, found := log.Find(index)
		return found && log.Entries[at].Term == term
	}
	if has(r.PrevLogEntry, r.PrevLogTerm) {
		index = r.PrevLogEntry
	}
	for _, e := range r.Entries {
		if has(e.Index, e.Term) {
			index = e.Index
		}
	}
	return index
}

// checkSender returns an error unless the sender has what this node knows to be committed, and what
// raft would keep of its log: the entries up to matched.
func (c *Consensus) checkSender(from raft.RPCHeader, encoded []byte, leads bool, matched uint64) error {
	theirs, own := parseCredentials(encoded), c.Committed()
	kept := own
	if matched > own.Index {
		_, kept = c.loggedUpTo(matched)
	}
	shown := theirs.history
	agreed := state.History{Index: theirs.committed, Marks: shown.Marks}
	switch {
	case theirs.partial && own.Number() != 0 && !shown.Reaches(own.Index):
		return errShowAll
	case shown.Contains(own) && shown.Contains(kept):
		return nil
	// A deposed leader or a lagging candidate also lacks commands, but contradicts none.
	case agreed.Conflicts(own) && (leads || branchedLater(agreed, own)), shown.Contains(own), leads && len(shown.Marks) == 0:
		c.noteFork(from, shown.MarkAt(min(shown.Index, kept.Index)))
	}
	return errLacking
}

// branchedLater reports whether a is the one of two conflicting histories that was restored. A
// forked node campaigns too, and must not make a restored node without a leader look forked.
func branchedLater(a, b state.History) bool {
	end := min(a.Index, b.Index)
	return a.MarkAt(end).At >= b.MarkAt(end).At
}

func (c *Consensus) noteFork(from raft.RPCHeader, theirs state.Mark) {
	if leader, _ := c.Leader(); leader != "" {
		return
	}
	f := &Fork{UUID: string(from.ID)}
	_, f.Addr = splitServer(raft.ServerAddress(from.Addr))
	if theirs.At != 0 {
		f.Since = time.Unix(theirs.At, 0)
	}
	if c.fork.Swap(f) == nil {
		c.log.Error("another node lacks changes that this node has, as after a restore from old images: this node keeps its data and does not follow",
			"other", f.Addr, "index", c.Committed().Index, "next", "see `sheep status` on this node")
	}
}
