package fill

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
)

const (
	// SilenceMax is how long a source that is being read may deliver nothing.
	SilenceMax = 2 * time.Minute
	// OpenMax bounds the opening of a source, which may read all its tables.
	OpenMax = 10 * time.Minute
)

// Handle keeps a source open. Every use has a deadline, and after a failure the source is opened
// again: its server may have restarted, or its file system may have been mounted again.
type Handle[T interface{ Close() }] struct {
	open     func(context.Context) (T, error)
	opening  chan struct{} // holds a token while open runs, and guards unopened
	unopened error         // of the last call of open

	mu      sync.Mutex // guards what follows, and the users of each opened
	current *opened[T] // nil: the handle is closed
}

// opened is one opening of a source. It is closed by its last user, of which the handle is one.
type opened[T interface{ Close() }] struct {
	source T
	users  int
	failed atomic.Bool
}

// NewHandle takes over an open source. open is how it is opened again.
func NewHandle[T interface{ Close() }](first T, open func(context.Context) (T, error)) *Handle[T] {
	return &Handle[T]{open: open, opening: make(chan struct{}, 1), current: &opened[T]{source: first, users: 1}}
}

// Close closes the source when no call uses it any more.
func (h *Handle[T]) Close() { h.replace(nil) }

// Use calls f with the source of a handle.
func Use[T interface{ Close() }, R any](ctx context.Context, h *Handle[T], f func(context.Context, T) (R, error)) (R, error) {
	unopened := h.renew(ctx) // then the old one is tried: it may have been failing only in one place
	used := h.peek()
	result, err := flow.Bound(ctx, SilenceMax, func(bound context.Context) (none R, _ error) {
		o := h.acquire()
		if o == nil {
			return none, errors.New("the source is closed")
		}
		defer h.release(o)
		return f(bound, o.source)
	})
	switch {
	case err == nil || ctx.Err() != nil || errors.Is(err, ErrDamaged) || errors.Is(err, ErrChanged):
		return result, err
	case errors.Is(unopened, ErrChanged):
		return result, unopened
	case unopened != nil:
		err = fmt.Errorf("open it again: %v", unopened)
	}
	if used != nil {
		used.failed.Store(true)
	}
	return result, err
}

func (h *Handle[T]) peek() *opened[T] {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.current
}

// renew opens the source again if it has failed.
func (h *Handle[T]) renew(ctx context.Context) error {
	select {
	case h.opening <- struct{}{}:
		defer func() { <-h.opening }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if o := h.peek(); o == nil || !o.failed.Swap(false) {
		return h.unopened
	}
	_, err := flow.Bound(ctx, OpenMax, func(ctx context.Context) (struct{}, error) {
		source, err := h.open(ctx)
		if err == nil {
			h.replace(&opened[T]{source: source, users: 1})
		}
		return struct{}{}, err
	})
	if ctx.Err() == nil {
		h.unopened = err
	}
	return err
}

// replace makes next the source, unless the handle is closed.
func (h *Handle[T]) replace(next *opened[T]) {
	h.mu.Lock()
	old := h.current
	if old == nil {
		old = next
	} else {
		h.current = next
	}
	h.mu.Unlock()
	if old != nil {
		h.release(old)
	}
}

func (h *Handle[T]) acquire() *opened[T] {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.current != nil {
		h.current.users++
	}
	return h.current
}

func (h *Handle[T]) release(o *opened[T]) {
	h.mu.Lock()
	o.users--
	last := o.users == 0
	h.mu.Unlock()
	if last {
		o.source.Close()
	}
}
