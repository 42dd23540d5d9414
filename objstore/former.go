package objstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// A write-off destroys nothing (rule 36). The object continues in a new file with another name. Its
// former file stays as it is, or may be put back, and a named value keeps the catalog's record of
// it. If Open finds that the two fit again, they are an older copy of the object.

const (
	// otherName is the bit of a birth that says that the file's name ends in otherSuffix.
	otherName   = 1 << 63
	otherSuffix = ".b"
	// formerPrefix begins the names of the values. It includes the version of their format.
	formerPrefix = "former-v1-"
)

func baseName(key Key, birth uint64) string {
	if birth&otherName != 0 {
		return key.String() + otherSuffix
	}
	return key.String()
}

// keyOfFile is the inverse of baseName.
func keyOfFile(name string) (_ Key, ok bool) {
	name = strings.TrimSuffix(name, otherSuffix)
	key, err := strconv.ParseUint(name, 16, 64)
	return Key(key), err == nil && len(name) == 16
}

func formerName(o *object) string {
	return fmt.Sprintf("%s%08x-%v", formerPrefix, uint32(o.g.id), o.key)
}

// isWriteOff reports whether a version is that of an object that was written off (R35).
func isWriteOff(version Number) bool { return version.Term == 0 && version.LSN != 0 }

// parseFormer is the inverse of objectRecord.append, without the flags and chores.
func parseFormer(b []byte) (r objectRecord, ok bool) {
	le := binary.LittleEndian
	if len(b) < catObjectSize || b[0] != catObject {
		return r, false
	}
	r = objectRecord{group: GroupID(le.Uint32(b[4:])), key: Key(le.Uint64(b[8:])), version: Number{le.Uint64(b[16:]), le.Uint64(b[24:])},
		checkpoint: le.Uint64(b[32:]), birth: le.Uint64(b[40:]), sum: le.Uint32(b[48:])}
	if len(b) == catObjectSize {
		return r, true
	}
	r.annex, _, ok = parseAnnex(b[catObjectSize:])
	return r, ok
}

// prepareWriteOff gives a damaged object a durable file for its new tables. The caller has it
// pinned.
func (s *Store) prepareWriteOff(o *object) error {
	if !o.g.ObjectDamaged(o.key) {
		return nil
	}
	if err := s.leaveFile(o, false); err != nil {
		return err
	}
	f, err := s.acquireForWrite(o)
	if err != nil {
		return err
	}
	defer f.release()
	dir := s.groupDir(o.g.id)
	return s.syncFailed(s.syncSet(nil, map[*objFile]struct{}{f: {}}, map[string]struct{}{dir: {}, filepath.Dir(dir): {}}))
}

// leaveLostFile comes before a checkpoint makes a new file for a damaged object.
func (p *plan) leaveLostFile(s *Store) error {
	if !p.snap.damaged || !s.reach.wanted.Load() {
		return nil
	}
	f, err := s.acquire(p.o, false)
	if err == nil {
		f.release()
	} else if isLost(err) {
		if err := s.leaveFile(p.o, true); !errors.Is(err, ErrStale) { // otherwise a repair has begun
			return err
		}
	}
	return nil
}

// leaveFile saves the record of a damaged object's file, and has the object look for the other
// name. An object keeps only its first former file. byPlan says that a checkpoint calls it.
func (s *Store) leaveFile(o *object, byPlan bool) error {
	g := o.g
	g.mu.Lock()
	r := objectRecord{group: g.id, key: o.key, version: o.t.durable, checkpoint: o.checkpoint, birth: o.birth, sum: o.sum, annex: o.annex}
	if r.version == o.version && !g.syncing {
		r.version = g.last // it was current until now
	}
	wasWhole := o.checkpoint != 0 && !o.damagedInCatalog && o.builder == nil
	g.mu.Unlock()
	b, err := s.Meta(formerName(o))
	if vfs.Shortage(err) {
		return err
	}
	if first, ok := parseFormer(b); !wasWhole || ok && (first.birth^r.birth)&otherName != 0 {
		return nil
	}
	if err := s.SetMeta(formerName(o), r.append(nil)); err != nil {
		return err
	}
	stripe := s.stripe(o.key)
	stripe.Lock()
	defer stripe.Unlock()
	o.g.mu.Lock()
	open := o.file
	o.g.mu.Unlock()
	if open != nil {
		s.closeFile(open)
	}
	o.g.mu.Lock()
	defer o.g.mu.Unlock()
	if o.file != nil || o.t.plan != byPlan || !o.damaged || o.birth != r.birth || o.checkpoint != r.checkpoint {
		s.Sync(func(error) {}) // lets go of a file that was written
		return fmt.Errorf("write off object %v: its file is in use: %w", o.key, ErrStale)
	}
	o.birth ^= otherName
	return nil
}

