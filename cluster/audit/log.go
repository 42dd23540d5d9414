package audit

import (
	"cmp"
	"log/slog"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/metafile"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

const (
	// queueMax bounds the entries that wait for one file.
	queueMax = 4096
	// syncWait bounds the wait for the disk: one that hangs must not stop the administration.
	syncWait = time.Second
)

// Config says where a log is kept.
type Config struct {
	Dir       string // made with the first entry; "": keep nothing
	Node      string // this node's address
	FileBytes int64  // when a file is full; 0: 8 MiB
	Logger    *slog.Logger
}

// Log is one node's audit log. Safe for concurrent use.
type Log struct {
	cfg   Config
	wake  chan struct{}
	files *metafile.Logs

	mu       sync.Mutex         // guards what follows
	queue    map[string][]Entry // by file
	written  chan struct{}      // closed when the queue's entries are durable
	closed   bool
	refusals *refusals   // of this window; nil: there were none
	timer    *time.Timer // ends the window
}

// Open returns a log. Close it.
func Open(cfg Config) *Log {
	cfg.FileBytes, cfg.Logger = cmp.Or(cfg.FileBytes, 8<<20), cmp.Or(cfg.Logger, slog.Default())
	l := &Log{cfg: cfg, wake: make(chan struct{}, 1), queue: map[string][]Entry{}, written: make(chan struct{})}
	l.files = &metafile.Logs{FS: vfs.OS{}, Dir: cfg.Dir, FileBytes: cfg.FileBytes}
	go l.run()
	return l
}

// Record adds an entry. A refusal also goes to the node's log, and does not wait. For other entries
// Record returns when they are durable, or after syncWait.
func (l *Log) Record(e Entry) {
	e.clip()
	if e.Kind != Refusal {
		l.enqueue(e)
		l.sync()
	} else if l.first(&e) {
		l.cfg.Logger.Warn("access denied", "user", e.User, "from", e.From, "via", e.Via, "action", e.Action, "why", e.Error,
			"next", "if this is wrong, see `sheep access list`")
		l.enqueue(e)
	}
}

// first says whether a refusal is new in this window, and there is room for it.
func (l *Log) first(e *Entry) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.refusals == nil {
		l.refusals = &refusals{seen: map[string]bool{}, users: map[string]*tally{}}
		l.timer = time.AfterFunc(window, l.endWindow)
	}
	return l.refusals.add(e)
}

func (l *Log) endWindow() {
	l.mu.Lock()
	ended := l.refusals
	if l.refusals = nil; ended != nil {
		l.timer.Stop()
	}
	l.mu.Unlock()
	if ended != nil {
		for _, e := range ended.summaries() {
			l.enqueue(e)
		}
	}
}

func (l *Log) enqueue(e Entry) {
	e.Time, e.Node = time.Now().UTC(), l.cfg.Node
	file := fileOf(&e)
	l.mu.Lock()
	room := !l.closed && len(l.queue[file]) < queueMax
	if room {
		l.queue[file] = append(l.queue[file], e)
		l.poke()
	}
	l.mu.Unlock()
	if !room {
		l.lost([]Entry{e}, "the drive is too slow, or the node is stopping")
	}
}

// lost puts entries that no file took into the node's log, which has the refusals already.
func (l *Log) lost(list []Entry, why string) {
	for _, e := range list {
		if e.Kind != Refusal {
			l.cfg.Logger.Error("an audit log entry was not written", "entry", e, "why", why, "next", "check the drive and its free space at "+l.cfg.Dir)
		}
	}
}

// poke wakes the writer. mu is held.
func (l *Log) poke() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// sync waits until all entries so far are durable, or for syncWait.
func (l *Log) sync() {
	l.mu.Lock()
	written := l.written
	l.poke()
	l.mu.Unlock()
	select {
	case <-written:
	case <-time.After(syncWait):
	}
}

// run writes all entries that wait, and syncs once for them.
func (l *Log) run() {
	for closed := false; !closed; {
		<-l.wake
		l.mu.Lock()
		queue, written := l.queue, l.written
		if closed = l.closed; !closed {
			l.queue, l.written = map[string][]Entry{}, make(chan struct{})
		}
		l.mu.Unlock()
		for file, list := range queue {
			if err := l.write(file, list); err != nil {
				l.lost(list, err.Error())
			}
		}
		close(written)
	}
}

// Close writes the entries that wait. It may be called more than once.
func (l *Log) Close() {
	l.endWindow()
	l.mu.Lock()
	l.closed = true
	l.mu.Unlock()
	l.sync()
}
