package objstore

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

func noRest(time.Duration) bool { return true }

// freeScattered fills an object and then frees every other block, as the deletion of a snapshot
// does after small overwrites. It returns what the object holds then.
func freeScattered(s *Store, object int) ([]byte, error) {
	g, data := s.Group(1), fill(1, BlocksPerObject)
	if err := errors.Join(writeBlocks(g, object, 0, data), s.Checkpoint()); err != nil {
		return nil, err
	}
	for b := 0; b < BlocksPerObject; b += 2 {
		e := Entry{Kind: KindFree, Key: MakeKey(1, uint32(object)), Vid: 1, Gen: 1, First: uint16(b), Count: 1, Number: Number{1, g.Last().LSN + 1}}
		if err := g.Stage(&e); err != nil {
			return nil, err
		}
		clear(data[b*BlockSize:][:BlockSize])
	}
	return data, nil
}

func holds(s *Store, object int, want []byte) error {
	got := make([]byte, len(want))
	err := s.Group(1).Read(MakeKey(1, uint32(object)), []VidGen{{1, 1}}, 0, len(want)/BlockSize, got, nil, false)
	if err == nil && !bytes.Equal(got, want) {
		err = fmt.Errorf("object %d has other data", object)
	}
	return err
}

// reclaimOnce frees single blocks, and expects their space back (rule 3).
func reclaimOnce(uint64) error {
	return withSimStore(func(*Config) {}, func(sim *simfs.FS, s *Store) error {
		want, err := freeScattered(s, 0)
		if err = errors.Join(err, s.Checkpoint()); err != nil {
			return err
		}
		before := sim.Used()
		s.reclaimQueued(noRest)
		if freed := before - sim.Used(); freed < ObjectSize*7/16 {
			return fmt.Errorf("half of an object was freed, and %d bytes came back", freed)
		}
		return holds(s, 0, want)
	})
}

// reclaimUnreadableOnce has the drive fail to read an object's table just when its free slots are
// to be punched. The data must be there when the drive reads again.
func reclaimUnreadableOnce(uint64) error {
	return withSimStore(func(c *Config) { c.TableCacheBytes = 1 }, func(sim *simfs.FS, s *Store) error {
		want, err := freeScattered(s, 0)
		if err = errors.Join(err, s.Checkpoint()); err != nil {
			return err
		}
		sim.Before(func(op, name string) error {
			if op == "read" && strings.Contains(name, "/obj/") {
				return syscall.EIO
			}
			return nil
		})
		s.reclaimQueued(noRest)
		sim.Before(nil)
		if !s.Group(1).Damaged() {
			return errors.New("the table was not read from the drive")
		}
		cfg := s.cfg
		cfg.FS = sim.Clone()
		again, err := Open(cfg)
		if err != nil {
			return err
		}
		defer abandonStore(again)
		return holds(again, 0, want)
	})
}

func TestRule3Reclaim(t *testing.T) {
	if err := errors.Join(reclaimOnce(1), reclaimUnreadableOnce(1)); err != nil {
		t.Fatal(err)
	}
}

// TestScatteredSpaceReturnsByItself: with the default intervals that takes less than a minute, also
// for objects whose tables have left memory.
func TestScatteredSpaceReturnsByItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const objects = 6
		sim, _, s := simStore(t, func(c *Config) { c.CheckpointInterval = 0 })
		empty := sim.Used()
		var want []byte
		for i := range objects {
			var err error
			if want, err = freeScattered(s, i); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Minute)
		if used, data := sim.Used()-empty, int64(objects*ObjectSize/2); used > data*11/10 {
			t.Errorf("%d bytes of data take %d bytes", data, used)
		}
		for i := range objects {
			if err := holds(s, i, want); err != nil {
				t.Error(err)
			}
		}
	})
}
