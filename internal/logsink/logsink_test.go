package logsink

import (
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// reader is the other end of a log.
type reader struct {
	resume chan struct{} // writes wait until it is closed

	mu   sync.Mutex
	err  error
	text strings.Builder
}

func (r *reader) Write(p []byte) (int, error) {
	<-r.resume
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err != nil {
		return 0, r.err
	}
	return r.text.Write(p)
}

func start() (*reader, *Writer) {
	r := &reader{resume: make(chan struct{})}
	w := New(r)
	w.ReportTo(slog.New(slog.NewTextHandler(w, nil)))
	return r, w
}

func TestALineIsWrittenWhenWriteReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := start()
		close(r.resume)
		fmt.Fprintln(w, "last words")
		if got := r.text.String(); got != "last words\n" {
			t.Errorf("the reader has %q", got)
		}
	})
}

func TestAStalledReaderStopsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lineBytes, kept, extra = 1024, queueBytesMax / 1024, 500
		r, w := start()
		began := time.Now()
		var want strings.Builder
		for i := range kept + extra {
			line := fmt.Sprintf("%*d\n", lineBytes-1, i)
			if w.Write([]byte(line)); i < kept {
				want.WriteString(line)
			}
		}
		if w.Flush(); time.Since(began) != writeWait+flushWait {
			t.Errorf("the program waited for %v", time.Since(began))
		}
		close(r.resume)
		synctest.Wait()
		rest, ok := strings.CutPrefix(r.text.String(), want.String())
		if !ok || strings.Count(rest, "\n") != 1 || !strings.Contains(rest, fmt.Sprintf(`dropped" lines=%d `, extra)) {
			t.Errorf("the queued lines arrived in order: %v; then came %.200q", ok, rest)
		}
	})
}

func TestTheLogResumesAfterErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := start()
		close(r.resume)
		r.err = syscall.EPIPE
		if _, err := w.Write([]byte("one\ntwo\n")); err != nil {
			t.Fatal(err)
		}
		r.err = nil
		fmt.Fprintln(w, "three")
		synctest.Wait()
		if got := r.text.String(); !strings.HasPrefix(got, "three\n") || !strings.Contains(got, "lines=2 ") {
			t.Errorf("the reader has %q", got)
		}
	})
}
