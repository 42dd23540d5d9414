package client

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// confirmation holds the changes of a tentative session until the cluster knows that it writes
// (G9). Reads and flushes pass.
type confirmation struct {
	needed atomic.Bool

	mu      sync.Mutex // guards what follows; it is taken alone
	running bool
	held    []*Op // whoever submits Ops bounds them
}

// awaitsConfirmation takes a change, unless that may begin now.
func (s *session) awaitsConfirmation(op *Op) bool {
	f := &s.confirmation
	f.mu.Lock()
	if !f.needed.Load() {
		f.mu.Unlock()
		return false
	}
	first := !f.running
	f.running, f.held = true, append(f.held, op)
	f.mu.Unlock()
	if first && !s.c.spawn(s.confirm) {
		failAll(f.take(false), fmt.Errorf("%s: %w", s.name, ErrClosed))
	}
	return true
}

// take removes the held changes. After a confirmation, new ones queue until none is left, so that
// they keep their order.
func (f *confirmation) take(confirmed bool) (held []*Op) {
	f.mu.Lock()
	defer f.mu.Unlock()
	held, f.held, f.running = f.held, nil, confirmed
	if confirmed && held == nil {
		f.needed.Store(false)
	}
	return held
}

// confirm tries until the session is confirmed or dead. One that has expired is renewed meanwhile.
func (s *session) confirm() {
	for !s.confirmOnce(s.ctx) {
		if wait.Sleep(s.ctx, renewInterval) != nil {
			failAll(s.confirmation.take(false), context.Cause(s.ctx))
			return
		}
	}
	for held := s.confirmation.take(true); held != nil; held = s.confirmation.take(true) {
		var b wire.Batch
		for _, op := range held {
			if s.limits.admit(op) {
				op.begin(&b)
			}
		}
		b.End()
	}
}

// confirmNow is for a user that has the VDI from its open on, and has found the session tentative.
func (s *session) confirmNow(ctx context.Context) error {
	for s.confirmation.needed.Load() && !s.confirmOnce(ctx) {
		if err := s.deadErr(); err != nil {
			return fmt.Errorf("%v: %w", err, syscall.EBUSY)
		}
		if err := wait.Sleep(ctx, renewInterval); err != nil {
			return err
		}
	}
	return nil
}

func (s *session) confirmOnce(ctx context.Context) bool {
	c, id := s.c, s.ident.Load().sess
	m := c.Map()
	if v := s.disk(m); v == nil || m.Session(id) == nil {
		return false
	} else if !v.Tentative() { // another user has confirmed it
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, endTimeout)
	defer cancel()
	res, err := c.cfg.Propose(ctx, c.command(func(cmd *state.Command) { cmd.ConfirmSess = &state.ConfirmSess{Sess: id} }))
	if err != nil || res.Err() != nil {
		return false
	}
	_, err = c.WaitMap(ctx, res.Index) // a rescue that lacks this map must not look harmless
	return err == nil
}
