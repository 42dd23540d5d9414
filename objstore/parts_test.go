package objstore

import (
	"errors"
	"reflect"
	"slices"
	"syscall"
	"testing"

	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// copyParts copies an object from one group to another in parts of so many blocks, up to the end of
// what has been laid; since is what the source was at before.
func copyParts(t *testing.T, from, to *Group, c *Copy, r Range, last bool) {
	t.Helper()
	for {
		u, more, err := from.Part(c.o.key, r)
		if err != nil {
			t.Fatal(err)
		}
		r.After = u.Versions[len(u.Versions)-1].Vid
		r.To = r.After
		have, _, err := to.Part(c.o.key, Range{After: u.Versions[0].Vid - 1, To: r.To, Blocks: 1 << 30, Unfinished: true})
		if err != nil && !errors.Is(err, ErrDamaged) {
			t.Fatal(err)
		}
		r.To = vidMax
		for _, v := range u.Versions {
			for _, b := range v.Blocks {
				if b.State != Present {
					continue
				}
				if have != nil && slices.ContainsFunc(have.Versions, func(h UnitVersion) bool { return h.Vid == v.Vid && slices.Contains(h.Blocks, b) }) {
					c.Keep(v.Vid, int(b.Block))
					continue
				}
				data := make([]byte, BlockSize)
				if err := from.ReadSlotOf(c.o.key, v.Vid, int(b.Block), data); err != nil {
					t.Fatal(err)
				}
				if err := c.Put(v.Vid, int(b.Block), []uint32{b.CRC}, data); err != nil {
					t.Fatal(err)
				}
			}
		}
		if last && !more {
			err = c.Install(u)
		} else {
			err = c.Lay(u)
		}
		if err != nil {
			t.Fatal(err)
		}
		if !more {
			return
		}
	}
}

// TestCopyInParts copies an object that changes meanwhile, over an older copy of it, with a restart
// of either kind in between: at its end the copy is the object, in the store and after a replay.
func TestCopyInParts(t *testing.T) {
	for _, restart := range []string{"none", "replay", "checkpoint"} {
		t.Run(restart, func(t *testing.T) {
			const versions = 40
			key := MakeKey(1, 0)
			from := openNew(t, testConfig(t)).Group(1)
			cfg := testConfig(t)
			s := openNew(t, cfg)
			to := s.Group(1)
			for v := Vid(1); v <= versions; v++ {
				e := Entry{Kind: KindWrite, Key: key, Vid: v, Gen: uint64(v), First: uint16(v), Data: fill(uint64(v), 3)}
				stage(t, from, e)
				if v%3 == 0 { // an older copy, of which some is equal
					e.Data = append(fill(uint64(v), 2), fill(99, 1)...)
					stage(t, to, e)
				}
			}
			if err := to.SetSyncing(); err != nil {
				t.Fatal(err)
			}
			since := from.VersionOf(key).LSN
			c, err := to.NewCopy(key)
			if err != nil {
				t.Fatal(err)
			}
			copyParts(t, from, to, c, Range{To: vidMax, Blocks: 20}, false)
			var bad *BlockError
			if err := to.Read(key, []VidGen{{5, 5}}, 5, 1, make([]byte, BlockSize), nil, false); !errors.As(err, &bad) || !errors.Is(err, ErrDamaged) {
				t.Fatalf("a read of a part of an object: %v", err)
			}
			if _, err := to.Unit(key); !errors.Is(err, ErrDamaged) {
				t.Fatalf("a look at a part of an object: %v", err)
			}
			if restart != "none" {
				if restart == "checkpoint" {
					if err := s.Checkpoint(); err != nil {
						t.Fatal(err)
					}
				}
				if err := s.Commit(); err != nil {
					t.Fatal(err)
				}
				abandonStore(s)
				s = reopen(t, cfg)
				to = s.Group(1)
				if _, _, err := to.Part(key, Range{To: vidMax, Blocks: 20, Unfinished: true}); !errors.Is(err, ErrDamaged) {
					t.Fatalf("a part of an object after a restart: %v", err)
				}
				if c, err = to.NewCopy(key); err != nil {
					t.Fatal(err)
				}
				copyParts(t, from, to, c, Range{To: vidMax, Blocks: 20}, false)
			}

			stage(t, from, Entry{Kind: KindWrite, Key: key, Vid: versions, Gen: versions, First: 100, Data: fill(7, 2)})
			stage(t, from, Entry{Kind: KindMerge, Key: key, Vid: 10, Gen: 10, Into: 11, IntoGen: 11})
			stage(t, from, Entry{Kind: KindDelete, Key: key, Vid: 20, Gen: 20})
			u, more, err := from.Part(key, Range{To: vidMax, Since: since, Blocks: 20})
			if err != nil || more || len(u.Versions) != versions-2 {
				t.Fatalf("what changed: %v, more: %v, %+v", err, more, u)
			}
			for _, v := range u.Versions {
				if v.Same != (v.Vid != 11 && v.Vid != versions) {
					t.Errorf("version %d: same is %v", v.Vid, v.Same)
				}
			}
			copyParts(t, from, to, c, Range{To: vidMax, Since: since, Blocks: 20}, true)

			same := func(when string) {
				t.Helper()
				want, err := from.Unit(key)
				if err != nil {
					t.Fatal(err)
				}
				if got, err := to.Unit(key); err != nil || !reflect.DeepEqual(got, want) {
					t.Fatalf("%s: %v\n%+v, not\n%+v", when, err, got, want)
				}
				data, copied := make([]byte, BlockSize), make([]byte, BlockSize)
				for _, v := range want.Versions {
					for _, b := range v.Blocks {
						if err := errors.Join(from.ReadSlotOf(key, v.Vid, int(b.Block), data), to.ReadSlotOf(key, v.Vid, int(b.Block), copied)); err != nil || !slices.Equal(data, copied) {
							t.Fatalf("%s: block %d of version %d: %v", when, b.Block, v.Vid, err)
						}
					}
					if a, b := from.Used(v.Vid), to.Used(v.Vid); a != b {
						t.Errorf("%s: version %d uses %+v, not %+v", when, v.Vid, b, a)
					}
				}
				if to.Damaged() || s.Metrics().ObjectsDamaged != 0 {
					t.Errorf("%s: an object counts as damaged", when)
				}
			}
			same("installed")
			if err := s.Commit(); err != nil {
				t.Fatal(err)
			}
			abandonStore(s)
			s = reopen(t, cfg)
			to = s.Group(1)
			same("after a replay")
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			s = reopen(t, cfg)
			to = s.Group(1)
			same("after a checkpoint")
		})
	}
}

// TestPartOfAnotherCopy: once another copy of an object was begun or has ended, the one before it
// changes nothing any more.
func TestPartOfAnotherCopy(t *testing.T) {
	key := MakeKey(1, 0)
	g := openNew(t, testConfig(t)).Group(1)
	part := &Unit{Key: key, Version: Number{1, 1}, Versions: []UnitVersion{{Vid: 1, Gen: 1, Blocks: []UnitBlock{{Block: 1, State: Zero}}}}}
	begin := func() *Copy {
		c, err := g.NewCopy(key)
		if err == nil {
			err = c.Lay(part)
		}
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	first, second := begin(), begin()
	refused := func(c *Copy) {
		t.Helper()
		if err := c.Lay(part); !errors.Is(err, ErrStale) {
			t.Errorf("a part: %v", err)
		}
		if err := c.Install(part); !errors.Is(err, ErrStale) {
			t.Errorf("the end: %v", err)
		}
	}
	refused(first)
	if err := second.Install(&Unit{Key: key, Version: Number{1, 2}, Versions: []UnitVersion{{Vid: 1, Gen: 1, Same: true}}}); err != nil {
		t.Fatal(err)
	}
	refused(first)
	first.Abort()
	if v := g.VersionOf(key); v != (Number{1, 2}) || g.Damaged() {
		t.Errorf("at %v, damaged: %v", v, g.Damaged())
	}
}

// TestTenThousandVersions: an object with so many is too long for a record of the journal, and is
// copied in parts. Then it is written, read and collected like any other.
func TestTenThousandVersions(t *testing.T) {
	tier.Slow(t)
	const versions = 10_000
	key := MakeKey(1, 0)
	open := func(seed uint64) *Group {
		cfg := simConfig(simfs.New(seed))
		cfg.SegmentBytes, cfg.JournalBytesMax = segmentBytesMin, 16<<20
		return openNew(t, cfg).Group(1)
	}
	from, to := open(1), open(2)
	var chain []VidGen
	data := fill(1, 1)
	for v := Vid(1); v <= versions; v++ {
		stage(t, from, Entry{Kind: KindWrite, Key: key, Vid: v, Gen: uint64(v), First: uint16(v % BlocksPerObject), Data: data})
		chain = append(chain, VidGen{v, uint64(v)})
	}
	slices.Reverse(chain)

	u, err := from.Unit(key)
	if err != nil {
		t.Fatal(err)
	}
	whole, err := to.NewCopy(key)
	if err != nil {
		t.Fatal(err)
	}
	for _, v := range u.Versions {
		if err := whole.Put(v.Vid, int(v.Blocks[0].Block), []uint32{v.Blocks[0].CRC}, data); err != nil {
			t.Fatal(err)
		}
	}
	if err := whole.Install(u); !errors.Is(err, syscall.EMSGSIZE) {
		t.Fatalf("installed at once: %v", err)
	}
	whole.Abort()

	c, err := to.NewCopy(key)
	if err != nil {
		t.Fatal(err)
	}
	copyParts(t, from, to, c, Range{To: vidMax, Blocks: 1000}, false)
	copyParts(t, from, to, c, Range{To: vidMax, Since: versions, Blocks: 1000}, true)
	if got, err := to.Unit(key); err != nil || !reflect.DeepEqual(got, u) {
		t.Fatalf("the copy differs: %v", err)
	}
	for b := range BlocksPerObject {
		wantRead(t, to, key, chain, b, data)
	}
	for v := Vid(1); v < versions; v++ { // all snapshots are deleted
		stage(t, to, Entry{Kind: KindMerge, Key: key, Vid: v, Gen: uint64(v), Into: v + 1, IntoGen: uint64(v + 1)})
	}
	for b := range BlocksPerObject {
		wantRead(t, to, key, chain[:1], b, data)
	}
	if got := to.Used(versions); got.Present != BlocksPerObject || got.Objects != 1 {
		t.Errorf("the last version uses %+v", got)
	}
}
