// Package simfs is a file system in memory on which power can be cut.
//
// # Fault model
//
// What was written lies in memory until a sync. A power cut keeps, by a
// seeded choice, any subset of the 512-byte sectors that were not synced,
// some of them torn inside, any size between the synced and the last one, and
// any subset of the changes of names that their directory's sync has not
// covered; a rename happens whole or not at all. Attributes are durable only
// with SyncFS. Sectors may also reach the disk by themselves at any time before.
//
// The model promises only what ext4, XFS, btrfs and ZFS all do (see package vfs). So
// SyncFS leaves sectors in the drive's cache, where they count as not synced until the next
// Datasync of any file. A write that extends a file may take space behind it (see grow).
//
// After a sync that failed with EIO what it was to write is read from memory
// as before, and never reaches the disk.
//
// Calls can be made to fail, to wait and to find no space; see Before,
// SetCapacity and SetRoom. Nothing blocks on anything but these, so the file system can be
// used in a testing/synctest bubble.
package simfs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// ErrPower is every call's answer once the power is off.
var ErrPower = errors.New("power is off")

// FS is a simulated file system. Its root directory "/" exists.
type FS struct {
	hook     atomic.Pointer[func(op, name string) error] // of Before
	uncached atomic.Bool
	blind    atomic.Bool // see HideCache
	mu       sync.Mutex
	rng      *rand.Rand
	root     *dir
	dirs     map[string]*dir
	locks    map[string]bool
	off      bool
	syncs    int
	cutAt    int // the sync at which power goes; 0: never
	cutImage *FS
	flushOne int // one in so many writes lets some sectors reach the disk

	cached []*page // with sectors in the drive's cache

	loseUnsynced bool // see LoseUnsynced

	capacity  int64 // bytes; 0: no bound
	used      int64
	inodesMax int64
	inodes    int64
	noXattr   bool
	room      Room

	queuesWrites bool
	inFlight     []*queuedWrite // of all write queues
}

// New makes an empty file system; seed decides what a power cut keeps.
func New(seed uint64) *FS {
	f := &FS{rng: rand.New(rand.NewPCG(seed, 0x5eed)), dirs: map[string]*dir{}, locks: map[string]bool{}, flushOne: 16}
	f.root = newDir()
	f.dirs["/"] = f.root
	return f
}

// SetCapacity bounds the bytes and the files that fit; 0 is no bound.
func (f *FS) SetCapacity(bytes, inodes int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.capacity, f.inodesMax = bytes, inodes
}

// SetNoXattr makes attributes fail as on a file system without them.
func (f *FS) SetNoXattr(no bool) { f.noXattr = no }

// Used is how many bytes files take.
func (f *FS) Used() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.used
}

// Memory is about how many bytes of memory the files take: what they hold, and
// what of that the disk does not have yet.
func (f *FS) Memory() (n int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, d := range f.dirs {
		for _, i := range d.names {
			for _, p := range i.pages {
				n += pageMemory
				if p.old != nil {
					n += pageSize
				}
			}
		}
	}
	return n
}

// Syncs counts the syncs so far, of files, directories and all.
func (f *FS) Syncs() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.syncs
}

// inode is a file or a directory.
type inode struct {
	isDir   bool
	dir     *dir // then, its names
	pages   map[int64]*page
	size    int64
	durable int64 // size
	xattr   map[string]string
	// What the disk has of them, where it is something else: fdatasync leaves
	// an attribute that changed behind.
	xattrOld map[string]string
	links    int
	opens    int
	failures int // of write-back
	inPlace  bool
	growing  bool  // a write has set the size
	ahead    int64 // pages that have their space and are not there yet
}

// page is 4 KiB of a file. old is what the disk has of the sectors in
// dirty and lost.
type page struct {
	data   [pageSize]byte
	old    *[pageSize]byte
	dirty  uint8
	cached uint8 // dirty sectors that SyncFS has left in the drive's cache
	lost   uint8 // sectors that a failed sync left in memory only
	hole   bool  // takes no space
	bad    bool  // reads fail until it is written
}

const (
	pageSize   = 4096
	sectorSize = 512
	pageMemory = 4864 // the allocator's size for a page
)

