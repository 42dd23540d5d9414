package objstore

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// background is the default intervals and speed, without rounds of the scrub.
func background(c *Config) {
	c.CheckpointInterval, c.ScrubBytesPerSecond, c.ScrubPeriod = 0, 0, 1000*time.Hour
}

func usedBesideJournal(sim *simfs.FS, s *Store) int64 {
	j := s.journal
	j.mu.Lock()
	defer j.mu.Unlock()
	for j.building { // such a segment takes space before it is counted
		j.changed.Wait()
	}
	return sim.Used() - j.made.Load()*s.cfg.SegmentBytes
}

// age overwrites every third block of vid 1 under a snapshot, and merges the layers again.
func age(t *testing.T, s *Store, object int, data []byte, seed uint64) {
	g, key := s.Group(1), MakeKey(1, uint32(object))
	stage(t, g, Entry{Kind: KindMerge, Key: key, Vid: 1, Gen: 1, Into: 2, IntoGen: 1})
	for b := 0; b < len(data)/BlockSize; b += 3 {
		copy(data[b*BlockSize:], pattern(seed+uint64(b)))
		must(t, writeBlocks(g, object, b, pattern(seed+uint64(b))))
	}
	must(t, s.Checkpoint())
	stage(t, g, Entry{Kind: KindMerge, Key: key, Vid: 2, Gen: 1, Into: 1, IntoGen: 1})
}

// agedStore has the first so many blocks of object 0 scattered.
func agedStore(t *testing.T, blocks int, change func(*Config)) (*simfs.FS, *Store, []byte) {
	sim, s := level3Store(t, change)
	want := fill(1, blocks)
	must(t, writeBlocks(s.Group(1), 0, 0, want), s.Checkpoint())
	age(t, s, 0, want, 1)
	must(t, s.Checkpoint())
	return sim, s, want
}

// TestRule27AgedObjectBecomesFresh: the work is found after a restart, and is done within minutes.
func TestRule27AgedObjectBecomesFresh(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim, s := level3Store(t, background)
		empty, want := usedBesideJournal(sim, s), fill(1, BlocksPerObject)
		must(t, writeBlocks(s.Group(1), 0, 0, want))
		s, m := reopenMetered(t, s, sim)
		freshReads, freshSpace := readCost(t, s, m, 0, want), usedBesideJournal(sim, s)-empty
		age(t, s, 0, want, 1)
		s, m = reopenMetered(t, s, sim)
		if reads := readCost(t, s, m, 0, want); reads < 10*freshReads {
			t.Fatalf("the object has not aged: %d reads", reads)
		}
		time.Sleep(4 * time.Minute)
		if n := s.Metrics().ObjectsUntidy; n != 0 {
			t.Errorf("%d objects still wait", n)
		}
		s, m = reopenMetered(t, s, sim)
		reads, space := readCost(t, s, m, 0, want), usedBesideJournal(sim, s)-empty
		if reads > freshReads*11/10 || space > freshSpace*105/100 {
			t.Errorf("%d reads and %d bytes; when fresh, %d and %d", reads, space, freshReads, freshSpace)
		}
		time.Sleep(4 * time.Minute)
		if m := s.Metrics(); m.TablesWritten+m.BlocksReordered+m.BlocksPunched != 0 {
			t.Errorf("the work was repeated after a restart: %+v", m)
		}
	})
}

func TestRule27SparesBusyObjects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const blocks = 60
		_, s, want := agedStore(t, blocks, background)
		reordered := func(after time.Duration, times int64) {
			t.Helper()
			time.Sleep(after)
			if n := s.Metrics().BlocksReordered; n != times*blocks {
				t.Fatalf("%d blocks were reordered, want %d", n, times*blocks)
			}
		}
		for range 60 {
			must(t, writeBlocks(s.Group(1), 0, 0, want[:BlockSize]))
			reordered(5*time.Second, 0)
		}
		reordered(3*time.Minute, 1)
		age(t, s, 0, want, 2)
		reordered(reorderPause-time.Hour, 1)
		reordered(2*time.Hour, 2)
		must(t, holds(s, 0, want))
	})
}

func TestRule27PowerCutsWhileReordering(t *testing.T) {
	sim, s, want := agedStore(t, 30, nil)
	must(t, s.Close())
	later := fill(2, 30)
	eachCut(t, s.cfg, sim, 4, func(s *Store) error {
		s.reorderLayer(s.Group(1).objectFrom(0), 1, noPace)
		// This write takes the old slots, if they are free too early.
		e := Entry{Kind: KindWrite, Key: MakeKey(1, 0), Vid: 3, Gen: 1, Count: 30, Data: later, Number: Number{1, s.Group(1).Last().LSN + 1}}
		e.SumData()
		return errors.Join(s.Group(1).Stage(&e), s.SyncWait(), s.Checkpoint())
	}, func(s *Store) error { return holds(s, 0, want) })
}

// TestRule27WritesBesideReordering overwrites a block that has been copied already. The checkpoint
// gives the new block the old one's slot, and both have the same checksum.
func TestRule27WritesBesideReordering(t *testing.T) {
	sim, s, want := agedStore(t, 2*reorderPiece, nil)
	write := func(seed uint64) {
		block := pattern(seed)[:BlockSize-4]
		block = binary.LittleEndian.AppendUint32(block, Checksum(block))
		copy(want, block)
		must(t, writeBlocks(s.Group(1), 0, 0, block), s.Checkpoint())
	}
	write(98)
	o := s.Group(1).objectFrom(0)
	before := o.t.find(1).cells[0]
	s.reorderLayer(o, 1, func(int64) bool {
		if write(99); o.t.find(1).cells[0] != before {
			t.Error("the write changed the block's cell, so this test shows nothing")
		}
		return true
	})
	must(t, holds(s, 0, want), verifyStore(s))
	if !s.reorderLayer(o, 1, noPace) {
		t.Error("the layer was not reordered when it was idle again")
	}
	s, _ = reopenMetered(t, s, sim)
	must(t, holds(s, 0, want))
}

