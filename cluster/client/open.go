package client

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// OpenOptions say how a VDI is opened.
type OpenOptions struct {
	ReadOnly bool   // the VDI may be open for writing elsewhere. Snapshots are always opened so
	Identity uint64 // open no other that has the name by now (state.VDI); 0: whatever has it

	Keys Keys // unlock an encrypted VDI; nil: such a VDI is refused
	// Ciphertext opens an encrypted VDI without its key, for backups. The Disk has the stored
	// blocks, and a size of whole blocks. A plain VDI is opened as always.
	Ciphertext bool

	// Guest says for which process or device it is opened, for people.
	Guest string
	// Resume is the Generation of a Disk that another Client had. The VDI with this Identity is
	// opened only if nobody has had it since, other than tentatively. That ends the VDI's present
	// session.
	Resume uint64
	// Heir opens a VDI only if it is being handed over to this Client, even if it has no writer.
	Heir bool
	// Tentative is for a user that may only read. Until its first change, the VDI's earlier writer
	// may resume, and this Disk then fails. An open without it confirms the session that it joins
	// or resumes.
	Tentative bool
	// Pins, with ReadOnly, keeps the VDI from being deleted, rolled back or restored. It takes
	// effect only for a Client that may write the VDI.
	Pins bool
}

// Disk is an opened VDI or snapshot. Requests to it may come from many goroutines.
type Disk struct {
	s        *session
	readOnly bool
	cipher   Cipher // nil: it reads and writes the stored bytes
	once     sync.Once
}

// Open opens the working VDI of a name for writing, or with snap (a tag or a number) its snapshot
// for reading. All who open the same VDI for writing through one Client share one session (R14).
// Errors wrap fs.ErrNotExist, or syscall.EBUSY if another client has it. If that one hands it over,
// the Disk takes it with its first change.
func (c *Client) Open(ctx context.Context, name, snap string, o OpenOptions) (*Disk, error) {
	if c.closed() {
		return nil, fmt.Errorf("open %s: %w", name, context.Cause(c.ctx))
	}
	if err := c.waitInService(ctx); err != nil {
		return nil, fmt.Errorf("open %s: %w", exportName(name, snap), err)
	}
	v, m, err := c.Lookup(ctx, name, snap)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", exportName(name, snap), err)
	}
	if err := o.meant(v.Identity(), name, snap); err != nil {
		return nil, err
	}
	return c.unlockAndOpen(ctx, m, v, name, snap, o)
}

// open gets the session for a VDI that was found in m.
func (c *Client) open(ctx context.Context, m *state.Map, v *state.VDI, name, snap string, o OpenOptions) (*Disk, error) {
	if snap != "" || o.ReadOnly || v.State == state.Frozen {
		return c.openReader(ctx, name, snap, o)
	}
	var s *session
	var err error
	if o.Heir {
		err = fmt.Errorf("it is not being handed over: %w", syscall.EBUSY)
	} else {
		s, err = c.openWriter(ctx, name, wish{guest: o.Guest, resumes: o.Resume, identity: v.Identity(), tentative: o.Tentative})
	}
	if errors.Is(err, syscall.EBUSY) && o.Resume == 0 {
		s, err = c.openHeir(ctx, name, o.Guest, err)
	}
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", name, err)
	}
	d := &Disk{s: s}
	if err := o.meant(s.identity, name, snap); err != nil { // deleted and made anew just now
		d.Close(ctx)
		return nil, err
	}
	if !o.Tentative {
		if err := s.confirmNow(ctx); err != nil {
			d.Leave(ctx)
			return nil, fmt.Errorf("open %s: %w", name, err)
		}
	}
	return d, nil
}

// meant refuses what is not the one asked for.
func (o *OpenOptions) meant(identity uint64, name, snap string) error {
	if o.Identity == 0 || o.Identity == identity {
		return nil
	}
	return fmt.Errorf("open %s: the VDI was rolled back, or another one now has its name: %w", exportName(name, snap), fs.ErrNotExist)
}

func exportName(name, snap string) string {
	if snap == "" {
		return name
	}
	return name + ":" + snap
}