// Before has fn called before each call, with the operation ("write", "read",
// "sync", "syncdir", "syncfs", "create", "link", "open", "remove", "rename",
// "mkdir", "willread", "forget", "punch", "allocate", "truncate", "setxattr", "getxattr",
// "size", "writebehind", "writeback", "readdir", "statfs", "lock") and the name.
// It may wait; its error becomes the call's, which then does nothing. nil ends
// that. It may be set at any time; a call that has begun is still told to the
// fn of before.
func (f *FS) Before(fn func(op, name string) error) {
	if fn == nil {
		f.hook.Store(nil)
		return
	}
	f.hook.Store(&fn)
}

// Hooked says whether somebody is called before each call.
func (f *FS) Hooked() bool { return f.hook.Load() != nil }

// before runs the hook. It returns with the mutex held if err is nil.
func (f *FS) before(op, name string) error {
	if fn := f.hook.Load(); fn != nil {
		if err := (*fn)(op, name); err != nil {
			return &fs.PathError{Op: op, Path: name, Err: err}
		}
	}
	f.mu.Lock()
	if f.off {
		f.mu.Unlock()
		return &fs.PathError{Op: op, Path: name, Err: ErrPower}
	}
	return nil
}

func fail(op, name string, err error) error { return &fs.PathError{Op: op, Path: name, Err: err} }

// Statfs implements vfs.FS.
func (f *FS) Statfs(name string) (vfs.Stat, error) {
	if err := f.before("statfs", name); err != nil {
		return vfs.Stat{}, err
	}
	defer f.mu.Unlock()
	st := vfs.Stat{Total: 1 << 40}
	if f.capacity > 0 {
		st.Total = f.capacity
	}
	if st.Free = max(0, st.Total-f.used); f.room != RoomFree {
		st.Free = 0
	}
	if f.inodesMax > 0 {
		st.Inodes, st.InodesFree = f.inodesMax, max(0, f.inodesMax-f.inodes)
	}
	return st, nil
}

// Lock implements vfs.FS.
func (f *FS) Lock(name string) (io.Closer, error) {
	if err := f.before("lock", name); err != nil {
		return nil, err
	}
	defer f.mu.Unlock()
	name = filepath.Clean(name)
	if f.locks[name] {
		return nil, fail("lock", name, syscall.EWOULDBLOCK)
	}
	f.locks[name] = true
	return unlocker(func() error {
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.locks, name)
		return nil
	}), nil
}

type unlocker func() error

func (u unlocker) Close() error { return u() }

// Flip changes one bit of a file, past all syncs: rot.
func (f *FS) Flip(name string, bit int64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, _, i := f.lookup(name)
	if i == nil || bit/8 >= i.size {
		return fmt.Errorf("flip bit %d of %s: %w", bit, name, fs.ErrNotExist)
	}
	p := i.page(f, bit/8/pageSize)
	at, mask := bit/8%pageSize, byte(1)<<(bit%8)
	p.data[at] ^= mask
	if p.old != nil {
		p.old[at] ^= mask
	}
	return nil
}

// FlipBeneath changes one bit of a synced file on the drive only. The page cache keeps the right
// bytes until they are dropped.
func (f *FS) FlipBeneath(name string, bit int64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, _, i := f.lookup(name)
	if i == nil || bit/8 >= i.size {
		return fmt.Errorf("flip bit %d of %s: %w", bit, name, fs.ErrNotExist)
	}
	p := i.page(f, bit/8/pageSize)
	at := int(bit / 8 % pageSize)
	p.touch(at, at+1)
	p.old[at] ^= 1 << (bit % 8)
	p.dirty, p.lost = 0, p.lost|1<<(at/sectorSize)
	i.failures++
	return nil
}

// MakeUnreadable has reads of the page at an offset fail with EIO until it is written, as those of
// a bad sector do.
func (f *FS) MakeUnreadable(name string, off int64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, _, i := f.lookup(name)
	if i == nil {
		return fail("spoil", name, fs.ErrNotExist)
	}
	i.page(f, off/pageSize).bad = true
	return nil
}

// Files lists all files' names and sizes. A size leaves out an end that was never written, so that
// tests find data where they look for it.
func (f *FS) Files() map[string]int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	list := map[string]int64{}
	for path, d := range f.dirs {
		for n, i := range d.names {
			if !i.isDir {
				end := i.size
				for end > 0 && i.pages[(end-1)/pageSize] == nil {
					end = (end - 1) / pageSize * pageSize
				}
				list[filepath.Join(path, n)] = end
			}
		}
	}
	return list
}
