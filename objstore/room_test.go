package objstore

import (
	"errors"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

// TestJournalWithoutRoom: writing over a segment of the journal finds no room,
// as on a file system that copies on write. What is committed waits, reads go
// on, and with room again all goes on; the disk has not failed.
func TestJournalWithoutRoom(t *testing.T) {
	for _, errno := range []error{syscall.ENOSPC, syscall.EDQUOT, simfs.Half{Err: syscall.ENOSPC}} {
		t.Run(errno.Error(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				sim, cfg, s := simStore(t, nil)
				g, key := s.Group(1), MakeKey(1, 1)
				stage(t, g, Entry{Kind: KindWrite, Key: key, Vid: 1, Gen: 1, Data: fill(1, 1)})
				if err := s.SyncWait(); err != nil {
					t.Fatal(err)
				}
				var full atomic.Bool
				full.Store(true)
				sim.Before(func(op, name string) error {
					if full.Load() && op == "write" && strings.HasPrefix(name, "/journal") {
						return errno
					}
					return nil
				})
				stage(t, g, Entry{Kind: KindWrite, Key: key, Vid: 1, Gen: 1, First: 1, Data: fill(2, 1)})
				done := make(chan error, 1)
				go func() { done <- s.SyncWait() }()
				time.Sleep(time.Minute)
				select {
				case err := <-done:
					t.Fatalf("synced without room: %v", err)
				default:
				}
				if s.Err() != nil || s.Late() < 50*time.Second {
					t.Fatalf("the disk: %v, late for %v", s.Err(), s.Late())
				}
				wantRead(t, g, key, []VidGen{{1, 1}}, 0, fill(1, 1))
				wantRead(t, g, key, []VidGen{{1, 1}}, 1, fill(2, 1))
				full.Store(false)
				if err := <-done; err != nil || s.Late() != 0 {
					t.Fatalf("with room: %v, late for %v", err, s.Late())
				}
				cut := sim.Cut()
				abandonStore(s)
				s = after(t, cfg, cut)
				wantRead(t, s.Group(1), key, []VidGen{{1, 1}}, 0, fill(1, 1))
				wantRead(t, s.Group(1), key, []VidGen{{1, 1}}, 1, fill(2, 1))
				s.Close()
			})
		})
	}
}

// A journal that finds no room makes writers wait, and ends its disk once the node has another.
func TestJournalWithoutRoomEndsADiskThatMayEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var others atomic.Bool
		sim, _, s := simStore(t, func(c *Config) { c.MayEnd = others.Load })
		defer abandonStore(s)
		sim.Before(func(op, _ string) error {
			if op == "write" {
				return syscall.ENOSPC
			}
			return nil
		})
		stage(t, s.Group(1), Entry{Kind: KindWrite, Key: MakeKey(1, 1), Vid: 1, Gen: 1, Data: fill(1, 1)})
		done := make(chan error, 1)
		go func() { done <- s.SyncWait() }()
		time.Sleep(5 * time.Second)
		if len(done) > 0 || !s.Pressure().Wait {
			t.Fatalf("the only disk: error %v, pressure %+v", s.Err(), s.Pressure())
		}
		others.Store(true)
		if err := <-done; !errors.Is(err, ErrDiskFailed) {
			t.Fatalf("one of several disks: %v", err)
		}
	})
}

// TestCloseWithoutRoom: a store whose journal waits for room can be closed, and has all that was
// synced.
func TestCloseWithoutRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim, cfg, s := simStore(t, nil)
		g, key := s.Group(1), MakeKey(1, 1)
		stage(t, g, Entry{Kind: KindWrite, Key: key, Vid: 1, Gen: 1, Data: fill(1, 1)})
		if err := s.SyncWait(); err != nil {
			t.Fatal(err)
		}
		sim.Before(func(op, name string) error {
			if op == "write" {
				return syscall.ENOSPC
			}
			return nil
		})
		stage(t, g, Entry{Kind: KindWrite, Key: key, Vid: 1, Gen: 1, First: 1, Data: fill(2, 1)})
		if err := s.Close(); !errors.Is(err, syscall.ENOSPC) || errors.Is(err, ErrDiskFailed) {
			t.Errorf("close: %v", err)
		}
		sim.Before(nil)
		s = reopen(t, cfg)
		wantRead(t, s.Group(1), key, []VidGen{{1, 1}}, 0, fill(1, 1))
		s.Close()
	})
}

