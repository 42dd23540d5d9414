package vdi

import (
	"errors"
	"fmt"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/nbd"
)

// ErrOvertaken says that another client has changed a disk while a Reservation had yielded it.
var ErrOvertaken = errors.New("another client has changed the VDI meanwhile")

// Reservation gives a client of another protocol a place among the writers of a disk (writers.go).
// While it has taken the disk, the Backend's NBD clients can read the disk and cannot change it.
// Its methods are called one at a time.
type Reservation struct{ seat *seat }

// Reserve makes a Reservation that has not taken the disk yet. An NBD client with the same name, as
// nbd.Peer.Client gives it, shares its place. No other Reservation may have that name. End it.
func (b *Backend) Reserve(identity uint64, name string) *Reservation {
	return b.ReserveRef(state.Ref{Identity: identity}, name)
}

// ReserveRef is Reserve for one of the VDIs that may share an identity.
func (b *Backend) ReserveRef(ref state.Ref, name string) *Reservation {
	return &Reservation{b.writers.watch(ref, name)}
}

// watch seats a client that does not write now, and that learns when another one does.
func (w *writers) watch(ref state.Ref, name string) *seat {
	s := w.sit(ref, name, nbd.Peer{}, nil)
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(s.u.seats) == 1 { // otherwise it shares the place of a connected client
		s.u.refused, s.u.late = true, s.u.disk.writer != nil
	}
	return s
}

// Take makes the client the disk's writer. Its error wraps syscall.EBUSY or ErrOvertaken.
func (r *Reservation) Take() error { return r.take(true) }

// Hold is Take for a client that may only read. It keeps others from writing, but overtakes none.
// Take must precede its first change.
func (r *Reservation) Hold() error { return r.take(false) }

// Overtaken says that the disk can never be taken again.
func (r *Reservation) Overtaken() bool {
	r.seat.w.mu.Lock()
	defer r.seat.w.mu.Unlock()
	return r.seat.u.late
}

func (r *Reservation) take(writes bool) error {
	w, u := r.seat.w, r.seat.u
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case u.disk.writer != nil && u.disk.writer != u:
		return fmt.Errorf("%s writes the VDI: %w", u.disk.writer.name, syscall.EBUSY)
	case u.late:
		return ErrOvertaken
	}
	if u.disk.writer, u.refused = u, false; writes {
		u.writeLocked()
	}
	return nil
}

// Yield lets others write a disk that was taken. It can be taken again until one of them does.
func (r *Reservation) Yield() {
	r.End()
	r.seat = r.seat.w.watch(r.seat.u.disk.ref, r.seat.u.name)
}

// End gives the place up.
func (r *Reservation) End() { r.seat.leave(nil) }
