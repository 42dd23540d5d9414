package flow

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"
)

const (
	// endGrace is how long a call may take to return after its context has ended.
	endGrace = 2 * time.Second
	// abandonedMax bounds the calls that never returned. Each may hold a thread.
	abandonedMax = 256
)

var abandoned atomic.Int64

type boundKey struct{}

// bound is the deadline of one call of Bound.
type bound struct {
	silence time.Duration
	timer   *time.Timer
}

// Bound calls f, and fails once f has not called Moved for as long as silence. The pauses of a
// limit or a gate do not count. Bound also returns if f ignores its context, as a read from a dead
// network file system does. Then f keeps running, and its result is dropped.
func Bound[T any](ctx context.Context, silence time.Duration, f func(context.Context) (T, error)) (none T, _ error) {
	silent := fmt.Errorf("the source has not answered for %.0f s", silence.Seconds())
	if abandoned.Load() >= abandonedMax {
		return none, silent
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	b := &bound{silence, time.AfterFunc(silence, func() { cancel(silent) })}
	defer b.timer.Stop()
	var value T
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		value, err = f(context.WithValue(ctx, boundKey{}, b))
	}()
	select {
	case <-done:
	case <-ctx.Done():
	}
	select {
	case <-done:
		if err != nil && ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		return value, err
	case <-time.After(endGrace):
	}
	abandoned.Add(1)
	go func() {
		<-done
		abandoned.Add(-1)
	}()
	return none, context.Cause(ctx)
}
