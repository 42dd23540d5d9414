package objstore

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/shard"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// Store is one disk directory.
type Store struct {
	cfg  Config
	fs   vfs.FS // cfg.FS, watched
	log  *slog.Logger
	id   Identity
	tag  uint32 // of id
	lock io.Closer

	disk        *disk // its state
	journal     *journal
	journalMu   sync.Mutex // between wakeAll and setJournal only
	sync        *syncer
	checkpoints *checkpointer
	groups      groupList
	files       *files // of objects
	tables      tableCache
	deferrals   deferrals
	cold        coldReads
	writes      writeQueue
	spares      spares
	reclaim     reclaimer
	tidy        tidier
	space       space
	values      values
	reach       reachFile
	doubt       doubt
	listing     listing
	replaced    replacedFiles
	flushed     flushedGroups
	scrub       scrubber
	shards      *shard.Dir
	aside       atomic.Pointer[[]string] // see Aside

	opening    opening
	opened     atomic.Bool  // Open has succeeded
	annexes    atomic.Bool  // the directory may have the formats of annexLevel
	stamps     atomic.Bool  // and those of stampLevel
	hints      atomic.Bool  // and those of hintLevel
	patchBytes atomic.Int64 // memory of all patches

	hintsUnsaved atomic.Int64 // at most so many hints are in memory only

	counters counters
	wg       sync.WaitGroup // goroutines that Close waits for
}

// Dirs of a store.
var storeDirs = []string{"epoch", "journal", "obj"}

// Create makes a directory a store. The directory exists and holds none.
func Create(cfg Config, id Identity) error {
	cfg, err := cfg.basics()
	if err == nil {
		cfg, err = cfg.sized(cfg.FS)
	}
	if err != nil {
		return err
	}
	if _, err := parseIdentity(id.encode()); err != nil {
		return err
	}
	s := newStore(cfg, id)
	if err := s.create(); err != nil {
		return fmt.Errorf("create store in %s: %w", cfg.Dir, err)
	}
	return nil
}

