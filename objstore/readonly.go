package objstore

import (
	"errors"
	"fmt"
	"path/filepath"
	"syscall"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// Reader reads a stopped store and never writes to its directory. It sees what Open would see,
// including the writes that are only in the journal.
//
// It runs the same replay as Open, but no checkpoint: journaled blocks are read from the journal
// (rule 7). It starts no goroutine. A file that cannot be read fails only the reads that need it.
type Reader struct {
	s    *Store
	lost bool
}

// OpenReadOnly opens a store for reading. The error is ErrLocked if the store is open for writing.
// While the Reader is open, Open fails.
func OpenReadOnly(cfg Config) (*Reader, error) {
	if cfg.FS == nil {
		cfg.FS = vfs.OS{}
	}
	cfg.FS = vfs.ReadOnly(cfg.FS)
	cfg.HangTimeout = -1 // a failing drive may be slow, and there is no other to fail over to
	s, err := begin(cfg)
	if err != nil {
		return nil, err
	}
	if s.lock, err = s.fs.Lock(filepath.Join(cfg.Dir, "lock")); err != nil {
		if errors.Is(err, syscall.EWOULDBLOCK) {
			err = ErrLocked
		}
		return nil, fmt.Errorf("open store %s: %w", cfg.Dir, err)
	}
	r := &Reader{s: s}
	if err := r.load(); err != nil {
		r.Close()
		return nil, fmt.Errorf("open store %s: %w", cfg.Dir, err)
	}
	return r, nil
}

func (r *Reader) load() error {
	if err := r.s.loadCatalog(); err != nil {
		return err
	}
	segs, err := r.s.openSegments()
	if err != nil {
		return err
	}
	replayed, err := r.s.redoJournal(segs)
	if err != nil {
		return err
	}
	r.lost = replayed.lost || r.s.InDoubt()
	// The store stays in this phase, in which an unreadable file does not end it (Store.lookUp).
	r.s.disk.phase.Store(diskReplaying)
	r.s.findFormer() // without them, only the blocks that were written off fail
	return nil
}

// Close releases the files and the lock. No other call may be under way.
func (r *Reader) Close() {
	r.s.disk.close()
	r.s.closeFiles()
}

// Identity says whose drive this is.
func (r *Reader) Identity() Identity { return r.s.id }

// JournalDamaged reports that flushed records of the journal or the catalog may be lost. The groups
// then count as being resynced, and some may be absent.
func (r *Reader) JournalDamaged() bool { return r.lost }

// Groups returns the groups that hold something, in order. Their methods that write must not be
// called.
func (r *Reader) Groups() []*Group {
	var list []*Group
	for _, id := range r.s.Groups() {
		list = append(list, r.s.groupIfAny(id))
	}
	return list
}

// Layers lists the layers of an object, in the order of their vids and without RecordVid. An object
// that does not exist has none. A damaged object gives a *BlockError.
func (g *Group) Layers(key Key) ([]VidGen, error) {
	o, unlock, err := g.lockLoaded(key)
	if err != nil || o == nil {
		return nil, err
	}
	defer unlock()
	if o.damaged {
		return nil, &BlockError{Group: g.id, Key: key, Err: ErrDamaged}
	}
	layers := o.t.ofVDIs()
	list := make([]VidGen, len(layers))
	for i, v := range layers {
		list[i] = VidGen{Vid: v.vid, Gen: v.gen}
	}
	return list, nil
}
