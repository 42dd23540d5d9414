package nbd

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// explains is a Device whose requests wait, and which knows why.
type explains struct{ stuckDisk }

func (explains) Waiting() []string { return []string{"the write waits for group 7"} }

type explaining struct{ twoDisks }

func (b *explaining) Open(ctx context.Context, name string) (Device, ExportInfo, error) {
	i, _ := b.Info(ctx, name)
	return OnClose(explains{stuckDisk{&b.twoDisks}}, func(error) {}), i, nil
}

type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) take() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.b.Reset()
	return l.b.String()
}

// TestLogOfTheDead: 10 s after a client has left the log says what its requests wait for, and again
// while that lasts; of those that were done before it says nothing.
func TestLogOfTheDead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log lockedBuffer
		b := &explaining{}
		srv, _ := pipe(t, Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}, b)
		leave := func(goodbye bool) {
			w := another(t, srv)
			w.greet(fixed)
			w.option(optGo, infoData("stuck"))
			w.send(request(cmdWrite, 0, 1, 0, 4096), make([]byte, 4096))
			if goodbye {
				w.send(request(cmdDisc, 0, 2, 0, 0))
			}
			synctest.Wait()
			w.nc.Close()
		}
		done := func() {
			b.mu.Lock()
			defer b.mu.Unlock()
			for _, r := range b.stuck {
				r.Done(nil)
			}
			b.stuck = nil
		}
		for _, goodbye := range []bool{false, true} {
			leave(goodbye)
			time.Sleep(9 * time.Second)
			if got := log.take(); strings.Contains(got, "still pending") {
				t.Errorf("after 9 s: %s", got)
			}
			for _, d := range []time.Duration{2 * time.Second, time.Minute} {
				time.Sleep(d)
				if got := log.take(); strings.Count(got, "still pending") != 1 || !strings.Contains(got, "requests=1") || !strings.Contains(got, "the write waits for group 7") {
					t.Errorf("%s later: %s", d, got)
				}
			}
			done()
		}
		leave(false)
		done()
		time.Sleep(time.Hour)
		if got := log.take(); strings.Contains(got, "still pending") {
			t.Errorf("when all was done: %s", got)
		}
	})
}
