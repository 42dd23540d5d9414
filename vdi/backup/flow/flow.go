// Package flow limits and watches the traffic between a command and its archive.
//
// A limit or a watchdog belongs to one command, and applies to every file and request beneath it.
// So both travel in the command's context. Without them, Reader and Writer only heed the context.
package flow

import (
	"context"
	"io"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// Direction is the way that data takes. Each direction has the full bandwidth.
type Direction int

const (
	Upload   Direction = iota // to the archive
	Download                  // from it
)

const (
	// burst is for how long unused bandwidth accumulates.
	burst = 100 * time.Millisecond
	// A limit admits data in slices. They are small enough that no server takes one of many
	// parallel requests for idle.
	slicesPerSecond = 16
	sliceBytesMax   = 256 << 10
	gatedBytesMax   = 64 << 10
)

type limitKey struct{}

type limit struct {
	rate int64 // bytes per second

	mu  sync.Mutex
	due [2]time.Time // by Direction: when the bytes so far will have been paid for
}

// Limit returns a context under which all transfers together move at most rate bytes per second in
// each direction. The rate must be positive.
func Limit(ctx context.Context, rate int64) context.Context {
	return context.WithValue(ctx, limitKey{}, &limit{rate: rate})
}

type gateKey struct{}

// Gate returns a context under which each transfer calls pass after each small slice of its data.
// So pass can pause the transfer, or end it with an error.
func Gate(ctx context.Context, pass func(context.Context) error) context.Context {
	return context.WithValue(ctx, gateKey{}, pass)
}

// Slice returns the beginning of b that may be transferred before the next call of Moved.
func Slice(ctx context.Context, b []byte) []byte {
	if l, ok := ctx.Value(limitKey{}).(*limit); ok {
		return b[:min(int64(len(b)), l.rate/slicesPerSecond+1, sliceBytesMax)]
	}
	if ctx.Value(gateKey{}) != nil {
		return b[:min(len(b), gatedBytesMax)]
	}
	return b
}

// Moved records that n bytes were transferred, and waits for as long as the limit requires.
func Moved(ctx context.Context, d Direction, n int) error {
	if n > 0 {
		Progress(ctx)
	}
	if b, ok := ctx.Value(boundKey{}).(*bound); ok {
		b.timer.Stop()
		defer b.timer.Reset(b.silence)
	}
	if pass, ok := ctx.Value(gateKey{}).(func(context.Context) error); ok {
		if err := pass(ctx); err != nil {
			return err
		}
	}
	if l, ok := ctx.Value(limitKey{}).(*limit); ok {
		if delay := l.charge(d, n); delay > 0 {
			return wait.Sleep(ctx, delay)
		}
	}
	return nil
}

func (l *limit) charge(d Direction, n int) (delay time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if earliest := time.Now().Add(-burst); l.due[d].Before(earliest) {
		l.due[d] = earliest
	}
	l.due[d] = l.due[d].Add(time.Duration(n) * time.Second / time.Duration(l.rate))
	return time.Until(l.due[d])
}

// Reader downloads from in until ctx ends.
func Reader(ctx context.Context, in io.Reader) io.Reader { return reader{ctx, in} }

type reader struct {
	ctx context.Context
	in  io.Reader
}

func (r reader) Read(b []byte) (int, error) {
	if r.ctx.Err() != nil {
		return 0, context.Cause(r.ctx)
	}
	n, err := r.in.Read(Slice(r.ctx, b))
	if err == nil {
		err = Moved(r.ctx, Download, n)
	}
	return n, err
}

// Writer uploads to out.
func Writer(ctx context.Context, out io.Writer) io.Writer { return writer{ctx, out} }

type writer struct {
	ctx context.Context
	out io.Writer
}

func (w writer) Write(b []byte) (done int, err error) {
	for done < len(b) && err == nil {
		var n int
		n, err = w.out.Write(Slice(w.ctx, b[done:]))
		if done += n; err == nil {
			err = Moved(w.ctx, Upload, n)
		}
	}
	return done, err
}
