//lint:file-ignore SA1019 raft left RequestVoteRequest.Candidate behind, so it is free to carry the level.

package consensus

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/memlog"
	"github.com/sheepdog-go/sheepdog/cluster/memnet"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// raise makes the command; who it is about is missing.
func raise(level int) *state.Command {
	return &state.Command{ID: fmt.Sprint("raise", level), Raise: &state.Raise{Level: level}}
}

func (x *trio) formatted() {
	x.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	for _, cmd := range []*state.Command{
		{Register: &state.Register{UUID: "u0", VNodes: 1, Inc: 1}},
		{Format: &state.Format{Cluster: "c", Copies: 1, PGs: 1}},
	} {
		if res, err := x.cons[0].Propose(ctx, cmd); err != nil || res.Code != state.OK {
			x.t.Fatalf("%v %s", err, res.Error)
		}
	}
}

// A node of the first release holds raft's log and skips most of it. It must not lead.
func TestNoVoteForAProgramBelowTheLevel(t *testing.T) {
	for _, level := range []int{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			x := newTrio(t)
			defer x.close()
			x.formatted()
			if level == 2 {
				cmd := raise(2)
				cmd.Raise.Members = []state.Member{{Node: 0, Inc: 1}}
				if res, err := x.cons[0].Propose(context.Background(), cmd); err != nil || res.Code != state.OK {
					t.Fatalf("%v %s", err, res.Error)
				}
				x.until(time.Second, "all know", func() bool { return x.cons[2].Map().AtLevel(2) })
			}
			// As node 1 would ask for node 2's vote if it ran the first release, told to by a
			// leader that leaves.
			self := serverAddress("u1", "n1:7000")
			head := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("u1"), Addr: []byte(self)}
			ask := raft.RequestVoteRequest{RPCHeader: head, Candidate: []byte(self), Term: x.cons[1].Term() + 1, LastLogIndex: 1 << 40, LastLogTerm: 1 << 40, LeadershipTransfer: true}
			var ans raft.RequestVoteResponse
			if err := x.cons[1].trans.RequestVote("u2", serverAddress("u2", "n2:7000"), &ask, &ans); err != nil {
				t.Fatal(err)
			}
			if ans.Granted != (level == 1) {
				t.Errorf("at level %d: vote given is %v", level, ans.Granted)
			}
			// Its own program's candidates are elected.
			x.cons[2].Campaign()
			x.until(5*time.Second, "somebody leads", func() bool { return x.cons[0].Leading()+x.cons[1].Leading()+x.cons[2].Leading() != 0 })
		})
	}
}

// Other nodes have applied what this program cannot: it stops there, and says so once.
func TestStopsWhereTheClusterIsBeyondThisProgram(t *testing.T) {
	f := newFSM()
	var told []error
	f.newer = func(err error) { told = append(told, err) }
	f.Apply(entry(t, 1, 1, 1, setting(1)))
	f.Apply(entry(t, 2, 1, 1, &state.Command{Register: &state.Register{UUID: "u", VNodes: 1, Inc: 1}}))
	f.Apply(entry(t, 3, 1, 1, &state.Command{Format: &state.Format{Cluster: "c", Copies: 1, PGs: 1}}))
	before := f.cur.Load()
	refused := raise(state.NewestLevel + 1) // it names no node, so nobody applies it
	if res, ok := f.Apply(entry(t, 4, 1, 1, refused)).(state.Result); !ok || res.Code != state.Stale || len(told) != 0 {
		t.Fatalf("a refused raise: %+v, %v", res, told)
	}
	cmd := raise(state.NewestLevel + 1)
	cmd.Raise.Members = []state.Member{{Node: 0, Inc: 1}}
	for i := range uint64(3) {
		if err, _ := f.Apply(entry(t, 5+i, 1, 1, cmd)).(error); !errors.Is(err, state.ErrNewer) {
			t.Errorf("entry %d: %v", 5+i, err)
		}
		cmd = setting(2)
	}
	if f.cur.Load() != before || len(told) != 1 {
		t.Errorf("map index %d after %d, told %v", f.cur.Load().Index, before.Index, told)
	}
	g := newFSM()
	g.newer = f.newer
	if err := g.Restore(io.NopCloser(bytes.NewReader([]byte{state.NewestLevel + 1, '{', '}'}))); !errors.Is(err, state.ErrNewer) || len(told) != 2 {
		t.Errorf("restored a map of a newer level: %v", err)
	}
}

// A node that is taken back to an older program after the level was raised says so, and not only
// that no snapshot could be read.
func TestStartFromASnapshotBeyondThisProgram(t *testing.T) {
	m := memlog.New()
	_, trans := raft.NewInmemTransport("")
	sink, err := snapshots{m, func() {}}.Create(1, 5, 1, raft.Configuration{Servers: []raft.Server{{ID: "u", Address: "u@n:7000"}}}, 1, trans)
	if err != nil {
		t.Fatal(err)
	}
	sink.Write([]byte{state.NewestLevel + 1, '{', '}'})
	sink.Close()
	host := memnet.New().Host("n")
	l, err := host.Listen("n:7000")
	if err != nil {
		t.Fatal(err)
	}
	c, err := Open(Config{UUID: "u", Addr: "n:7000", Cluster: func() string { return "c" }, Memory: m, Listen: l, Net: host, Dir: "",
		Fatal: func(error) {}, Logger: slog.New(slog.DiscardHandler)})
	if !errors.Is(err, state.ErrNewer) {
		t.Errorf("started: %v, %v", c, err)
	}
}
