package objstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
)

// twinBlock ends with its own CRC-32C, so all such blocks have one checksum.
func twinBlock(x byte) []byte {
	b := fill(uint64(x), 1)[:BlockSize-4]
	return binary.LittleEndian.AppendUint32(b, Checksum(b))
}

func wantAges(t *testing.T, g *Group, key Key, vid Vid, merged uint64, written ...uint64) {
	t.Helper()
	a, err := g.Ages(key, vid)
	if err != nil || a == nil {
		t.Fatalf("no ages: %v", err)
	}
	for b, want := range written {
		if a.Written[b] != want || a.Merged != merged {
			t.Fatalf("written %v and merged %d, want %v and %d", a.Written[:len(written)], a.Merged, written, merged)
		}
	}
}

func TestRule34AgesOutliveTheProcess(t *testing.T) {
	_, cfg, s := simStore(t, nil)
	s.SetLevel(stampLevel)
	key := MakeKey(1, 0)
	restart := func() *Group {
		t.Helper()
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		s = reopen(t, cfg)
		s.SetLevel(stampLevel)
		return s.Group(1)
	}
	g := s.Group(1)
	for b := range uint16(3) {
		stage(t, g, Entry{Kind: KindWrite, Key: key, Vid: 1, First: b, Data: twinBlock(1)})
	}
	g = restart()
	wantAges(t, g, key, 1, 0, 1, 2, 3, 0)

	// The block gets its old slot and has its old checksum, so only its stamp is new.
	stage(t, g, Entry{Kind: KindWrite, Key: key, Vid: 1, First: 1, Data: twinBlock(2)})
	if err := s.Checkpoint(); err != nil || s.counters.tablesPatched.Load() != 1 {
		t.Fatalf("%d tables were patched: %v", s.counters.tablesPatched.Load(), err)
	}
	g = restart()
	wantAges(t, g, key, 1, 0, 1, 4, 3, 0)

	stage(t, g, Entry{Kind: KindWrite, Key: key, Vid: 2, First: 2, Data: twinBlock(3)})
	g = restart()
	stage(t, g, Entry{Kind: KindMerge, Key: key, Vid: 1, Into: 2})
	wantAges(t, restart(), key, 2, 6, 1, 4, 5, 0)
}

// The directory was written by the programs of release 0.5; only the unused ends of its journal
// files were cut off. They wrote twins: 1 to 3 to the first blocks of a VDI, and after a restart 4
// to block 1. After a snapshot they wrote 5 to block 2, and 6 to block 3, which a kill left in the
// journal.
func TestRule34TablesOfRelease05(t *testing.T) {
	const snap, work = 0x1e773, 0x1e774
	twin := func(x byte) []byte {
		b := bytes.Repeat([]byte{x}, BlockSize-4)
		return binary.LittleEndian.AppendUint32(b, Checksum(b))
	}
	cfg, key := simConfig(unpack(t, "testdata/level5.tar.gz")), MakeKey(snap, 0)
	s := reopen(t, cfg)
	restart := func(level int) *Group {
		t.Helper()
		must(t, s.Close())
		wantSound(t, cfg)
		s = reopen(t, cfg)
		s.SetLevel(level)
		return s.Group(0)
	}
	g := restart(stampLevel - 1)
	u, err := g.Unit(key)
	must(t, err)
	chain, last := []VidGen{{work, u.Versions[1].Gen}, {snap, u.Versions[0].Gen}}, u.Version.LSN
	wantRead(t, g, key, chain, 0, slices.Concat(twin(1), twin(4), twin(5), twin(6)))
	wantAges(t, g, key, work, last, last, last, last, last) // its blocks are as young as their table
	old, err := g.Ages(key, snap)
	must(t, err)

	g = restart(stampLevel)
	stage(t, g, Entry{Kind: KindWrite, Key: key, Vid: work, Gen: chain[0].Gen, First: 3, Data: twin(7)})
	written := g.Last().LSN
	g = restart(stampLevel)
	wantAges(t, g, key, work, last, last, last, last, written)
	stage(t, g, Entry{Kind: KindMerge, Key: key, Vid: snap, Gen: chain[1].Gen, Into: work, IntoGen: chain[0].Gen})
	g = restart(stampLevel)
	wantAges(t, g, key, work, written+1, old.Merged, old.Merged, last, written)
	wantSources(t, g, key, work, 0, 0, 0, 0)
	wantRead(t, g, key, chain[:1], 0, slices.Concat(twin(1), twin(4), twin(5), twin(7)))
}

func wantSources(t *testing.T, g *Group, key Key, vid Vid, want ...Source) {
	t.Helper()
	a, err := g.Ages(key, vid)
	must(t, err)
	if got := a.Sources[:len(want)]; !slices.Equal(got, want) {
		t.Fatalf("sources %v, want %v", got, want)
	}
}

