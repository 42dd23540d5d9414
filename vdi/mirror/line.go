package mirror

import (
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

const (
	// silenceMax is how long a stream may be silent. A sender at work writes every 5 s.
	silenceMax = 30 * time.Second
	// pacedRead is the most that is read at a time under a bandwidth limit.
	pacedRead = 32 << 10
	// burst is for how long unused bandwidth accumulates.
	burst = 100 * time.Millisecond
)

var errSilent = fmt.Errorf("no data for %s: %w", silenceMax, manage.ErrNoAnswer)

// pacer limits the bandwidth of all streams together. TCP passes the limit on to the sender.
type pacer struct {
	mu   sync.Mutex
	paid time.Time // when the bytes read so far are due
}

// wait sleeps until n more bytes are due at rate bytes a second.
func (p *pacer) wait(ctx context.Context, n int, rate int64) error {
	p.mu.Lock()
	if earliest := time.Now().Add(-burst); p.paid.Before(earliest) {
		p.paid = earliest
	}
	p.paid = p.paid.Add(time.Duration(n) * time.Second / time.Duration(rate))
	delay := time.Until(p.paid)
	p.mu.Unlock()
	if delay <= 0 {
		return nil
	}
	return wait.Sleep(ctx, delay)
}

// stream is the body of a response that fails when its sender falls silent.
type stream struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	silent *time.Timer // runs while a read waits
	body   io.ReadCloser
	pacer  *pacer
	rate   int64 // 0: no limit
}

// open requests a stream from any node of the other site.
func (s *Service) open(ctx context.Context, r manage.StreamRequest) (in io.ReadCloser, err error) {
	err = s.There.try(ctx, func(c *manage.Client) (err error) {
		st := &stream{pacer: &s.pacer, rate: s.Bandwidth}
		st.ctx, st.cancel = context.WithCancelCause(ctx)
		st.silent = time.AfterFunc(silenceMax, func() { st.cancel(errSilent) })
		defer st.silent.Stop()
		if st.body, err = c.PullStream(st.ctx, r); err != nil {
			st.cancel(nil)
			return err
		}
		in = st
		return nil
	})
	return in, err
}

func (s *stream) Read(b []byte) (int, error) {
	if s.rate > 0 {
		b = b[:min(len(b), pacedRead)]
	}
	s.silent.Reset(silenceMax)
	n, err := s.body.Read(b)
	s.silent.Stop()
	if err != nil && s.ctx.Err() != nil {
		err = context.Cause(s.ctx)
	}
	if err == nil && s.rate > 0 {
		err = s.pacer.wait(s.ctx, n, s.rate)
	}
	return n, err
}

func (s *stream) Close() error {
	defer s.cancel(nil)
	return s.body.Close()
}
