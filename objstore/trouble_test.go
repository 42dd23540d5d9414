package objstore

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

var firstChain = []VidGen{{1, 1}}

func writeOf(index uint32, data []byte) Entry {
	return Entry{Kind: KindWrite, Key: MakeKey(1, index), Vid: 1, Gen: 1, Data: data}
}

// Each kind of call meets a shortage for a second, while the store writes, syncs and checkpoints.
func TestRule32ShortageFailsNoDrive(t *testing.T) {
	for _, short := range []string{"open", "create", "mkdir", "write", "read", "syncdir", "syncfs", "setxattr", "size", "statfs"} {
		t.Run(short, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				sim, _, s := simStore(t, func(c *Config) { c.TableCacheBytes, c.OpenFilesMax = tableCost, 2 })
				defer s.Close()
				var began atomic.Pointer[time.Time]
				sim.Before(func(op, _ string) error {
					if op != short {
						return nil
					}
					if began.CompareAndSwap(nil, new(time.Now())); time.Since(*began.Load()) > time.Second {
						return nil
					}
					return syscall.ENOMEM
				})
				patiently := func(call func() error) {
					t.Helper()
					err := call()
					for ; vfs.Shortage(err) && s.Err() == nil; err = call() {
						time.Sleep(100 * time.Millisecond)
					}
					if err != nil {
						t.Fatal(err)
					}
				}
				g := s.Group(1)
				for _, objects := range []uint32{1, syncfsFrom + 1} {
					for i := range objects {
						e := writeOf(i, fill(uint64(i), 16))
						e.Number, e.Count = Number{1, g.Last().LSN + 1}, 16
						e.SumData()
						patiently(func() error { return g.Stage(&e) })
					}
					patiently(s.SyncWait)
					patiently(s.Checkpoint)
				}
				synctest.Wait()
				s.trimFiles(nil) // so that the reads must open files
				got := make([]byte, 16*BlockSize)
				for i := range uint32(syncfsFrom + 1) {
					patiently(func() error { return g.Read(MakeKey(1, i), firstChain, 0, 16, got, nil, false) })
					if !bytes.Equal(got, fill(uint64(i), 16)) {
						t.Fatalf("object %d has other bytes", i)
					}
				}
				if began.Load() == nil {
					t.Error("no such call was made")
				}
			})
		})
	}
}

// A store that meets a shortage while it replays its journal does not open, and loses nothing.
func TestRule32ShortageIsNoTornJournal(t *testing.T) {
	sim, cfg, s := simStore(t, nil)
	data := fill(1, 32)
	stage(t, s.Group(1), writeOf(0, data))
	if err := s.SyncWait(); err != nil {
		t.Fatal(err)
	}
	sim = sim.Cut()
	abandonStore(s)
	cfg.FS = sim
	sim.Before(func(op, name string) error {
		if op == "read" && strings.Contains(name, "/obj/") {
			return syscall.ENOMEM
		}
		return nil
	})
	if _, err := Open(cfg); !vfs.Shortage(err) || errors.Is(err, ErrDiskFailed) {
		t.Fatalf("open: %v", err)
	}
	sim.Before(nil)
	s, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	wantRead(t, s.Group(1), MakeKey(1, 0), firstChain, 0, data)
}

func TestRule32DriveThatReadsNothingHasNoBadBlocks(t *testing.T) {
	for _, loaded := range []bool{false, true} {
		t.Run(fmt.Sprint("table in memory: ", loaded), func(t *testing.T) {
			sim, cfg, s := simStore(t, nil)
			data := fill(1, 32)
			stage(t, s.Group(1), writeOf(0, data))
			reopen := func() {
				s.Close()
				var err error
				if s, err = Open(cfg); err != nil {
					t.Fatal(err)
				}
			}
			if reopen(); loaded {
				wantRead(t, s.Group(1), MakeKey(1, 0), firstChain, 0, data)
			}
			sim.Before(func(op, _ string) error {
				if op == "read" {
					return syscall.EIO
				}
				return nil
			})
			err := s.Group(1).Read(MakeKey(1, 0), firstChain, 0, 1, make([]byte, BlockSize), nil, false)
			if !errors.Is(err, ErrDiskFailed) || errors.As(err, new(*BlockError)) {
				t.Errorf("read: %v", err)
			}
			sim.Before(nil)
			reopen()
			defer s.Close()
			wantRead(t, s.Group(1), MakeKey(1, 0), firstChain, 0, data)
		})
	}
}

func TestRule33DirectoryStaysLockedWhileACallIsOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim, cfg, s := simStore(t, func(c *Config) { c.HangTimeout, c.Detached = 5*time.Second, true })
		data := fill(1, 1)
		stage(t, s.Group(1), writeOf(0, data))
		if err := s.SyncWait(); err != nil {
			t.Fatal(err)
		}
		answer := make(chan struct{})
		sim.Before(func(op, name string) error {
			if op == "write" && strings.Contains(name, "journal") {
				<-answer
			}
			return nil
		})
		stage(t, s.Group(1), writeOf(1, data))
		if err := s.SyncWait(); !errors.Is(err, ErrDiskFailed) || !vfs.Timeout(err) {
			t.Errorf("sync: %v", err)
		}
		sim.Before(nil)
		s.Close()
		synctest.Wait()
		if early, err := Open(cfg); !errors.Is(err, ErrLocked) {
			t.Errorf("opened while a write may still land: %v", err)
			early.Close()
		}
		close(answer)
		synctest.Wait()
		s, err := Open(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		wantRead(t, s.Group(1), MakeKey(1, 0), firstChain, 0, data)
	})
}

// After a failed sync, memory shows only what the drive has: once the store is closed, or at the
// latest when the next process has opened it.
func TestRule33FailedSyncIsForgotten(t *testing.T) {
	for _, killed := range []bool{false, true} {
		t.Run(fmt.Sprint("killed: ", killed), func(t *testing.T) {
			sim, cfg, s := simStore(t, nil)
			stage(t, s.Group(1), writeOf(0, fill(1, 32)))
			if err := s.Checkpoint(); err != nil {
				t.Fatal(err)
			}
			stage(t, s.Group(1), writeOf(0, fill(2, 32)))
			var file string
			sim.Before(func(op, name string) error {
				if op == "sync" && strings.Contains(name, "/obj/") {
					return syscall.EIO
				}
				return nil
			})
			if err := s.SyncWait(); !errors.Is(err, ErrDiskFailed) {
				t.Fatalf("sync: %v", err)
			}
			sim.Before(nil)
			if killed {
				sim = sim.Kill()
				cfg.FS = sim
			}
			s.Close()
			for name := range sim.Files() {
				if strings.Contains(name, "/obj/") {
					file = name
				}
			}
			if killed {
				s, err := Open(cfg)
				if err != nil {
					t.Fatal(err)
				}
				defer s.Close()
				wantRead(t, s.Group(1), MakeKey(1, 0), firstChain, 0, fill(1, 32))
			}
			f, err := sim.Open(file)
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			cached, stored := make([]byte, 2<<20), make([]byte, 2<<20)
			f.ReadAt(cached, 0)
			f.ReadDirect(stored, 0)
			if !slices.Equal(cached, stored) {
				t.Error("the page cache shows what the drive never got")
			}
		})
	}
}