func (s *Store) create() error {
	lock, err := s.takeLock()
	if err != nil {
		return err
	}
	s.lock = lock
	defer s.closeFiles()
	name := filepath.Join(s.cfg.Dir, "identity")
	if f, err := s.fs.Open(name); err == nil {
		f.Close()
		return ErrExists
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := s.probeXattr(); err != nil {
		return err
	}
	if err := s.makeDirs(); err != nil {
		return err
	}
	s.fs.Remove(s.reachName()) // of a store that was erased
	for i := range journalSegsMin {
		s.fs.Remove(segmentName(s.cfg.Dir, i))
		seg, err := createSegment(s.fs, s.cfg.Dir, i, s.cfg.SegmentBytes)
		if err != nil {
			return err
		}
		seg.f.Close()
	}
	if err := s.checkpoints.catalog.replace(beginBatch(1, 0, true)); err != nil {
		return err
	}
	s.checkpoints.catalog.f.Close()
	// The identity comes last: without it there is no store.
	return writeNamed(s.fs, name, s.id.encode())
}

// makeDirs makes those of storeDirs that are missing.
func (s *Store) makeDirs() error {
	for _, d := range storeDirs {
		if err := s.fs.Mkdir(filepath.Join(s.cfg.Dir, d)); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return nil
}

// journalSegsMin is how many segments there always are: one to write to, and
// one that the checkpoint which frees the first can count on.
const journalSegsMin = 2

func (s *Store) takeLock() (io.Closer, error) {
	lock, err := s.fs.Lock(filepath.Join(s.cfg.Dir, "lock"))
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, fmt.Errorf("%w: %v", ErrLocked, err)
	}
	return lock, err
}

// probeXattr refuses file systems on which objects could not say what they
// are.
func (s *Store) probeXattr() error {
	f, err := s.fs.CreateTemp(s.cfg.Dir)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := f.SetXattr(xattrName, "probe"); err != nil {
		return fmt.Errorf("%w: use ext4, xfs or btrfs, or mount with user_xattr (%v)", ErrNoXattr, err)
	}
	return nil
}

// Open opens a store: it brings back what the journal has beyond the last
// checkpoint. Where some of that was lost it checkpoints what there is.
func Open(cfg Config) (*Store, error) {
	s, err := begin(cfg)
	if err != nil {
		return nil, err
	}
	if s.lock, err = s.takeLock(); err == nil {
		s.disk.watch.store = s
		err = s.open()
	}
	if err = cmp.Or(s.Err(), err); err != nil {
		s.disk.watch.close()
		s.closeFiles()
		return nil, fmt.Errorf("open store %s: %w", cfg.Dir, err)
	}
	s.opened.Store(true)
	s.shareFiles(1)
	s.cfg.Memory.join(s)
	s.wg.Add(5)
	go s.behindLoop()
	go s.checkpoints.loop()
	go s.journal.segmentLoop()
	go s.scrubLoop()
	go s.reclaimLoop()
	s.wg.Go(s.tidyLoop)
	s.wg.Go(s.reachLoop)
	s.wg.Go(s.listLoop)
	s.wg.Go(s.deferredLoop)
	return s, nil
}

// begin is a store of which no more is known than whose it is. Calls to the disk are watched from
// here on.
func begin(cfg Config) (*Store, error) {
	cfg, err := cfg.basics()
	if err != nil {
		return nil, err
	}
	s := newStore(cfg, Identity{})
	s.disk.watch.start()
	if s.cfg, err = cfg.sized(s.fs); err == nil {
		s.scrub.rate.Store(s.cfg.ScrubBytesPerSecond)
		if s.id, err = readIdentity(s.fs, cfg.Dir); err != nil {
			err = fmt.Errorf("open store: %w", err)
		}
		s.tag = s.id.tag()
	}
	if err != nil {
		s.disk.watch.close()
		s.closeFiles()
		return nil, err
	}
	return s, nil
}

func newStore(cfg Config, id Identity) *Store {
	s := &Store{
		cfg: cfg, log: cfg.Logger, id: id,
		groups: groupList{all: map[GroupID]*Group{}, dropped: make(chan struct{})},
		sync:   newSyncer(), files: newFiles(), values: values{lock: newIOMutex()},
	}
	s.disk = newDisk(&cfg, s.wakeAll)
	s.fs = watchedFS{cfg.FS, s.disk.watch}
	s.writes.s, s.writes.collecting = s, newIOMutex()
	s.shards = shard.New(s.fs, cfg.Dir, shardDrive{s})
	s.checkpoints = newCheckpointer(s)
	s.reach.wake, s.reach.noting, s.reach.saving = make(chan struct{}, 1), newIOMutex(), newIOMutex()
	s.deferrals.wake, s.deferrals.loading = make(chan struct{}, 1), newIOMutex()
	s.listing.wake = make(chan struct{}, 1)
	s.replaced = replacedFiles{newIOMutex(), map[GroupID]int{}}
	s.scrub.wake = make(chan struct{}, 1)
	s.tidy.reordered = map[*object]time.Time{}
	s.reclaim.wake = make(chan struct{}, 1)
	s.scrub.rate.Store(cfg.ScrubBytesPerSecond)
	s.scrub.period.Store(int64(cfg.ScrubPeriod))
	return s
}

func (s *Store) open() error {
	s.opening.begin("syncing the file system")
	defer s.reportOpening()()
	if err := s.syncInherited(); err != nil {
		return err
	}
	s.opening.begin("reading the catalog")
	if err := s.loadCatalog(); err != nil {
		return err
	}
	if err := s.replaceLostDirs(); err != nil {
		return err
	}
	if err := s.loadReplaced(); err != nil {
		return err
	}
	dirs, err := s.fs.ReadDir(filepath.Join(s.cfg.Dir, "obj"))
	if err != nil {
		return err
	}
	s.files.groupDirs.Store(int64(len(dirs)))
	s.opening.begin("listing shards")
	if err := s.shards.Load(); err != nil {
		return err
	}
	s.opening.begin("replaying the journal")
	segs, err := s.openSegments()
	if err != nil {
		return err
	}
	s.listAside()
	s.findReserve()
	if err := s.replay(segs); err != nil {
		return err
	}
	s.reach.now.checkpoint = s.checkpoints.done
	unused, err := s.findFormer()
	if err != nil {
		return err
	}
	for _, name := range unused {
		s.fs.Remove(filepath.Join(s.cfg.Dir, "epoch", name))
	}
	if err := s.makeReserve(); err != nil {
		s.log.Warn("no reserve for checkpoints on a full drive", "dir", s.cfg.Dir, "error", err,
			"next", "free space on that file system")
	}
	return nil
}

// Identity says whose disk this is.
func (s *Store) Identity() Identity { return s.id }

// Large says whether a write of n bytes goes to the object's file at once.
func (s *Store) Large(n int) bool { return n >= s.cfg.LargeWriteBytes }

// Commit has everything staged before the call in the journal's file.
// Callers share: the one who writes, writes for all.
func (s *Store) Commit() error {
	err := s.CommitHere()
	s.kickBehind()
	return err
}

// CommitHere is Commit for a caller that calls WriteBehind soon after it, when
// it has time: nobody else is woken for that.
func (s *Store) CommitHere() error {
	if err := s.Err(); err != nil {
		return err
	}
	return s.journal.commit()
}

// CommitOrReplace is Commit without the goroutine that Detach costs (bench --ring --drives=4
// write-1). If the disk ends during the caller's write, successor is started in a new goroutine,
// and the result is false once that write returns. Err reports a failure.
func (s *Store) CommitOrReplace(successor func()) bool {
	if !s.disk.watch.detached.Load() {
		successor = nil
	}
	if s.Err() == nil && s.journal.commitOr(successor) == errReplaced {
		return false
	}
	s.kickBehind()
	return true
}

// setJournal is for opening the store, during which the disk may fail and start wakeAll.
func (s *Store) setJournal(j *journal) {
	s.journalMu.Lock()
	defer s.journalMu.Unlock()
	s.journal = j
}

func (s *Store) wakeAll(err error) {
	s.journalMu.Lock()
	j := s.journal
	s.journalMu.Unlock()
	if j != nil {
		j.mu.Lock()
		if j.successor != nil {
			go j.successor()
			j.successor = nil
		}
		j.changed.Broadcast()
		j.mu.Unlock()
	}
	s.answer(err)
}

// Close syncs, checkpoints and stops. No other call may be under way, unless the disk has failed.
// The error is the disk's; what it says was flushed before stays so.
func (s *Store) Close() error {
	if s.disk.phase.Swap(diskClosing) == diskClosing {
		return nil
	}
	err := s.Err()
	if err == nil {
		if err = s.checkpoints.makeSoon(); vfs.NoRoom(err) && s.Err() == nil {
			err = s.syncNow() // the journal keeps it
		}
		s.saveReach()   // otherwise it has an older record
		s.shards.Save() // otherwise the next process lists the folders that have changed
	}
	s.disk.close()
	s.wakeAll(ErrClosed)
	s.wg.Wait()
	s.checkpoints.running.Lock()
	s.closeFiles()
	s.checkpoints.running.Unlock()
	s.shareFiles(-1)
	s.cfg.Memory.leave(s)
	return err
}
