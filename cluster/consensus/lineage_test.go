//lint:file-ignore SA1019 the credentials travel in the fields Leader and Candidate.

package consensus

import (
	"errors"
	"log/slog"
	"reflect"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func historyOf(numbers ...uint64) (h state.History) {
	for i, number := range numbers {
		h = h.Then(uint64(i+1), number, time.Unix(1e9+int64(number), 0)) // higher numbers lead later
	}
	return h
}

// follower has a log of one command for each number, all of term 2. It knows the first of them to
// be committed.
func follower(t *testing.T, committed int, numbers ...uint64) *Consensus {
	m := state.New()
	m.Raised = 4
	var log medium.Content
	for i, number := range numbers {
		data, err := encodeEntry(m, 2, m.Sign(&state.Command{}, number))
		if err != nil {
			t.Fatal(err)
		}
		log.Entries = append(log.Entries, &raft.Log{Index: uint64(i + 1), Term: 2, Data: data})
	}
	return &Consensus{fsm: newFSM(), logs: newStore(nil, log), log: slog.New(slog.DiscardHandler),
		cfg: Config{Saved: func() state.History { return historyOf(numbers[:committed]...) }}}
}

func TestL1Senders(t *testing.T) {
	shows := func(committed uint64, marks int, numbers ...uint64) []byte {
		h := historyOf(numbers...)
		return credentials{level: 4, committed: committed, history: h.Tail(marks), partial: marks < len(h.Marks)}.encode()
	}
	for name, c := range map[string]struct {
		shown  []byte
		prev   uint64 // the entry of term 2 that the sender has
		want   error
		forked bool
	}{
		"a leader with the same log":            {shows(4, 4, 7, 7, 8, 8), 4, nil, false},
		"a leader that replaces the last entry": {shows(3, 4, 7, 7, 8, 9), 3, nil, false},
		"a deposed leader":                      {shows(2, 4, 7, 7, 7, 7), 2, errLacking, false},
		"a restored leader, before a commit":    {shows(1, 4, 7), 1, errLacking, false},
		"a restored leader":                     {shows(2, 4, 7, 9), 1, errLacking, true},
		"a restored leader that is far ahead":   {shows(6, 4, 7, 9, 9, 9, 9, 9), 1, errLacking, true},
		"a restored leader with the same term":  {shows(3, 4, 7, 7, 8, 9), 4, errLacking, true},
		"a leader that shows too little":        {shows(5, 1, 7, 7, 8, 8, 9), 4, errShowAll, false},
		"a leader with an older program":        {[]byte("uuid@host:7000"), 1, errLacking, true},
	} {
		n, answer := follower(t, 3, 7, 7, 8, 8), make(chan raft.RPCResponse, 1)
		var got error
		if n.refusesForeign(raft.RPC{Command: &raft.AppendEntriesRequest{Leader: c.shown, PrevLogEntry: c.prev, PrevLogTerm: 2}, RespChan: answer}) {
			got = (<-answer).Error
		}
		if !errors.Is(got, c.want) || n.Fork() != nil != c.forked {
			t.Errorf("%s: %v, and fork %v", name, got, n.Fork())
		}
	}
	for name, c := range map[string]struct {
		shown           []byte
		refused, forked bool
	}{
		"a current candidate":  {shows(0, 9, 7, 7, 8), false, false},
		"a lagging candidate":  {shows(2, 9, 7, 7), true, false},
		"a forked candidate":   {shows(4, 9, 7, 7, 7, 7), true, false},
		"a restored candidate": {shows(5, 9, 7, 9, 9, 9, 9), true, true},
	} {
		n := follower(t, 3, 7, 7, 8, 8)
		refused := n.refusesForeign(raft.RPC{Command: &raft.RequestVoteRequest{Candidate: c.shown}, RespChan: make(chan raft.RPCResponse, 1)})
		if refused != c.refused || n.Fork() != nil != c.forked {
			t.Errorf("%s: refused %v, and fork %v", name, refused, n.Fork())
		}
	}
}

func FuzzCredentials(f *testing.F) {
	f.Add(credentials{level: 4, committed: 2, history: historyOf(0, 7, 8), partial: true}.encode())
	f.Add([]byte("L\x03"))
	f.Add([]byte("uuid@host:7000"))
	f.Fuzz(func(t *testing.T, b []byte) {
		c := parseCredentials(b)
		if again := parseCredentials(c.encode()); c.history.Check() != nil || !reflect.DeepEqual(again, c) {
			t.Errorf("%+v becomes %+v", c, again)
		}
	})
}
