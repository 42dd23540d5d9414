package nbd

import (
	"fmt"
	"strings"
	"sync"
	"syscall"
	"time"
)

// A client that left, whose requests wait in the Device (a cluster that stands still), may come
// again and again, and leave as much behind each time. What those hold is no part of the budget,
// which is for clients that are there: the clients of other exports would wait for it. It has a
// bound of its own: an export is not opened again while its dead hold too much.

// leftEvery is how often a reader that waits for budget looks whether its client is still there.
const leftEvery = time.Second

// The dead of one export may hold 1/deadOfOne of the budget's total when it is opened once more,
// those of all exports 1/deadOfAll.
const (
	deadOfOne = 16
	deadOfAll = 2
)

// lingerLogAfter is when the log says what the requests of a connection that has ended still wait
// for, and lingerLogEvery how often after that.
const (
	lingerLogAfter = 10 * time.Second
	lingerLogEvery = time.Minute
	lingerLogMax   = 8 // requests in one line
)

// logLingering has the log say what keeps a connection that takes no more requests, until the
// function that it returns is called: as long as it is there, its export may be locked.
func (c *Conn) logLingering() (stop func()) {
	ended := make(chan struct{})
	go func() {
		t := time.NewTimer(lingerLogAfter)
		defer t.Stop()
		for since := time.Now(); ; t.Reset(lingerLogEvery) {
			select {
			case <-ended:
				return
			case <-t.C:
			}
			c.mu.Lock()
			left := c.gate.taken - c.out.answered
			c.mu.Unlock()
			why := waitingOf(c.gate.dev)
			if len(why) > lingerLogMax {
				why = append(why[:lingerLogMax:lingerLogMax], fmt.Sprintf("and %d more", len(why)-lingerLogMax))
			}
			c.log.Warn("an nbd connection has ended with requests still pending", "requests", left, "for", time.Since(since).Round(time.Second), "waiting", strings.Join(why, "; "),
				"next", "check the storage behind this export")
		}
	}()
	return func() { close(ended) }
}

// deadBytes counts the bytes that the requests of dead connections hold, by export.
type deadBytes struct {
	mu  sync.Mutex // guards what follows
	all int64
	of  map[string]int64
}

func (g *deadBytes) add(export string, n int64) {
	if n == 0 {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.of == nil {
		g.of = make(map[string]int64)
	}
	g.all += n
	if g.of[export] += n; g.of[export] == 0 {
		delete(g.of, export)
	}
}

// refuse says why an export can't be opened once more.
func (g *deadBytes) refuse(export string, total int64) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if n := g.of[export]; n > total/deadOfOne || n > 0 && g.all > total/deadOfAll {
		return fmt.Errorf("export %q: %d bytes of requests from disconnected clients are still pending: %w", clip(export), n, syscall.EBUSY)
	}
	return nil
}
