package node

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/metafile"
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// Every disk keeps the node's incarnations (store rule 21). So the node notices when a single disk
// was replaced by an older copy of itself. A new incarnation goes
//
//	to every disk  ──▶  to node.json  ──▶  to raft
//
// and node.json notes for each disk the last incarnation that it was told. A disk knows that one,
// and after a crash perhaps a newer one. A disk that does not know it is an older copy. Whether
// node.json is itself an older copy, raft knows (R5).

// newIncarnation makes a random incarnation durable on every disk that works, then in node.json.
// Only then may it be registered. A disk that fails at this, or does not answer, has failed. A disk
// without room keeps what it knows, until tellLate.
func (s *stores) newIncarnation() (inc uint64, err error) {
	s.incMu.Lock()
	defer s.incMu.Unlock()
	var b [8]byte
	for inc == 0 {
		rand.Read(b[:])
		inc = binary.BigEndian.Uint64(b[:])
	}
	history := append(s.self.get().Incarnations, inc)
	history = history[max(0, len(history)-nodedir.IncarnationsMax):]
	told := s.tell(history)
	return inc, s.self.change(func(id *identity) {
		id.Incarnations = history
		all, failed := true, map[string]string{}
		for i := range id.Disks {
			k := &id.Disks[i]
			d, asked := told[k.UUID]
			all = all && asked && !d.failed
			switch {
			case !asked:
			case d.err == nil:
				k.Inc = inc
			case d.failed:
				failed[k.UUID] = faultOf(d.err)
			}
		}
		id.fail(failed)
		id.begin(inc, s.boot, all && !s.inDoubt())
	})
}

// tellLate gives the incarnations to a drive that had no room when the last one began. Until then
// an offline export takes its copies for stale, and an older image of it would pass for the drive.
func (s *stores) tellLate(d *disk) error {
	lags := func() bool {
		id := s.self.id.Load()
		return slices.ContainsFunc(id.Disks, func(k knownDisk) bool {
			return k.UUID == d.UUID && k.Inc != id.Incarnations[len(id.Incarnations)-1]
		})
	}
	if !lags() || d.store.Space().Full {
		return nil
	}
	s.incMu.Lock()
	defer s.incMu.Unlock()
	history := s.self.get().Incarnations
	if err := unlessFailed(d.store, func() error { return s.tellDrive(d.store, history) }); err != nil {
		return err
	}
	return s.self.change(func(id *identity) {
		if i := slices.IndexFunc(id.Disks, func(k knownDisk) bool { return k.UUID == d.UUID }); i >= 0 {
			id.Disks[i].Inc = history[len(history)-1]
		}
	})
}

// answer is what a disk did with a new incarnation.
type answer struct {
	err    error
	failed bool // the disk did, and takes nothing any more
}