// adoptWriteOff moves an object to the file that its write-off has made, even if the former one is
// back by now.
func (r *replay) adoptWriteOff(o *object, birth uint64) error {
	if f := o.file; f != nil {
		relock := o.unlocked()
		r.s.closeFile(f)
		relock()
	}
	for k, c := range o.t.chunks {
		o.t.chunks[k] = chunkState{owner: c.owner}
	}
	o.g.markDamaged(o)
	err := r.adopt(o, birth)
	o.birth = birth
	return err
}

// findFormer finds the former files that are whole again. It returns the names of the values whose
// objects are gone, or were never written off.
func (s *Store) findFormer() (unused []string, _ error) {
	names, err := s.fs.ReadDir(filepath.Join(s.cfg.Dir, "epoch"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, name := range names {
		if !strings.HasPrefix(name, formerPrefix) {
			continue
		}
		b, _ := s.Meta(name)
		r, ok := parseFormer(b)
		switch g := s.groupIfAny(r.group); {
		case !ok:
		case g != nil && g.objects[r.key] != nil && (g.objects[r.key].birth^r.birth)&otherName != 0:
			g.addFormer(r)
		case !s.InDoubt():
			unused = append(unused, name)
		}
	}
	return unused, s.Err()
}

// addFormer adds an object to Former if its file has the tables that the record names.
func (g *Group) addFormer(r objectRecord) {
	s, former := g.s, g.former
	if former == nil {
		former = newGroup(s, g.id)
		former.syncing = true
	}
	o := &object{g: former, key: r.key, version: r.version, checkpoint: r.checkpoint, birth: r.birth, sum: r.sum}
	f, err := s.acquire(o, false)
	if err != nil {
		return
	}
	f.release()
	defer s.closeFile(f)
	if t, keys, err := s.readTables(o, r.checkpoint, r.birth, false); err == nil && t != nil && sumOf(keys) == r.sum {
		o.setAnnex(r.annex)
		former.objects[r.key], g.former = o, former
	}
}

// Former returns the objects as they were before they were written off, as far as their files were
// whole again when the store was opened; nil: none was. The version of each is an entry up to which
// it was current. The methods of the result that write must not be called.
func (g *Group) Former() *Group {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.former
}

// DropFormer deletes what Former returns.
func (g *Group) DropFormer() error {
	g.mu.Lock()
	former, dropped := g.former, g.dropped
	g.former = nil
	g.mu.Unlock()
	if former == nil {
		return nil
	}
	defer former.forget()
	if dropped { // the files went with the group
		return nil
	}
	for _, o := range former.objects {
		if err := g.removeFormer(o); err != nil {
			return err
		}
	}
	return nil
}

func (g *Group) removeFormer(former *object) error {
	stripe := g.s.stripe(former.key)
	stripe.Lock()
	defer stripe.Unlock()
	g.mu.Lock()
	o := g.objects[former.key]
	ours := o != nil && (o.birth^former.birth)&otherName != 0 // otherwise a new object may have the name
	g.mu.Unlock()
	if ours {
		if err := g.s.fs.Remove(g.s.objectName(former)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return g.s.SetMeta(formerName(former), nil)
}