// Blocks keep their sources through each kind of merge, a patch and a restart.
func TestRule34SourcesOutliveMerges(t *testing.T) {
	_, cfg, s := simStore(t, nil)
	s.SetLevel(stampLevel)
	key := MakeKey(1, 0)
	from := func(vid Vid) Source { return sourceOf(vid, 0) }
	for vid := range Vid(3) {
		stage(t, s.Group(1), Entry{Kind: KindWrite, Key: key, Vid: vid + 1, First: uint16(vid), Data: twinBlock(1)})
	}
	for _, step := range []struct {
		entry Entry
		vid   Vid
		want  []Source
	}{
		{Entry{Kind: KindMergeDown, Vid: 1, Into: 2}, 1, []Source{from(1), from(2)}},
		{Entry{Kind: KindMerge, Vid: 1, Into: 3}, 3, []Source{from(1), from(2), from(3)}},
		{Entry{Kind: KindMerge, Vid: 3, Into: 4}, 4, []Source{from(1), from(2), from(3), from(4)}},
		{Entry{Kind: KindWrite, Vid: 4, First: 1, Data: twinBlock(2)}, 4, []Source{from(1), from(4), from(3)}},
	} {
		step.entry.Key = key
		stage(t, s.Group(1), step.entry)
		must(t, s.Close())
		s = reopen(t, cfg)
		s.SetLevel(stampLevel)
		wantSources(t, s.Group(1), key, step.vid, step.want...)
	}
}

func TestRule34TooManySourcesAreUnknown(t *testing.T) {
	v := new(table)
	for b := range sourcesMax + 1 {
		v.stamped().setSource(b, Source(b+1))
	}
	v.stamps.set(7, 1, 1) // no block has source 8 any more
	v.stamps.setSource(200, 500)
	for b, want := range map[int]Source{0: 1, 8: 9, sourcesMax - 1: sourcesMax, sourcesMax: 0, 200: 500} {
		if got := v.source(b); got != want {
			t.Errorf("block %d has source %d, want %d", b, got, want)
		}
	}
}

func TestRule34AgesTravelWithACopy(t *testing.T) {
	_, cfg, s := simStore(t, nil)
	s.SetLevel(stampLevel)
	key := MakeKey(1, 0)
	for b := range uint16(2) {
		stage(t, s.Group(1), Entry{Kind: KindZero, Key: key, Vid: 1, First: b, Count: 1})
	}
	u, _, err := s.Group(1).Part(key, Range{To: 1, Blocks: 1, Ages: true})
	if err != nil {
		t.Fatal(err)
	}
	c, err := s.Group(2).NewCopy(key)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(c.Install(u), s.SyncWait()); err != nil {
		t.Fatal(err)
	}
	wantAges(t, s.Group(2), key, 1, 0, 1, 2, 0)
	abandonStore(s)
	wantAges(t, reopen(t, cfg).Group(2), key, 1, 0, 1, 2, 0)
}

func TestRule34StampsAreCloseUpperBounds(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	v := new(table)
	var exact [BlocksPerObject]uint64
	for lsn := uint64(1); lsn < 1<<62; lsn += 1 + r.Uint64N(lsn/8+1) {
		b := r.IntN(BlocksPerObject)
		v.stamped().set(b, 1, lsn)
		v.version.LSN, exact[b] = lsn, lsn
		for b, want := range exact {
			if got := v.written(b); got < want || got > want+lsn>>14 {
				t.Fatalf("at %d: block %d was written at %d, and has the stamp %d", lsn, b, want, got)
			}
		}
	}
}

func FuzzParseStamps(f *testing.F) {
	f.Add(uint8(3), uint64(9), []byte{1, 2, 3})
	f.Add(uint8(0), uint64(1), []byte{})
	f.Add(uint8(200), uint64(0), []byte{})
	f.Fuzz(func(t *testing.T, shift uint8, merged uint64, values []byte) {
		s := stamps{at: new([BlocksPerObject]uint16), shift: shift, merged: merged}
		for i, x := range values[:min(len(values), BlocksPerObject)] {
			s.at[i] = uint16(x) * 257
			s.setSource(i, Source(x))
		}
		place := make([]byte, tableBytes)
		s.encode(place)
		got := placeStamps(place)
		if valid := shift <= stampShiftMax; valid != (got.at != nil) || valid && (*got.at != *s.at || got.shift != shift || got.merged != merged) {
			t.Fatalf("parsed as %+v", got)
		}
		if place[4]++; placeStamps(place).at != nil {
			t.Fatal("the stamps pass for another table's")
		}
		parseStamps(values)
		u := &Unit{Key: 1, Versions: []UnitVersion{{Vid: 1, stamps: s}, {Vid: 2, Same: true}}}
		if again, err := ParseUnit(u.Append(nil)); (err == nil) != (got.at != nil) || err == nil && !reflect.DeepEqual(again, u) {
			t.Fatalf("the unit is parsed as %+v: %v", again, err)
		}
	})
}