// tell gives the incarnations to all disks that work, all at once.
func (s *stores) tell(history []uint64) map[string]answer {
	told := map[string]answer{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, d := range s.disks() {
		if d.store == nil || d.State == DiskFailed {
			continue
		}
		wg.Go(func() {
			a := answer{err: unlessFailed(d.store, func() error { return s.tellDrive(d.store, history) })}
			if a.err != nil {
				a.failed = d.store.Err() != nil
			}
			if a.err != nil && !vfs.NoRoom(a.err) { // a full disk is reported elsewhere
				s.log.Warn("cannot record this node's incarnation on a drive", "dir", d.Dir, "disk", d.UUID, "err", a.err,
					"next", "check this drive: `sheep node disk list`, `dmesg`")
			}
			mu.Lock()
			defer mu.Unlock()
			told[d.UUID] = a
		})
	}
	wg.Wait()
	return told
}

// strangeMax bounds the incarnations that a drive keeps although node.json does not know them.
const strangeMax = 16

// tellDrive writes the list of drives and then the incarnations. So a drive that knows an
// incarnation has a list that is at least as new.
//
// The drive keeps incarnations that came after those of node.json. If the first directory is an
// older copy, the cluster will refuse the node, and they prove to its replacement that this drive
// is current.
func (s *stores) tellDrive(st *objstore.Store, history []uint64) error {
	if err := s.writeDriveList(st); err != nil {
		return err
	}
	b, _ := st.Meta(nodedir.IncarnationsName)
	had, _ := nodedir.ParseIncarnations(b)
	known := len(had)
	for known > 0 && !slices.Contains(history, had[known-1]) {
		known--
	}
	strange := had[max(known, len(had)-strangeMax):]
	history = history[max(0, len(history)+len(strange)-nodedir.IncarnationsMax):]
	return st.SetMeta(nodedir.IncarnationsName, nodedir.EncodeIncarnations(slices.Concat(history, strange)))
}

// hangPeriod is how often a disk that does not answer is asked whether it has failed.
const hangPeriod = 100 * time.Millisecond

// setIncarnations tells a disk the incarnations.
func setIncarnations(st *objstore.Store, history []uint64) error {
	return setMeta(st, nodedir.IncarnationsName, nodedir.EncodeIncarnations(history))
}

// setMeta sets a named value, unless the disk hangs.
func setMeta(st *objstore.Store, name string, value []byte) error {
	return unlessFailed(st, func() error { return st.SetMeta(name, value) })
}

// unlessFailed calls f, which uses st. It returns even if the disk never answers: its store fails
// then (objstore.Config.HangTimeout).
func unlessFailed(st *objstore.Store, f func() error) error {
	done := make(chan error, 1)
	go func() { done <- f() }()
	t := time.NewTicker(hangPeriod)
	defer t.Stop()
	for {
		select {
		case err := <-done:
			return err
		case <-t.C:
			if err := st.Err(); err != nil {
				return err
			}
		}
	}
}

// stale says why a known disk is an older copy of itself; "": it is not. A disk that was never told
// an incarnation is accepted: it is new, or an older program made it.
func (s *stores) stale(dir string, k knownDisk) (why string, err error) {
	if k.Inc == 0 {
		return "", nil
	}
	b, err := objstore.ReadMeta(s.config(dir), nodedir.IncarnationsName)
	switch {
	case (errors.Is(err, objstore.ErrChecksum) || errors.Is(err, objstore.ErrFormat)) && s.stillNames(dir, k.Inc):
		s.log.Warn("a drive's list of incarnations is damaged; rewriting it", "dir", dir, "err", err,
			"next", "check this drive")
		return "", nil
	case errors.Is(err, objstore.ErrChecksum), errors.Is(err, objstore.ErrFormat):
		return "its list of incarnations is damaged, so it may be an outdated copy of the drive", nil
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return "", err
	}
	list, err := nodedir.ParseIncarnations(b)
	if err != nil {
		return "", fmt.Errorf("directory %s: %w", dir, err)
	}
	if !slices.Contains(list, k.Inc) {
		return fmt.Sprintf("it is an outdated copy of the drive, such as a restored image: it does not know this node's incarnation %x", k.Inc), nil
	}
	return "", nil
}

// stillNames reports whether a drive's damaged list contains an incarnation, but for one character
// at most. Incarnations are 64 random bits, so an older copy of the drive cannot.
func (s *stores) stillNames(dir string, inc uint64) bool {
	b, _ := metafile.ReadDirect(s.self.fs, filepath.Join(dir, epochDir, nodedir.IncarnationsName))
	want := strconv.FormatUint(inc, 16)
	for ; len(b) >= len(want); b = b[1:] {
		wrong := 0
		for i := range len(want) {
			if b[i] != want[i] {
				wrong++
			}
		}
		if wrong <= 1 {
			return true
		}
	}
	return false
}

// setAside makes it durable that stale disks have failed, and returns the others.
func (s *stores) setAside(disks []found) (good []found, err error) {
	why := map[string]string{}
	for _, f := range disks {
		if f.stale == "" {
			good = append(good, f)
			continue
		}
		why[f.disk] = f.stale
		s.log.Error("a drive is not used; its data is rebuilt on other drives",
			"dir", f.dir, "disk", f.disk, "why", f.stale,
			"next", "keep it; "+health.SeeStatus)
	}
	if len(why) == 0 {
		return good, nil
	}
	return good, s.self.change(func(id *identity) { id.fail(why) })
}
