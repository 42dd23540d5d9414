// Package logsink keeps a program running whatever the reader of its log does.
//
// Without it, a Go program dies of SIGPIPE when the reader of its standard error has ended, and
// each goroutine that logs blocks when the reader has stopped reading.
package logsink

import (
	"bytes"
	"cmp"
	"io"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// queueBytesMax is how much waits for a slow reader. Further lines are dropped.
	queueBytesMax = 1 << 20
	// writeWait is how long Write waits for a reader that has kept up so far. The last lines
	// before a crash are therefore normally written.
	writeWait = 10 * time.Millisecond
	// flushWait is how long Flush waits for the reader.
	flushWait = 2 * time.Second
)

// Writer passes lines on to a stream, and drops those that the stream does not take. It is safe for
// concurrent use.
type Writer struct {
	out    io.Writer
	report atomic.Pointer[slog.Logger]

	mu      sync.Mutex // guards what follows
	queue   [][]byte
	bytes   int           // in queue, and in the write under way
	dropped int           // lines since the last report
	drained chan struct{} // closed when the queue is empty again; nil while it is
}

var catchSIGPIPE = sync.OnceFunc(func() {
	// Unlike signal.Ignore, this is not inherited by child processes.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
})

// New returns a Writer to out. If out is the process's standard error, the default loggers of the
// packages log and slog use the Writer from now on.
func New(out io.Writer) *Writer {
	w := &Writer{out: out}
	if out == os.Stdout || out == os.Stderr {
		catchSIGPIPE()
	}
	if out == os.Stderr {
		log.SetOutput(w)
	}
	return w
}

// ReportTo sets the logger that gets a warning about dropped lines, once the stream works again.
// Without it, that is the default logger.
func (w *Writer) ReportTo(log *slog.Logger) { w.report.Store(log) }

// Unwrap returns the stream.
func (w *Writer) Unwrap() io.Writer { return w.out }

// Write never fails, and takes writeWait at most.
func (w *Writer) Write(p []byte) (int, error) {
	w.mu.Lock()
	if w.bytes+len(p) > queueBytesMax && w.drained != nil {
		w.dropped += lines(p)
		w.mu.Unlock()
		return len(p), nil
	}
	w.queue, w.bytes = append(w.queue, bytes.Clone(p)), w.bytes+len(p)
	if w.drained != nil {
		w.mu.Unlock()
		return len(p), nil
	}
	drained := make(chan struct{})
	w.drained = drained
	w.mu.Unlock()
	go w.drain()
	await(drained, writeWait)
	return len(p), nil
}

// Flush waits until all is written, but for flushWait at most. Call it before the program exits.
func (w *Writer) Flush() {
	w.mu.Lock()
	drained := w.drained
	w.mu.Unlock()
	if drained != nil {
		await(drained, flushWait)
	}
}

// drain writes until the queue is empty. Each line gets its own call, so that the lines of
// processes that share a pipe do not mix.
func (w *Writer) drain() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(w.queue) > 0 {
		p := w.queue[0]
		w.queue[0], w.queue = nil, w.queue[1:]
		w.mu.Unlock()
		_, err := w.out.Write(p)
		w.mu.Lock()
		if w.bytes -= len(p); err != nil {
			w.dropped += lines(p)
		} else if dropped := w.dropped; dropped > 0 && len(w.queue) == 0 {
			w.dropped = 0
			go cmp.Or(w.report.Load(), slog.Default()).Warn("log lines were dropped", "lines", dropped,
				"next", "check the program or the file that receives this log")
		}
	}
	close(w.drained)
	w.drained = nil
}

func lines(p []byte) int { return max(bytes.Count(p, []byte("\n")), 1) }

func await(done <-chan struct{}, limit time.Duration) {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
	}
}