func TestRule27LeavesBadBlocksAndFullDrives(t *testing.T) {
	for name, spoil := range map[string]func(*simfs.FS, *Store, *object){
		"bad block": func(sim *simfs.FS, s *Store, o *object) {
			must(t, sim.Flip(s.objectName(o), int64(o.t.find(1).cells[59].value())*BlockSize*8))
		},
		"full drive": func(sim *simfs.FS, s *Store, _ *object) {
			sim.SetCapacity(sim.Used()+10*BlockSize, 0)
			s.spaceChanged()
		},
	} {
		sim, s, want := agedStore(t, 60, nil)
		o, used := s.Group(1).objectFrom(0), sim.Used()
		spoil(sim, s, o)
		if s.reorderLayer(o, 1, noPace) || sim.Used() > used {
			t.Errorf("%s: the layer was reordered, or took space", name)
		}
		must(t, s.Err(), holds(s, 0, want[:59*BlockSize]), verifyStore(s))
	}
}

func TestRule27DeadTablesGo(t *testing.T) {
	tier.Slow(t)
	const layers = 12
	sim, s := level3Store(t, nil)
	empty := usedBesideJournal(sim, s)
	writeLayers(t, s, 0, layers, 0)
	must(t, s.Checkpoint())
	for vid := Vid(3); vid <= layers; vid++ {
		stage(t, s.Group(1), Entry{Kind: KindDelete, Key: MakeKey(1, 0), Vid: vid, Gen: 1})
	}
	must(t, s.Close())
	work := func(s *Store) error {
		s.tidyPass(noPace)
		return errors.Join(s.Checkpoint(), writeLayer(s.Group(1), 0, 99, 0), s.Checkpoint())
	}
	eachCut(t, s.cfg, sim, 24, work, func(s *Store) error { return readLayer(s.Group(1), 0, 2, 0) })
	s = reopen(t, s.cfg)
	s.tidyPass(noPace)
	if pages := (usedBesideJournal(sim, s) - empty) / BlockSize; pages > 2*(tableSlots+1)+8 {
		t.Errorf("two layers of one block take %d pages", pages)
	}
}

// unpack copies an archive of a store's directory to a simulated drive, and leaves holes for zeros.
func unpack(t *testing.T, archive string) *simfs.FS {
	packed, err := os.ReadFile(archive)
	must(t, err)
	plain, err := gzip.NewReader(bytes.NewReader(packed))
	must(t, err)
	sim, r, page := simfs.New(1), tar.NewReader(plain), make([]byte, BlockSize)
	for h, err := r.Next(); err != io.EOF; h, err = r.Next() {
		must(t, err)
		name := path.Join("/", h.Name)
		if h.Typeflag == tar.TypeDir {
			sim.Mkdir(name) // the root exists
			continue
		}
		f, err := sim.Create(name)
		must(t, err)
		for off := int64(0); off < h.Size; off += BlockSize {
			n, _ := io.ReadFull(r, page)
			if !allZero(page[:n]) || path.Dir(name) == "/journal" {
				_, err = f.WriteAt(page[:n], off)
				must(t, err)
			}
		}
		if v, ok := h.PAXRecords["SCHILY.xattr."+xattrName]; ok {
			must(t, f.SetXattr(xattrName, v))
		}
		must(t, f.Close())
	}
	return sim
}

// TestReleasedDirectoryConverts starts from a directory that release 847ce16 wrote. Object 0 has 40
// blocks of which every other was overwritten. Object 1 had five layers, of which vid 3 was
// deleted.
func TestReleasedDirectoryConverts(t *testing.T) {
	block := func(v byte) []byte { return bytes.Repeat(append([]byte{v}, make([]byte, 15)...), BlockSize/16) }
	sim := unpack(t, "testdata/level2.tar.gz")
	synctest.Test(t, func(t *testing.T) {
		cfg := simConfig(sim)
		background(&cfg)
		live := func(level int) Metrics {
			wantSound(t, cfg)
			s := reopen(t, cfg)
			s.SetLevel(level)
			time.Sleep(4 * time.Minute)
			must(t, holds(s, 0, bytes.Repeat(append(block(2), block(1)...), 20)), writeBlocks(s.Group(1), 0, 0, block(2)))
			wantRead(t, s.Group(1), MakeKey(1, 1), []VidGen{{5, 1}, {1, 1}}, 0, block(5))
			must(t, s.Close())
			return s.Metrics()
		}
		if m := live(2); m.BlocksReordered != 40 || m.TablesPunched != 1 || m.TablesPatched+m.BlocksInPlace != 0 {
			t.Errorf("at level 2: %+v", m)
		}
		r, err := OpenReadOnly(cfg)
		must(t, err)
		if r.Close(); r.s.annexes.Load() {
			t.Error("at level 2 the catalog has a record that older programs refuse")
		}
		if m := live(3); m.BlocksReordered != 0 || m.TablesPatched != 1 || m.BlocksInPlace != 1 {
			t.Errorf("at level 3: %+v", m)
		}
		if m := live(0); m.IndexesLoaded != 1 {
			t.Errorf("after the conversion: %+v", m)
		}
	})
}
