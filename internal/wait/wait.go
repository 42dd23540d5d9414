// Package wait provides a sleep that a context can interrupt.
package wait

import (
	"context"
	"time"
)

// Sleep waits for d and returns nil. If ctx ends first, it returns the context's cause.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
