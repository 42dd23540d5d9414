// Package interrupt turns every way in which a command is told to end into the end of its context,
// so that the command cleans up as it does after any failure.
//
// These ways are Ctrl-C, SIGTERM, a closed terminal, and an output whose reader has gone.
package interrupt

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"
)

// ErrNoReader is the cause of a context that ended because the reader of an output had gone.
var ErrNoReader = fmt.Errorf("the reader of the output has gone: %w", context.Canceled)

// Context returns the context of a program, which signals end. Under nohup, SIGHUP stays ignored.
func Context() (ctx context.Context, stop func()) {
	// A write without a reader now fails, instead of killing the program. Unlike signal.Ignore,
	// this is not inherited by child processes.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	signals := []os.Signal{syscall.SIGINT, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) {
		signals = append(signals, syscall.SIGHUP)
	}
	return signal.NotifyContext(context.Background(), signals...)
}

// patience is how long an interrupted command waits for a reader that takes nothing, as a pager
// does.
const patience = 2 * time.Second

// Output wraps standard output or standard error. If its reader has gone, a write calls end with
// ErrNoReader. If its reader has stopped reading, a write fails soon after ctx has ended.
func Output(ctx context.Context, end context.CancelCauseFunc, stream io.Writer) io.Writer {
	f, ok := stream.(*os.File)
	if !ok {
		return stream
	}
	if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
		return stream
	}
	return &output{ctx: ctx, end: end, stream: f}
}

type output struct {
	ctx    context.Context
	end    context.CancelCauseFunc
	stream *os.File

	mu        sync.Mutex // held during a write; guards what follows
	abandoned bool       // an earlier write still blocks
}

// Unwrap returns the stream.
func (o *output) Unwrap() io.Writer { return o.stream }

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.abandoned {
		return 0, o.ctx.Err()
	}
	// The stream is shared with other processes, so it has to stay in blocking mode, in which no
	// deadline applies.
	var n int
	var err error
	written := make(chan struct{})
	go func() {
		defer close(written)
		if n, err = o.stream.Write(p); errors.Is(err, syscall.EPIPE) {
			o.end(ErrNoReader)
		}
	}()
	select {
	case <-written:
		return n, err
	case <-o.ctx.Done():
	}
	select {
	case <-written:
		return n, err
	case <-time.After(patience):
		o.abandoned = true
		return 0, o.ctx.Err()
	}
}
