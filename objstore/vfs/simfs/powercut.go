package simfs

import (
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"slices"
)

// CutAtSync has the power go at the k-th sync from now on: while it is under
// way, so that any part of it may have happened, or right after it.
func (f *FS) CutAtSync(k int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cutAt = f.syncs + k
}

// Off says that the power went.
func (f *FS) Off() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.off
}

// Cut turns the power off, if it is on, and returns the file system as it is
// when it comes back. The old one answers ErrPower for ever.
func (f *FS) Cut() *FS {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cut()
	return f.cutImage
}

func (f *FS) cut() {
	if !f.off {
		f.landAll()
		f.off = true
		f.cutImage = f.image()
	}
}

// LoseUnsynced makes the next power cut discard all sectors that have not reached the drive.
// Otherwise each file may keep all, some or none of them, so a test cannot rely on a loss.
func (f *FS) LoseUnsynced() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.loseUnsynced = true
}

// Clone copies the file system as it is, as if all of it were synced.
func (f *FS) Clone() *FS {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.landAll()
	keep := f.rng
	f.rng = nil
	defer func() { f.rng = keep }()
	return f.image()
}

// Kill ends the process that uses the file system and returns it for the next one: everything
// written is there, what was not synced is still not synced, and locks are free. The old one
// answers ErrPower for ever.
func (f *FS) Kill() *FS {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.off {
		return f.cutImage
	}
	f.landAll()
	f.off = true
	f.cutImage = &FS{queuesWrites: f.queuesWrites, cached: f.cached, rng: f.rng, root: f.root, dirs: f.dirs, locks: map[string]bool{}, flushOne: f.flushOne,
		capacity: f.capacity, used: f.used, inodesMax: f.inodesMax, inodes: f.inodes, noXattr: f.noXattr, room: f.room}
	return f.cutImage
}

// syncing counts a sync and cuts the power if it is the one: now, or after
// do if the choice falls so.
func (f *FS) syncing(op, name string, do func()) error {
	f.syncs++
	if f.cutAt > 0 && f.syncs >= f.cutAt {
		if f.keep() {
			do()
		}
		f.cut()
		return &fs.PathError{Op: op, Path: name, Err: ErrPower}
	}
	do()
	return nil
}

// image is what a power cut leaves. Without rng it is everything.
func (f *FS) image() *FS {
	g := &FS{queuesWrites: f.queuesWrites, dirs: map[string]*dir{}, locks: map[string]bool{}, flushOne: f.flushOne,
		capacity: f.capacity, inodesMax: f.inodesMax, noXattr: f.noXattr, room: f.room}
	seed := uint64(1)
	if f.rng != nil {
		seed = f.rng.Uint64()
	}
	g.rng = rand.New(rand.NewPCG(seed, 0x5eed))
	g.root = f.dirImage(g, "/", f.root, map[*inode]*inode{})
	return g
}

// dirImage adds to g what a power cut leaves of a directory and of all below it. seen has the
// images of the inodes so far.
func (f *FS) dirImage(g *FS, path string, d *dir, seen map[*inode]*inode) *dir {
	names := map[string]*inode{}
	apply(names, d.durable)
	for _, op := range d.pending {
		if f.keep() {
			apply(names, op.set)
		}
	}
	image := newDir()
	g.dirs[path] = image
	for _, n := range sortedKeys(names) {
		i := names[n]
		if seen[i] == nil || i.isDir {
			seen[i] = f.inodeImage(g, i)
		}
		if i.isDir {
			seen[i].dir = f.dirImage(g, filepath.Join(path, n), i.dir, seen)
		}
		image.names[n], image.durable[n] = seen[i], seen[i]
		seen[i].links++
	}
	return image
}

func (f *FS) keep() bool { return f.rng == nil || f.rng.IntN(2) == 0 }

func (f *FS) inodeImage(g *FS, i *inode) *inode {
	n := &inode{isDir: i.isDir, inPlace: i.inPlace, pages: map[int64]*page{}, xattr: map[string]string{}, size: i.size}
	g.inodes++
	attrs := i.xattr
	if i.xattrOld != nil && f.rng != nil && f.rng.IntN(2) == 0 {
		attrs = i.xattrOld
	}
	for k, v := range attrs {
		n.xattr[k] = v
	}
	if i.size != i.durable && f.rng != nil {
		switch f.rng.IntN(3) {
		case 0:
			n.size = i.durable
		case 1:
			lo, hi := min(i.size, i.durable), max(i.size, i.durable)
			n.size = lo + f.rng.Int64N(hi-lo+1)
		}
	}
	n.durable = n.size
	// Some files lose everything, some nothing, most something.
	mode := 1
	if f.rng != nil {
		mode = f.rng.IntN(4)
		if f.loseUnsynced {
			mode = 0
		}
	}
	numbers := make([]int64, 0, len(i.pages))
	for k := range i.pages {
		numbers = append(numbers, k)
	}
	slices.Sort(numbers)
	for _, k := range numbers {
		p := i.pages[k]
		q := &page{data: p.data, bad: p.bad}
		for s := 0; s < pageSize/sectorSize && p.dirty|p.lost != 0; s++ {
			at := s * sectorSize
			if p.lost&(1<<s) != 0 {
				copy(q.data[at:at+sectorSize], p.old[at:at+sectorSize])
			}
			if p.dirty&(1<<s) == 0 || f.rng == nil {
				continue
			}
			if mode == 0 || mode >= 2 && f.rng.IntN(2) == 0 {
				copy(q.data[at:at+sectorSize], p.old[at:at+sectorSize])
			} else if f.rng.IntN(4) == 0 { // torn inside
				cut := f.rng.IntN(sectorSize)
				for k := at + cut; k < at+sectorSize; k++ {
					q.data[k] = byte(f.rng.Uint32())
				}
			}
		}
		from := k * pageSize
		if from >= n.size {
			continue
		}
		if over := from + pageSize - n.size; over > 0 {
			clear(q.data[pageSize-over:])
		}
		if q.data == ([pageSize]byte{}) && p.hole {
			continue
		}
		n.pages[k] = q
		g.used += pageSize
	}
	return n
}

// Reseed changes what the next power cuts keep, so that clones of one file system can differ.
func (f *FS) Reseed(seed uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.rng = rand.New(rand.NewPCG(seed, 0x5eed))
}
