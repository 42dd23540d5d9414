package client_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/memnet"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// script is a primary that does nothing but answer, as a test says, and the agreed map of a cluster
// of one group and VDI alpha. It is for what true nodes (tests/world) do only by chance: one exact
// answer or order of answers, or the loss of an exact part of a group's log.
type script struct {
	// answer, if set, changes the outcome, which is good, and says how much later it comes; never:
	// nobody hears it.
	answer func(r *wire.Request) time.Duration

	mu      sync.Mutex // guards what follows
	m       *state.Map
	changed map[chan struct{}]struct{}
	lsn     uint64
	got     []string // changes, in the order in which they came
}

const never time.Duration = -1

func newScript(t testing.TB) *script {
	s := &script{m: state.New(), changed: map[chan struct{}]struct{}{}}
	self := []state.Member{{Node: 0, Inc: 7}}
	for _, cmd := range []*state.Command{
		{Register: &state.Register{UUID: "node", Addr: "node", VNodes: 1, Inc: self[0].Inc, Boot: "1"}},
		{InService: &state.InService{Members: self, Leased: self}},
		{Format: &state.Format{Cluster: "script", Copies: 1, PGs: 1, Level: state.NewestLevel}},
		{CreateVDI: &state.CreateVDI{Name: "alpha", Size: 1 << 30}},
	} {
		if r, _ := s.Propose(context.Background(), cmd); r.Err() != nil {
			t.Fatal(r.Err())
		}
	}
	return s
}

// client is a gateway of the script's node, or with another configuration whatever that makes of
// it.
func (s *script) client(t testing.TB, change func(*client.Config)) *client.Client {
	cfg := client.Config{Maps: s, Net: memnet.New().Host("node"), Propose: s.Propose, Local: s, Logger: slog.New(slog.DiscardHandler)}
	if change != nil {
		change(&cfg)
	}
	c, err := client.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func (s *script) Map() *state.Map {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m
}

func (s *script) Subscribe() (<-chan struct{}, func()) {
	ch := make(chan struct{}, 1)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changed[ch] = struct{}{}
	return ch, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.changed, ch)
	}
}

// show has everybody see another map. mu is held.
func (s *script) show(m *state.Map) {
	s.m = m
	for ch := range s.changed {
		select {
		case ch <- struct{}{}:
		default:
		}
	}
}

func (s *script) Propose(_ context.Context, cmd *state.Command) (state.Result, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m, r := s.m.Apply(s.m.Index+1, cmd)
	s.show(m)
	return r, nil
}

// edit gives the group a new term, and what else a test says.
func (s *script) edit(change func(g *state.Group)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m, g := *s.m, *s.m.Groups[0]
	m.Index++
	g.Term++
	g.Granted = g.Term
	change(&g)
	m.Groups = []*state.Group{&g}
	s.show(&m)
}

// resume has the group go on so many times without its primary's changes above recovered.
func (s *script) resume(times, recovered uint64) {
	s.edit(func(g *state.Group) {
		g.Resumes += times
		g.ResumedAt = s.m.Index + 1
		g.Recovered, g.RecoveredAt = recovered, g.Resumes
	})
}

// force is resume where the group goes on with another node's changes.
func (s *script) force(times, recovered uint64) {
	s.edit(func(g *state.Group) {
		g.Resumes += times
		g.ResumedAt, g.Forced = s.m.Index+1, g.Term
		g.Recovered, g.RecoveredAt = recovered, g.Resumes
	})
}

// Submit implements wire.Submitter.
func (s *script) Submit(r *wire.Request, b *wire.Batch) {
	s.mu.Lock()
	r.Status, r.Done.Term = wire.StatusOK, r.Term
	switch r.Kind {
	case wire.KindExtents:
		r.Extents = append(r.Extents, wire.Extent{Blocks: r.IO.Len / client.BlockSize})
	case wire.KindWrite, wire.KindZero, wire.KindTrim:
		s.lsn++
		r.Done.LSN = s.lsn
		s.got = append(s.got, change(r.Kind, r.IO.Off, r.Data))
	}
	answer := s.answer
	s.mu.Unlock()
	var after time.Duration
	if answer != nil {
		after = answer(r)
	}
	switch {
	case after == 0:
		b.Complete(r)
	case after > 0:
		time.AfterFunc(after, func() {
			var b wire.Batch
			b.Complete(r)
			b.End()
		})
	}
}

// on has answers be others from now on.
func (s *script) on(answer func(r *wire.Request) time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.answer = answer
}

// came lists the changes since the last call, as change has them.
func (s *script) came() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer func() { s.got = nil }()
	return s.got
}

// change names one by its first block and byte.
func change(kind wire.Kind, off uint32, data []byte) string {
	if len(data) == 0 {
		return fmt.Sprint(kind, " ", off/client.BlockSize)
	}
	return fmt.Sprint(kind, " ", off/client.BlockSize, ": ", data[0])
}