// openWriter is the session in which a VDI is written, for one more user: the one there is, or a
// new one. The cluster would grant a client that asks again the session it has. So nobody asks
// while another one does, or while the last session has not surely ended.
func (c *Client) openWriter(ctx context.Context, name string, w wish) (*session, error) {
	var sure *session // known not to have lapsed
	for {
		c.books.mu.Lock()
		m := c.Map()
		s := c.books.writer(m, m.Working(name))
		if s != nil && s == sure {
			s.users++
			s.unattended = false
			c.books.mu.Unlock()
			return s, nil
		}
		if s != nil {
			c.books.mu.Unlock()
			if err := s.ensure(ctx); err != nil {
				return nil, err
			}
			sure = s
			continue
		}
		other, last := c.books.opener(name), c.lastSession(m, name)
		if other == nil && last != nil { // perhaps for whoever asked for it under its last name
			other = c.books.wants(last.ID)
		}
		if other == nil && last == nil {
			if l := c.books.untold[name]; l != nil {
				l.gen = c.unbroken(m.Working(name), l.gen)
			}
			o := c.books.begin(name, m)
			o.wish = w
			c.books.mu.Unlock()
			return c.newWriter(ctx, o)
		}
		c.books.mu.Unlock()
		if other != nil {
			select {
			case <-other.over:
			case <-ctx.Done():
				return nil, context.Cause(ctx)
			}
			continue
		}
		if _, err := WaitFor(ctx, c.cfg.Maps, func(m *state.Map) bool { return m.Session(last.ID) == nil }); err != nil {
			return nil, err
		}
	}
}

// lastSession is one in which a VDI was written here, and that has not ended yet. books.mu is held.
func (c *Client) lastSession(m *state.Map, name string) *state.Session {
	for _, ses := range c.books.unheld(m, c.cfg.ID) {
		if v := m.VDI(ses.Vid); !ses.Read && v != nil && v.Name == name {
			return ses
		}
	}
	return nil
}

// Size is the VDI's size in bytes as the newest map has it.
func (d *Disk) Size() uint64 { return d.SizeFor(d.current().ident.Load().size) }

// Err says why all requests fail from now on, as after a fence. It is nil while they may succeed.
func (d *Disk) Err() error { return d.current().deadErr() }

// ReadOnly says that changes are refused.
func (d *Disk) ReadOnly() bool { return d.readOnly }

// Vid is the working vid now, or the snapshot's.
func (d *Disk) Vid() uint32 { return d.current().ident.Load().vid }

// Session is the number of the session that the disk is open in now (state.Session), 0: none.
func (d *Disk) Session() uint64 { return d.current().ident.Load().sess }

// Generation is that of the session in which the VDI is written (R14). It is 0 for a reader, and
// for an heir that has not taken the VDI over.
func (d *Disk) Generation() uint64 {
	if s := d.current(); s.writer {
		return s.ident.Load().sessGen
	}
	return 0
}

// Share returns another Disk in the same session, without asking the cluster. Close both. d must
// not be closed yet.
func (d *Disk) Share() *Disk {
	s := d.s
	s.c.books.mu.Lock()
	defer s.c.books.mu.Unlock()
	if s.users++; s.heir != nil {
		s.heir.shares.Add(1)
	}
	return &Disk{s: s, readOnly: d.readOnly, cipher: d.cipher}
}

// Name is what was opened: NAME or NAME:SNAPSHOT.
func (d *Disk) Name() string { return d.s.name }

// Identity tells the disk, or the snapshot, from others that had its name or will have it
// (state.VDI).
func (d *Disk) Identity() uint64 { return d.s.identity }

// Ref refers to the disk, or the snapshot, as the Client has seen it last.
func (d *Disk) Ref() state.Ref {
	id := d.s.ident.Load()
	if d.s.snap {
		return state.Ref{Name: d.s.name, Identity: d.s.identity, Trace: id.trace}
	}
	return state.Ref{Name: id.name, Identity: d.s.identity, Trace: id.trace}
}

// Waiting says where the requests are whose Op.Gone is this one, and what they wait for: a line for
// each. It is for logs, and takes its time.
func (d *Disk) Waiting(gone *atomic.Bool) []string { return d.s.c.waiting(gone) }
