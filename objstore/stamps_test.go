package objstore

import (
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"reflect"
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

// Below level 6 the files are those of release 0.5, whose blocks are as young as their table.
func TestRule34TablesWithoutStamps(t *testing.T) {
	_, cfg, s := simStore(t, nil)
	s.SetLevel(stampLevel - 1)
	key := MakeKey(1, 0)
	for b := range uint16(2) {
		stage(t, s.Group(1), Entry{Kind: KindWrite, Key: key, Vid: 1, First: b, Data: twinBlock(1)})
	}
	for range 2 {
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		s = reopen(t, cfg)
		s.SetLevel(stampLevel)
		wantAges(t, s.Group(1), key, 1, 2, 2, 2)
		stage(t, s.Group(1), Entry{Kind: KindWrite, Key: key, Vid: 1, First: 2, Data: twinBlock(2)})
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
	f.Add(uint8(200), uint64(0), []byte{})
	f.Fuzz(func(t *testing.T, shift uint8, merged uint64, values []byte) {
		s := stamps{at: new([BlocksPerObject]uint16), shift: shift, merged: merged}
		for i, x := range values[:min(len(values), BlocksPerObject)] {
			s.at[i] = uint16(x) * 257
		}
		place := make([]byte, tableBytes)
		s.encode(place)
		got := placeStamps(place, nil)
		if valid := shift <= stampShiftMax; valid != (got.at != nil) || valid && (*got.at != *s.at || got.shift != shift || got.merged != merged) {
			t.Fatalf("parsed as %+v", got)
		}
		if place[4]++; placeStamps(place, nil).at != nil {
			t.Fatal("the stamps pass for another table's")
		}
		parseStamps(values, nil)
		u := &Unit{Key: 1, Versions: []UnitVersion{{Vid: 1, stamps: s}, {Vid: 2, Same: true}}}
		if again, err := ParseUnit(u.Append(nil)); (err == nil) != (got.at != nil) || err == nil && !reflect.DeepEqual(again, u) {
			t.Fatalf("the unit is parsed as %+v: %v", again, err)
		}
	})
}
