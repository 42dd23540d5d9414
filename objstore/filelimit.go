package objstore

import (
	"sync"
	"sync/atomic"
	"syscall"
)

// Stores without Config.OpenFilesMax share the process's limit of open files in equal parts.

// sharingStores counts those stores while they are open.
var sharingStores atomic.Int64

const (
	// An object's file may take a second descriptor for direct reads, and the process needs some
	// for its connections.
	fileLimitPart = 3
	// This many files hold 512 GiB. Each pins an inode in the kernel's memory.
	sharedFilesMax = 128 << 10
	storeFilesMin  = 64
)

// fileLimit is RLIMIT_NOFILE. The Go runtime has raised it to the hard limit.
var fileLimit = sync.OnceValue(func() uint64 {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return 1024
	}
	return limit.Cur
})

// fileShare is how many object files each of so many stores may keep open.
func fileShare(limit uint64, stores int64) int {
	return max(storeFilesMin, int(min(limit/fileLimitPart, sharedFilesMax))/int(max(stores, 1)))
}

// openFilesMax is how many object files the store may keep open now.
func (s *Store) openFilesMax() int {
	if s.cfg.OpenFilesMax != 0 {
		return s.cfg.OpenFilesMax
	}
	return fileShare(fileLimit(), sharingStores.Load())
}

// shareFiles is called with 1 when the store has opened, and with -1 when it closes.
func (s *Store) shareFiles(d int64) {
	if s.cfg.OpenFilesMax == 0 {
		sharingStores.Add(d)
	}
}

// trimFiles closes the files beyond the store's share, but not keep. The share shrinks when another
// store opens, so an idle store has to do this too.
func (s *Store) trimFiles(keep *objFile) {
	s.files.mu.Lock()
	open := len(s.files.clock)
	s.files.mu.Unlock()
	s.closeUnused(keep, open-s.openFilesMax(), 2*open)
}
