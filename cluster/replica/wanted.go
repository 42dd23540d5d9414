package replica

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

const (
	// wantedAgain is after how long a filler is told of an object again: the answer may have been
	// lost, or the filler replaced.
	wantedAgain = time.Second
	// wantedFor is how long an object stays wanted. Requests that wait renew that with every tick.
	wantedFor = 2 * time.Second
	// wantedAnswerMax bounds the objects in one answer.
	wantedAnswerMax = 256
)

// wanted are the objects of fills that requests to this node's primaries wait for.
type wanted struct {
	mu      sync.Mutex // guards what follows
	objects map[wire.Wanted]wantedTimes
	pruned  time.Duration
	news    chan struct{} // closed when an object is due; nil: no filler waits
}

type wantedTimes struct{ since, asked, told time.Duration }

func (w *wanted) add(object wire.Wanted, now time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.objects == nil {
		w.objects = map[wire.Wanted]wantedTimes{}
	}
	if now-w.pruned > wantedFor {
		maps.DeleteFunc(w.objects, func(_ wire.Wanted, t wantedTimes) bool { return now-t.asked > wantedFor })
		w.pruned = now
	}
	t := w.objects[object]
	if now-t.asked > wantedFor {
		t.since = now
	}
	t.asked = now
	w.objects[object] = t
	if now-t.told >= wantedAgain && w.news != nil {
		close(w.news)
		w.news = nil
	}
}

// since returns since when an object has been wanted, or false if it is not.
func (w *wanted) since(object wire.Wanted, now time.Duration) (time.Duration, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	t := w.objects[object]
	return t.since, now-t.asked <= wantedFor
}

// take returns the objects that are due and that mine selects, and a channel for the next ones.
func (w *wanted) take(now time.Duration, mine func(wire.Wanted) bool) (list []wire.Wanted, news <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for object, t := range w.objects {
		if t.asked-t.told >= wantedAgain && now-t.asked <= wantedFor && len(list) < wantedAnswerMax && mine(object) {
			w.objects[object], list = wantedTimes{t.since, t.asked, now}, append(list, object)
		}
	}
	if w.news == nil {
		w.news = make(chan struct{})
	}
	return list, w.news
}

// Wanted answers KindWanted. It waits until requests need objects of the fills that a client
// writes, or until ctx ends.
func (e *Engine) Wanted(ctx context.Context, client string) []wire.Wanted {
	for {
		m := e.agreed()
		list, news := e.wanted.take(e.now(), func(object wire.Wanted) bool {
			v := m.VDI(object.Vid)
			if v == nil || v.Gen != object.Gen || v.Fill == nil {
				return false
			}
			s := m.Session(v.Fill.Filler)
			return s != nil && s.Client == client
		})
		if len(list) > 0 {
			return list
		}
		select {
		case <-news:
		case <-ctx.Done():
			return nil
		}
	}
}