// TestLivesOnAFullDisk: somebody else has filled the file system. The store is opened and closed,
// killed and opened, again and again; it takes what needs no room, and serves what it has.
func TestLivesOnAFullDisk(t *testing.T) {
	for _, room := range []simfs.Room{simfs.RoomNone, simfs.RoomNoneCopying} {
		synctest.Test(t, func(t *testing.T) {
			sim, cfg, s := simStore(t, func(c *Config) { c.CheckpointInterval = time.Second })
			key := MakeKey(1, 1)
			stage(t, s.Group(1), Entry{Kind: KindWrite, Key: key, Vid: 1, Gen: 1, Data: fill(1, 8)})
			if err := s.Checkpoint(); err != nil {
				t.Fatal(err)
			}
			sim.SetRoom(room)
			for life := range 20 {
				g := s.Group(1)
				stage(t, g, Entry{Kind: KindNoop})
				synced := make(chan error, 1)
				go func() { synced <- s.SyncWait() }()
				time.Sleep(3 * time.Second)
				select {
				case err := <-synced:
					if err != nil {
						t.Fatal(err)
					}
				default:
					t.Fatalf("life %d: an entry that needs no room waits", life)
				}
				e := Entry{Number: Number{1, g.Last().LSN + 1}, Kind: KindWrite, Key: key, Vid: 1, Gen: 1, Count: 1, Data: fill(3, 1)}
				e.SumData()
				if err := g.Stage(&e); !errors.Is(err, syscall.ENOSPC) {
					t.Fatalf("life %d: a write without room: %v", life, err)
				}
				wantRead(t, g, key, []VidGen{{1, 1}}, 0, fill(1, 8))
				if life%3 == 2 {
					abandonStore(s)
				} else if err := s.Close(); err != nil {
					t.Fatalf("life %d: close: %v", life, err)
				}
				s = reopen(t, cfg)
			}
			sim.SetRoom(simfs.RoomFree)
			time.Sleep(5 * time.Second)
			stage(t, s.Group(1), Entry{Kind: KindWrite, Key: key, Vid: 1, Gen: 1, Data: fill(4, 8)})
			if err := s.Checkpoint(); err != nil {
				t.Fatal(err)
			}
			wantRead(t, s.Group(1), key, []VidGen{{1, 1}}, 0, fill(4, 8))
			s.Close()
			wantSound(t, cfg)
		})
	}
}

// TestCloseOnAFullDisk: what is journaled finds no room in an object's file. The store ends in good
// order, and the next one has it.
func TestCloseOnAFullDisk(t *testing.T) {
	sim, cfg, s := simStore(t, nil)
	key := MakeKey(1, 1)
	stage(t, s.Group(1), Entry{Kind: KindWrite, Key: key, Vid: 1, Gen: 1, Data: fill(1, 1)})
	sim.SetRoom(simfs.RoomNone)
	if err := s.Close(); err != nil {
		t.Error(err)
	}
	s = after(t, cfg, sim.Cut())
	wantRead(t, s.Group(1), key, []VidGen{{1, 1}}, 0, fill(1, 1))
	abandonStore(s)
}

// TestGroupAgainOnAFullDisk: a group is removed and wanted again, and no checkpoint finds room to
// end its earlier life. Nobody waits for that.
func TestGroupAgainOnAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim, _, s := simStore(t, nil)
		stage(t, s.Group(1), Entry{Kind: KindWrite, Key: MakeKey(1, 1), Vid: 1, Gen: 1, Data: fill(1, 1)})
		stage(t, s.Group(2), Entry{Kind: KindNoop})
		sim.SetRoom(simfs.RoomNone)
		if err := s.DropGroup(2); err != nil {
			t.Fatal(err)
		}
		if g := s.GroupIfRoom(2); g != nil {
			t.Error("the group is there while its earlier life is")
		}
		sim.SetRoom(simfs.RoomFree)
		time.Sleep(5 * time.Second)
		if g := s.GroupIfRoom(2); g == nil {
			t.Error("the group is not there, though there is room")
		}
		s.Close()
	})
}