func TestRule34PatchesKeepAgesToTheirUnit(t *testing.T) {
	for last, unit := range map[uint64]uint64{100: 1, stampMax: 1, stampMax + 1: 2, 4 * stampMax: 4, 4*stampMax + 1: 8, 1 << 40: 1 << 25} {
		_, cfg, s := simStore(t, nil)
		s.SetLevel(stampLevel)
		key, g, want := MakeKey(1, 0), s.Group(1), []uint64{}
		must(t, g.SetSyncing(), g.EndSyncing(Number{1, last - patchCellsMax}))
		for b := range uint16(patchCellsMax) {
			lsn := stage(t, g, Entry{Kind: KindWrite, Key: key, Vid: 1, First: b, Data: twinBlock(1)}).Number.LSN
			if want = append(want, min((lsn+unit-1)/unit*unit, last)); b%5 == 0 {
				must(t, s.Checkpoint())
				evict(g, key)
			}
		}
		must(t, s.Close())
		g = reopen(t, cfg).Group(1)
		wantAges(t, g, key, 1, 0, want...)
		if a, _ := g.Ages(key, 1); a.Unit() != unit || s.counters.tablesPatched.Load() != 3 {
			t.Errorf("at %d the unit is %d, after %d patches", last, a.Unit(), s.counters.tablesPatched.Load())
		}
	}
}

func TestRule34RecentAgesAreExact(t *testing.T) {
	const base = 1 << 20 // a multiple of the unit, which is 32 after it
	_, cfg, s := simStore(t, nil)
	s.SetLevel(stampLevel)
	key, g := MakeKey(1, 0), s.Group(1)
	must(t, g.SetSyncing(), g.EndSyncing(Number{1, base}))
	write := func(blocks ...uint16) {
		for _, b := range blocks {
			stage(t, g, Entry{Kind: KindWrite, Key: key, Vid: 1, First: b, Data: twinBlock(1)})
		}
	}
	write(0, 1, 2, 1)
	wantAges(t, g, key, 1, 0, base+1, base+4, base+3, 0)

	// After a restart, the earlier writes are known to precede the journal.
	must(t, s.Close())
	g = reopen(t, cfg).Group(1)
	write(2, 3)
	wantAges(t, g, key, 1, 0, base+4, base+4, base+5, base+6, 0)

	for range recentMax + 32 {
		write(9)
	}
	wantAges(t, g, key, 1, 0, base+32, base+32, base+32, base+32, 0)
}

// A takeover may keep an unflushed write of the dead primary, whose number is beyond its own last
// entry. Whatever follows, that write must not seem to be among the entries up to there.
func TestRule34AgeOfAWriteBeyondTheLastEntry(t *testing.T) {
	const common, kept = 1<<20 + 1, 1<<20 + 3 // both are in one unit
	key := MakeKey(1, 0)
	steps := []string{"entry", "write to the object", "checkpoint", "kill"}
	for n := range 1 << 8 { // every sequence of four steps
		story := []string{steps[n&3], steps[n>>2&3], steps[n>>4&3], steps[n>>6]}
		_, cfg, s := simStore(t, nil)
		s.SetLevel(stampLevel)
		dead, g := s.Group(2), s.Group(1)
		must(t, dead.SetSyncing(), dead.EndSyncing(Number{1, kept - 1}))
		stage(t, dead, Entry{Kind: KindZero, Key: key, Vid: 1, Count: 1})
		u, _, err := dead.Part(key, Range{To: 1, Blocks: 1, Ages: true})
		must(t, err, g.SetSyncing())
		c, err := g.NewCopy(key)
		must(t, err)
		must(t, c.Install(u), g.EndSyncing(Number{1, common}))
		for i, step := range story {
			switch step {
			case "entry":
				stage(t, g, Entry{Kind: KindNoop})
			case "write to the object":
				stage(t, g, Entry{Kind: KindZero, Key: key, Vid: 1, First: 1, Count: 1})
			case "checkpoint":
				must(t, s.Checkpoint())
			case "kill":
				must(t, s.SyncWait())
				abandonStore(s)
				s = reopen(t, cfg)
				s.SetLevel(stampLevel)
				g = s.Group(1)
			}
			a, err := g.Ages(key, 1)
			if must(t, err); a.Written[0] <= common {
				t.Fatalf("after %q, the write %d has the age %d", story[:i+1], kept, a.Written[0])
			}
		}
		must(t, s.Close())
	}
}
