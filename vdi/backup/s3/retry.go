package s3

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/wait"
)

const (
	// outageMax is how long a request is retried. Only time without progress counts, so a slow
	// transfer may take as long as it needs.
	outageMax = 3 * time.Minute
	// An attempt may go silenceFirst without moving a byte. After one has ended this way, the
	// others get silenceMax, so that a very slow server gets through.
	silenceFirst = 30 * time.Second
	silenceMax   = time.Minute

	backoffFirst = 100 * time.Millisecond
	backoffMax   = 10 * time.Second

	// An outage is reported once it has lasted warnAfter, and again each warnInterval.
	warnAfter    = 5 * time.Second
	warnInterval = time.Minute
)

// do sends a request until it gets a final answer.
func (s *Store) do(ctx context.Context, r *request) (got *response, err error) {
	err = s.retry(ctx, func(a *attempt) (err error) {
		got, err = a.send(ctx, r)
		return err
	})
	return got, err
}

// retry calls try until its error is not transient, or the outage has lasted too long. Then the
// error matches context.DeadlineExceeded.
func (s *Store) retry(ctx context.Context, try func(*attempt) error) error {
	outage, silence, backoff := time.Duration(0), silenceFirst, backoffFirst
	for ctx.Err() == nil {
		a := &attempt{server: s.server, silence: silence, outage: outage}
		err := try(a)
		switch {
		case err != nil && ctx.Err() != nil:
			return context.Cause(ctx)
		case !transient(err):
			return err
		case a.gained:
			outage, silence, backoff = 0, silenceFirst, backoffFirst
		case errors.Is(err, errSilent):
			silence = silenceMax
		}
		last := outage >= outageMax
		if outage += a.idle; last {
			return &kindError{fmt.Sprintf("%s has been unavailable for %s: %v", s.server, outage.Round(time.Second), err), context.DeadlineExceeded}
		}
		if outage >= warnAfter {
			s.warn(err)
		}
		pause := backoff/2 + rand.N(backoff/2)
		if err := wait.Sleep(ctx, pause); err != nil {
			return err
		}
		outage, backoff = outage+pause, min(2*backoff, backoffMax)
	}
	return context.Cause(ctx)
}

// warn reports an outage once for all the requests that it delays.
func (s *Store) warn(err error) {
	last, now := s.warned.Load(), time.Now()
	if s.Warn != nil && now.Sub(time.Unix(last, 0)) >= warnInterval && s.warned.CompareAndSwap(last, now.Unix()) {
		s.Warn(fmt.Sprintf("%s is unavailable (%v); retrying for up to %.0f minutes", s.server, err, outageMax.Minutes()))
	}
}
