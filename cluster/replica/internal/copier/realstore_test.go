package copier

import (
	"log/slog"
	"maps"
	"math"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

// pair gives a memObject and a group of the real store the same history.
type pair struct {
	t    *rapid.T
	fake *memObject
	real *objstore.Group
}

func (p *pair) must(err error) {
	if err != nil {
		p.t.Fatal(err)
	}
}

// entry changes the fake, and then stages the same entry.
func (p *pair) entry(t *rapid.T) {
	vid, block := objstore.Vid(rapid.IntRange(1, 3).Draw(t, "layer")), rapid.IntRange(0, 3).Draw(t, "block")
	e := objstore.Entry{Key: memKey, Vid: vid, Gen: p.fake.layers[vid].gen}
	kinds := []objstore.EntryKind{objstore.KindWrite, objstore.KindZero, objstore.KindTrim, objstore.KindBad, objstore.KindMerge, objstore.KindDelete}
	switch e.Kind = rapid.SampledFrom(kinds).Draw(t, "kind"); e.Kind {
	case objstore.KindDelete:
		p.fake.remove(vid)
	case objstore.KindMerge:
		e.Into = vid%3 + 1
		p.fake.merge(vid, e.Into)
		e.IntoGen = p.fake.layers[e.Into].gen
	case objstore.KindWrite:
		p.fake.write(vid, block, twinA)
		e.Gen, e.First, e.Count, e.Data = p.fake.layers[vid].gen, uint16(block), 1, samples[twinA].data
		e.SumData()
	default:
		states := map[objstore.EntryKind]objstore.State{objstore.KindZero: objstore.Zero, objstore.KindBad: objstore.Bad}
		p.fake.set(vid, block, memBlock{state: states[e.Kind]})
		e.Gen, e.First, e.Count = p.fake.layers[vid].gen, uint16(block), 1
	}
	e.Number = p.fake.last
	p.must(p.real.Stage(&e))
}

// takeover installs the object with a version that is ahead of the log.
func (p *pair) takeover(t *rapid.T) {
	u, _, err := p.real.Part(memKey, objstore.Range{To: math.MaxUint32, Blocks: math.MaxInt32, Ages: true})
	if p.must(err); u == nil {
		t.Skip("there is no object")
	}
	u.Version = objstore.Number{Term: p.fake.last.Term, LSN: p.fake.last.LSN + 3}
	cp, err := p.real.NewCopy(memKey)
	p.must(err)
	for _, v := range u.Versions {
		for _, bl := range v.Blocks {
			cp.Keep(v.Vid, int(bl.Block))
		}
	}
	p.must(cp.Install(u))
	p.fake.version = u.Version
	p.fake.replaceWith(p.fake)
	p.fake.takeOver()
	p.must(p.real.Stage(&objstore.Entry{Number: p.fake.last, Kind: objstore.KindNoop}))
}

// compare asks both for all that the proofs rest on.
func (p *pair) compare(t *rapid.T) {
	for since := range p.fake.last.LSN + 2 {
		r := objstore.Range{To: math.MaxUint32, Since: since, Blocks: 2}
		want, wantMore, err := p.real.Part(memKey, r)
		p.must(err)
		if got, more, _ := p.fake.Part(r); !reflect.DeepEqual(got, want) || more != wantMore {
			t.Fatalf("since %d, the fake describes %v, %v, and the store %v, %v", since, got, more, want, wantMore)
		}
		got, changed := p.fake.ChangedSince(since), p.real.ChangedSince(memKey, since)
		if (got == nil) != (changed == nil) || got != nil && *got != *changed {
			t.Fatalf("they differ in the changes since %d", since)
		}
	}
	for _, vid := range slices.Sorted(maps.Keys(p.fake.layers)) {
		want, err := p.real.Ages(memKey, vid)
		p.must(err)
		got, _ := p.fake.Ages(vid)
		for _, bl := range p.fake.layers[vid].describe() {
			if g, w := max(got.Written[bl.Block], got.Merged), max(want.Written[bl.Block], want.Merged); g != w {
				t.Fatalf("block %d of layer %d has the age %d in the fake, and %d in the store", bl.Block, vid, g, w)
			}
		}
	}
}

// The models are worth only as much as their fake.
func TestFakeAnswersLikeTheStore(t *testing.T) {
	cfg := objstore.Config{Dir: "/", FS: simfs.New(1), JournalBytesMax: 32 << 20, SegmentBytes: 1 << 20, ReserveBytes: 1 << 20,
		Logger: slog.New(slog.DiscardHandler)}
	if err := objstore.Create(cfg, objstore.Identity{Cluster: "test", Disk: "test"}); err != nil {
		t.Fatal(err)
	}
	store, err := objstore.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	id := objstore.GroupID(0)
	rapid.Check(t, func(t *rapid.T) {
		id++
		p := &pair{t: t, fake: newMemObject(), real: store.Group(id)}
		t.Repeat(map[string]func(*rapid.T){"entry": p.entry, "another entry": p.entry, "takeover": p.takeover, "": p.compare})
	})
}
