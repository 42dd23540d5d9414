package client

import (
	"sync"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// books say which sessions this client holds, and which it asks the cluster for. From them follows
// which of those that the cluster has granted it are left over (close.go).
type books struct {
	mu       sync.Mutex // guards what follows, and the users of sessions
	held     map[*session]struct{}
	openings map[*opening]struct{}
	ending   map[uint64]struct{} // sessions that the cluster is asked to end
	parted   map[uint64]struct{} // sessions that were closed by users that will not come back
	telling  map[uint64]struct{} // sessions whose snapshot is being told to go on (snapshot.go)
	untold   map[string]*untold  // by name: what a session's VM has not heard, for the next one
}

// opening is a session that the cluster is asked for. It may be granted even after whoever asks has
// given up.
type opening struct {
	name string // to be written; "": others who open the VDI need not wait
	wish
	first uint64        // no session with a lower number can be the one
	over  chan struct{} // closed when somebody holds the session, or nobody wants it any more
}

// wish is how a session for writing is asked for.
type wish struct {
	take     bool   // the client is the VDI's heir, and ends the session of whoever writes it
	resumes  uint64 // OpenOptions.Resume
	identity uint64 // with resumes
	guest    string // OpenOptions.Guest

	tentative bool // OpenOptions.Tentative
}

func newBooks() books {
	return books{held: map[*session]struct{}{}, openings: map[*opening]struct{}{}, ending: map[uint64]struct{}{}, parted: map[uint64]struct{}{},
		telling: map[uint64]struct{}{}, untold: map[string]*untold{}}
}

// sessions are those held.
func (k *books) sessions() []*session {
	k.mu.Lock()
	defer k.mu.Unlock()
	list := make([]*session, 0, len(k.held))
	for s := range k.held {
		list = append(list, s)
	}
	return list
}

// unattended are those whose last Close had to leave before all was flushed.
func (k *books) unattended() (list []*session) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for s := range k.held {
		if s.unattended {
			list = append(list, s)
		}
	}
	return list
}

// writer is the live session in which a working VDI is written, nil if there is none. It may have
// been opened under another name. mu is held.
func (k *books) writer(m *state.Map, v *state.VDI) *session {
	for s := range k.held {
		if v != nil && s.writer && s.identity == v.Identity() && s.deadErr() == nil {
			if its := s.disk(m); its != nil && its.Vid == v.Vid { // VDIs can share an identity
				return s
			}
		}
	}
	return nil
}

// opener is who opens a VDI for writing, nil if nobody does. mu is held.
func (k *books) opener(name string) *opening {
	for o := range k.openings {
		if o.name == name {
			return o
		}
	}
	return nil
}

// begin notes that a session is being asked for, as of a map that is the newest. mu is held.
func (k *books) begin(name string, m *state.Map) *opening {
	o := &opening{name: name, first: m.NextSess, over: make(chan struct{})}
	k.openings[o] = struct{}{}
	return o
}

// unheld lists the sessions of a client that nobody here holds. mu is held.
func (k *books) unheld(m *state.Map, client string) (list []*state.Session) {
	held := make(map[uint64]struct{}, len(k.held))
	for s := range k.held {
		held[s.ident.Load().sess] = struct{}{}
	}
	for _, ses := range m.Sessions {
		if _, ok := held[ses.ID]; !ok && ses.Client == client {
			list = append(list, ses)
		}
	}
	return list
}

// wants is somebody who asks for a session and may be granted this one, nil if nobody does. mu is
// held.
func (k *books) wants(id uint64) *opening {
	for o := range k.openings {
		if id >= o.first {
			return o
		}
	}
	return nil
}
