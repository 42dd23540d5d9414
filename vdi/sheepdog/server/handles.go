package server

import (
	"context"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// handleLife is how long a handle stays open after its last use. Opening costs an agreed command,
// and an open handle keeps a deleted snapshot's space.
const handleLife = 30 * time.Second

// handles are the disks that are open without a lock: snapshots, disks that are only read, and
// saved memory. The protocol neither opens nor closes them.
type handles struct {
	s    *Server
	mu   sync.Mutex // guards open, and users and used of each handle
	open map[handleKey]*handle
}

type handleKey struct {
	state.VidGen
	frozen, write bool
}

type handle struct {
	opened chan struct{} // closed when disk or err is set
	disk   *client.Disk
	err    error
	users  int
	used   time.Time
}

// with calls f with the opened VDI.
func (hs *handles) with(ctx context.Context, v *state.VDI, write bool, f func(*client.Disk) error) error {
	key := handleKey{state.VidGen{Vid: v.Vid, Gen: v.Gen}, v.State == state.Frozen, write}
	hs.mu.Lock()
	h := hs.open[key]
	if h == nil {
		h = &handle{opened: make(chan struct{}), users: 1}
		hs.open[key] = h
		hs.s.running.Go(func() { hs.fill(h, key, v) })
	}
	h.users++
	hs.mu.Unlock()
	defer hs.leave(h)
	select {
	case <-h.opened:
	case <-ctx.Done():
		return ctx.Err()
	}
	if h.err != nil {
		return h.err
	}
	return f(h.disk)
}

// fill opens a handle for all requests that wait for it.
func (hs *handles) fill(h *handle, key handleKey, v *state.VDI) {
	defer close(h.opened)
	defer hs.leave(h)
	options := client.OpenOptions{ReadOnly: !key.write, Identity: v.Identity()}
	if h.disk, h.err = hs.s.c.Open(hs.s.ctx, v.Name, number(v), options); h.err != nil {
		hs.mu.Lock()
		defer hs.mu.Unlock()
		delete(hs.open, key)
	}
}

func (hs *handles) leave(h *handle) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	h.users, h.used = h.users-1, time.Now()
}

// tend closes idle handles.
func (hs *handles) tend() {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	for key, h := range hs.open {
		if h.users == 0 && time.Since(h.used) > handleLife {
			delete(hs.open, key)
			hs.s.running.Go(func() { h.disk.Close(hs.s.ctx) }) // the cluster client logs failures
		}
	}
}
