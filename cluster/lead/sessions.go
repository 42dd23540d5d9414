package lead

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// A client program's session ends if the program has been silent for this long.
const sessionTimeout = 10 * time.Second

// kept is what this leader knows of a client program's session.
type kept struct {
	at    time.Time // when it was last kept alive
	heard bool      // by this leader; otherwise at is when it first saw the session
	level int       // highest that the program can do; 0: it was not heard of yet
}

// programs are the sessions of client programs. Every program reports every 2 s, so neither a
// report nor a step of the leader may go through all sessions. Leader.mu guards it.
type programs struct {
	seen     []*state.Session    // what the other fields are derived from
	kept     map[uint64]kept     // by session
	byClient map[string][]uint64 // the sessions of each program
	expiry   time.Time           // no session expires before
}

func newPrograms() programs {
	return programs{kept: map[uint64]kept{}, byClient: map[string][]uint64{}}
}

// follow takes the sessions of the newest map.
func (p *programs) follow(list []*state.Session, now time.Time) {
	wire.EachChanged(p.seen, list, func(s *state.Session) uint64 { return s.ID }, func(was, is *state.Session) {
		k := kept{at: now}
		if was != nil && was.Holder.Node == state.NoNode {
			k = p.kept[was.ID]
			delete(p.kept, was.ID)
			p.byClient[was.Client] = slices.DeleteFunc(p.byClient[was.Client], func(id uint64) bool { return id == was.ID })
			if len(p.byClient[was.Client]) == 0 {
				delete(p.byClient, was.Client)
			}
		}
		if is != nil && is.Holder.Node == state.NoNode {
			p.kept[is.ID], p.byClient[is.Client] = k, append(p.byClient[is.Client], is.ID)
		}
	})
	p.seen = list
}

func (p *programs) keep(client string, level int, now time.Time) {
	for _, id := range p.byClient[client] {
		p.kept[id] = kept{at: now, level: level, heard: true}
	}
}

// expired returns the sessions of silent programs, in the order of their numbers.
func (p *programs) expired(now time.Time) (list []uint64) {
	if now.Before(p.expiry) {
		return nil
	}
	oldest := now
	for id, k := range p.kept {
		if now.Sub(k.at) > sessionTimeout {
			list = append(list, id)
		}
		if k.at.Before(oldest) {
			oldest = k.at
		}
	}
	p.expiry = oldest.Add(sessionTimeout)
	slices.Sort(list)
	return list
}

// Keep notes that a client program is alive, and the highest level that it can do.
func (l *Leader) Keep(client string, level int) {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cons != nil {
		l.programs.follow(l.cons.Map().Sessions, now)
		l.programs.keep(client, level, now)
	}
}

// sessions ends the sessions of client programs that are silent. A new leader gives each program
// the full time again.
func (l *Leader) sessions(ctx context.Context, m *state.Map) {
	now := time.Now()
	l.mu.Lock()
	l.programs.follow(l.cons.Map().Sessions, now) // Keep may have seen a newer map than m
	expired := l.programs.expired(now)
	l.mu.Unlock()
	for _, id := range expired {
		name, cmd := fmt.Sprintf("end of session %d", id), &state.Command{CloseSess: &state.CloseSess{ID: id, Silent: true}}
		l.task(ctx, name, func(ctx context.Context) bool { return l.propose(ctx, name, cmd) })
	}
}
