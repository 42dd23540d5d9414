package world

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
)

// TroubleKind is a way in which drives stop working for a while.
type TroubleKind string

const (
	// Paused drives answer no sync. Other calls go on, as they do from the page cache. They may
	// also be made under a mutex, and virtual time would then stand still.
	Paused TroubleKind = "paused"
	// ReadOnly drives refuse every change.
	ReadOnly TroubleKind = "read-only"
	// LostSyncs fail, and their pages stay in memory only.
	LostSyncs TroubleKind = "lost syncs"
	// Outage fails every call.
	Outage TroubleKind = "outage"
	// Shortage leaves the process no descriptors, and little memory. It is no fault of a drive.
	Shortage TroubleKind = "shortage"
)

// TroubleKinds are all kinds.
var TroubleKinds = []TroubleKind{Paused, ReadOnly, LostSyncs, Outage, Shortage}

// Trouble hits directories until it ends. Its Call is a function for Machine.Disturb, and one
// Trouble may serve several machines.
type Trouble struct {
	Kind TroubleKind

	dirs  []string
	over  chan struct{}
	calls atomic.Int64
	fresh sync.Map // names of the journal's segments that were created during the trouble
}

// NewTrouble makes one for these directories, or for all.
func NewTrouble(kind TroubleKind, dirs ...string) *Trouble {
	return &Trouble{Kind: kind, dirs: dirs, over: make(chan struct{})}
}

// End ends the trouble. Calls that have waited are made now.
func (t *Trouble) End() { close(t.over) }

// Call says how a call to a drive fails; nil: it does not.
func (t *Trouble) Call(op, name string) error {
	select {
	case <-t.over:
		return nil
	default:
	}
	if len(t.dirs) > 0 && !slices.ContainsFunc(t.dirs, func(dir string) bool { return name == dir || strings.HasPrefix(name, dir+"/") }) {
		return nil
	}
	is := func(ops ...string) bool { return slices.Contains(ops, op) }
	syncs := is("sync", "syncdir", "syncfs")
	switch {
	case (t.Kind == Paused || t.Kind == Shortage) && t.growsJournal(op, name):
	case t.Kind == Paused && syncs:
		<-t.over
	case t.Kind == ReadOnly && is("open", "create", "lock", "write", "link", "mkdir", "remove", "rename", "punch", "allocate", "truncate", "setxattr"):
		return syscall.EROFS
	case t.Kind == LostSyncs && syncs, t.Kind == Outage && op != "forget":
		return syscall.EIO
	case t.Kind == Shortage && is("open", "create", "lock", "readdir", "syncdir", "syncfs"):
		return syscall.EMFILE
	case t.Kind == Shortage && is("read", "write") && t.calls.Add(1)%16 == 0:
		return syscall.ENOMEM
	}
	return nil
}

// growsJournal reports whether a call creates a segment of a journal. That has to work: a replica
// waits for the segment under its mutex, and virtual time would stand still.
func (t *Trouble) growsJournal(op, name string) bool {
	if !strings.Contains(name, "/journal") {
		return false
	}
	if op == "create" {
		t.fresh.Store(name, true)
	}
	_, fresh := t.fresh.Load(name)
	return fresh || op == "syncdir"
}
