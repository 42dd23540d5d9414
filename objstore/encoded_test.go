package objstore

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/sheepdog-go/sheepdog/objstore/stripe"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

// stripeRig encodes blocks of one object, and keeps the shards in memory.
type stripeRig struct {
	*testing.T
	cfg    Config
	s      *Store
	g      *Group
	shards map[stripe.Name][][]byte
}

var (
	stripeKey   = MakeKey(5, 7)
	stripeChain = []VidGen{{6, 60}, {5, 50}}
)

func newStripeRig(t *testing.T, cfg Config) *stripeRig {
	r := &stripeRig{T: t, cfg: cfg, s: openNew(t, cfg), shards: map[stripe.Name][][]byte{}}
	r.s.SetLevel(annexLevel)
	r.g = r.s.Group(1)
	t.Cleanup(func() { r.s.Close() })
	return r
}

func simStripeRig(t *testing.T) *stripeRig { return newStripeRig(t, simConfig(simfs.New(1))) }

func (r *stripeRig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *stripeRig) restart() {
	r.Helper()
	r.must(r.s.Close())
	r.s = reopen(r, r.cfg)
	r.g = r.s.Group(1)
}

func (r *stripeRig) write(vid Vid, first int, data []byte) {
	r.Helper()
	stage(r, r.g, Entry{Kind: KindWrite, Key: stripeKey, Vid: vid, Gen: 10 * uint64(vid), First: uint16(first), Data: data})
}

// entries makes a stripe of data, and returns the entries for its record and for its blocks.
func (r *stripeRig) entries(index int, vid Vid, first int, data []byte) (record, blocks Entry) {
	r.Helper()
	name := stripe.Name{Key: uint64(stripeKey), Term: 1, N: uint64(len(r.shards))}
	rec, shards, err := stripe.Encode(name, stripe.Code{K: 2, M: 1}, stripe.Raw, data)
	r.must(err)
	r.shards[name] = shards
	record = Entry{Kind: KindWrite, Key: stripeKey, Vid: RecordVid, First: uint16(index), Count: 1, Data: rec.Marshal()}
	record.SumData()
	blocks = Entry{Kind: KindEncoded, Key: stripeKey, Vid: vid, Gen: 10 * uint64(vid), First: uint16(first), Count: uint16(rec.Blocks()),
		Data: data, Encoded: MakePointer(index, 0, rec)}
	blocks.SumData()
	blocks.Data = nil
	return record, blocks
}

func (r *stripeRig) encode(index int, vid Vid, first int, data []byte) {
	r.Helper()
	record, blocks := r.entries(index, vid, first, data)
	stage(r, r.g, record)
	stage(r, r.g, blocks)
}

func freeRecord(index int) Entry {
	return Entry{Kind: KindFree, Key: stripeKey, Vid: RecordVid, First: uint16(index), Count: 1}
}

// refuses wants an error, and nothing changed.
func (r *stripeRig) refuses(e Entry, want error) {
	r.Helper()
	last, version := r.g.Last(), r.g.VersionOf(stripeKey)
	e.Number = Number{1, last.LSN + 1}
	if err := r.g.Stage(&e); !errors.Is(err, want) || r.g.Last() != last || r.g.VersionOf(stripeKey) != version {
		r.Errorf("%v of vid %x blocks %d+%d: %v, want %v", e.Kind, e.Vid, e.First, e.Count, err, want)
	}
}

// holds reads blocks as a replica would.
func (r *stripeRig) holds(first int, want []byte) {
	r.Helper()
	got, crcs := make([]byte, len(want)), make([]uint32, len(want)/BlockSize)
	runs, err := r.g.ReadAround(stripeKey, stripeChain, first, len(crcs), got, crcs, false)
	r.must(err)
	for _, run := range runs {
		r.must(run.Record.Read(run.Place, got[(run.First-first)*BlockSize:], run.CRCs, func(at stripe.Range) ([]byte, error) {
			return r.shards[run.Record.Name][at.Shard][at.Off:][:at.Len], nil
		}))
	}
	e := Entry{Data: want}
	if e.SumData(); !bytes.Equal(got, want) || !slices.Equal(crcs, e.CRCs) {
		r.Fatalf("blocks from %d on have wrong bytes or checksums", first)
	}
}

func (r *stripeRig) extents() (list []string) {
	r.must(r.g.Extents(stripeKey, stripeChain, 0, BlocksPerObject, func(first, count int, st State, vid Vid) {
		list = append(list, fmt.Sprint(first, count, st, vid))
	}))
	return list
}

func TestRule29EncodedBlocksNeverReadAsZeros(t *testing.T) {
	r := simStripeRig(t)
	data := fill(1, 50)
	r.write(5, 2, data)
	r.write(6, 10, fill(2, 1))
	extents := r.extents()
	r.encode(3, 5, 2, data)
	want := slices.Concat(make([]byte, 2*BlockSize), data, make([]byte, BlockSize))
	copy(want[10*BlockSize:], fill(2, 1))
	for range 2 {
		r.holds(0, want)
		buf := make([]byte, len(want))
		_, tryErr := r.g.TryRead(stripeKey, stripeChain, 2, 1, buf)
		for i, err := range []error{
			tryErr, r.g.Read(stripeKey, stripeChain, 2, 1, buf, nil, false), r.g.Read(stripeKey, stripeChain, 0, 53, buf, nil, false),
			r.g.ReadSlotOf(stripeKey, 5, 10, buf), r.g.ReadSlotsOf(stripeKey, 5, 40, 4, buf, nil),
		} {
			if !errors.Is(err, ErrEncoded) || errors.As(err, new(*BlockError)) {
				t.Errorf("read %d: %v", i, err)
			}
		}
		wantRead(t, r.g, stripeKey, stripeChain, 10, fill(2, 1))
		if empty, err := r.g.Empty(stripeKey, stripeChain, 2, 1); empty || err != nil || !slices.Equal(r.extents(), extents) {
			t.Errorf("empty %v, %v; extents %q, before %q", empty, err, r.extents(), extents)
		}
		if got := r.g.Totals(); got != (Totals{Plain: BlockSize, Encoded: 50 * BlockSize, Packed: 50 * BlockSize, Records: 1}) || r.s.DataBytes() != 2*BlockSize {
			t.Errorf("totals %+v, %d bytes of data", got, r.s.DataBytes())
		}
		layers, err := r.g.Layers(stripeKey)
		if err != nil || len(layers) != 2 || !slices.Equal(r.g.Vids(stripeKey), []Vid{5, 6}) {
			t.Errorf("layers %v, %v; vids %v", layers, err, r.g.Vids(stripeKey))
		}
		for vid := range r.g.UsedAll {
			if vid == RecordVid {
				t.Error("the records count as a VDI")
			}
		}
		r.restart()
		if _, err := r.g.ReadAround(stripeKey, stripeChain, 2, 1, buf, nil, true); err != ErrWouldBlock {
			t.Errorf("without tables in memory: %v", err)
		}
	}
}

// A checkpoint punches the slot between a read's look-up and its access to the file.
func TestRule29EncodedWhileItIsRead(t *testing.T) {
	r := simStripeRig(t)
	r.write(5, 0, fill(1, 20))
	r.must(r.s.Checkpoint())
	p := piece{g: r.g, key: stripeKey, chain: stripeChain, count: 2}
	r.must(p.lookup())
	defer p.f.release()
	r.encode(0, 5, 0, fill(1, 20))
	r.must(r.s.Checkpoint())
	if err := p.fill(make([]byte, 2*BlockSize), nil); !errors.Is(err, ErrEncoded) {
		t.Fatalf("the read gives %v", err)
	}
}

func TestRule29StripeNumberIsUsedAgain(t *testing.T) {
	r := simStripeRig(t)
	r.write(5, 0, fill(1, 4))
	r.encode(0, 5, 0, fill(1, 4))
	runs, err := r.g.findEncoded(stripeKey, stripeChain, 0, 4, false)
	r.must(err)
	r.write(5, 0, fill(2, 4))
	stage(t, r.g, freeRecord(0))
	r.encode(0, 5, 0, fill(2, 4))
	if err := r.g.addRecords(stripeKey, runs, false); err != errMoved {
		t.Fatalf("old pointers get a new record: %v", err)
	}
	r.holds(0, fill(2, 4))
}

// Blocks go back and forth between slots and stripes, whose two numbers are used by turns.
func TestRule29ReadsBesideEncoding(t *testing.T) {
	r := simStripeRig(t)
	data := fill(1, 40)
	r.write(5, 0, data)
	var firsts sync.Map // by a stripe's name, the block at its place 0
	var done atomic.Bool
	var readers sync.WaitGroup
	defer readers.Wait()
	defer done.Store(true)
	for range 3 {
		readers.Go(func() {
			for got := make([]byte, len(data)); !done.Load(); clear(got) {
				runs, err := r.g.ReadAround(stripeKey, stripeChain, 0, 40, got, nil, false)
				for _, run := range runs {
					first, _ := firsts.Load(run.Record.Name)
					copy(got[run.First*BlockSize:][:len(run.CRCs)*BlockSize], data[(first.(int)+run.Place)*BlockSize:])
				}
				if !errors.Is(err, ErrStale) && (err != nil || !bytes.Equal(got, data)) {
					t.Errorf("wrong bytes or %v", err)
					return
				}
			}
		})
	}
	for round := range 100 {
		first := round % 7
		record, blocks := r.entries(round%2, 5, first, data[first*BlockSize:])
		firsts.Store(stripe.Name{Key: uint64(stripeKey), Term: 1, N: uint64(round)}, first)
		stage(t, r.g, record)
		stage(t, r.g, blocks)
		r.write(5, 0, data[:(6+round%5*6)*BlockSize])
		stage(t, r.g, freeRecord(1-round%2))
		if round%4 == 0 {
			r.must(r.s.Checkpoint())
		}
	}
}

func TestRule30RecordOutlivesItsPointers(t *testing.T) {
	r := simStripeRig(t)
	data := fill(1, 4)
	for vid := Vid(1); vid <= 5; vid++ { // so many that there is an index, and tables are read one by one
		r.write(vid, 0, data)
	}
	record, blocks := r.entries(2, 5, 0, data)
	other, _ := r.entries(2, 5, 0, fill(2, 4))
	stage(t, r.g, record)
	stage(t, r.g, blocks)
	stage(t, r.g, Entry{Kind: KindMerge, Key: stripeKey, Vid: 5, Gen: 50, Into: 6, IntoGen: 60})
	for _, e := range []Entry{freeRecord(2), other, {Kind: KindDelete, Key: stripeKey, Vid: RecordVid}} {
		r.restart()
		r.refuses(e, ErrStripeInUse)
	}
	stage(t, r.g, record) // a repair
	r.holds(0, data)

	r.write(7, 0, fill(2, 1))
	stage(t, r.g, Entry{Kind: KindTrim, Key: stripeKey, Vid: 6, Gen: 60, First: 1, Count: 3})
	s, err := r.g.Survey(stripeKey)
	if free, _ := s.FreeIndex(); err != nil || s.Plain != 17 || len(s.Stripes) != 1 || s.Stripes[0].Live != 1 || free != 0 || s.Version != r.g.Last() {
		t.Fatalf("survey %+v, %v", s, err)
	}
	for _, vid := range r.g.Vids(stripeKey) {
		stage(t, r.g, Entry{Kind: KindDelete, Key: stripeKey, Vid: vid, Gen: 10 * uint64(vid)})
	}
	stage(t, r.g, freeRecord(2))
	if r.restart(); r.g.Exists(stripeKey) || r.g.Totals() != (Totals{}) {
		t.Errorf("the object stays after its last record: %+v", r.g.Totals())
	}
}

func TestRule30OnlyTheEncodedBlockIsReplaced(t *testing.T) {
	r := simStripeRig(t)
	data := fill(1, 4)
	r.write(5, 0, data)
	record, blocks := r.entries(0, 5, 0, data)
	r.refuses(blocks, ErrStale) // no record yet
	stage(t, r.g, record)
	r.write(5, 3, fill(2, 1))
	r.refuses(blocks, ErrStale)
	for _, kind := range []EntryKind{KindZero, KindTrim} {
		stage(t, r.g, Entry{Kind: kind, Key: stripeKey, Vid: 5, Gen: 50, First: 3, Count: 1})
		r.refuses(blocks, ErrStale)
	}
	stage(t, r.g, Entry{Kind: KindBad, Key: stripeKey, Vid: 5, Gen: 50, First: 3, Count: 1})
	stage(t, r.g, blocks)
	r.holds(0, data)
}

func TestMalformedStripeEntries(t *testing.T) {
	r := simStripeRig(t)
	r.write(5, 0, fill(1, 2))
	record, blocks := r.entries(0, 5, 0, fill(1, 2))
	head := blocks.AppendHead(nil)
	if got, n, err := ParseHead(head); err != nil || n != blocks.headSize() || !reflect.DeepEqual(got, blocks) {
		t.Errorf("%+v parses as %+v, %v", blocks, got, err)
	}
	for _, x := range []struct {
		e      Entry
		change func(*Entry)
	}{
		{blocks, func(e *Entry) { e.Encoded = 0 }},
		{blocks, func(e *Entry) { e.Encoded += 1023 }},
		{blocks, func(e *Entry) { e.CRCs = nil }},
		{blocks, func(e *Entry) { e.Vid, e.Gen = RecordVid, 0 }},
		{blocks, func(e *Entry) { e.Kind = KindZero }},
		{record, func(e *Entry) { e.Gen = 1 }},
		{record, func(e *Entry) { e.Key++ }},
		{record, func(e *Entry) { e.Data = fill(1, 1); e.SumData() }},
		{freeRecord(0), func(e *Entry) { e.Kind = KindZero }},
		{Entry{Kind: KindMerge, Key: stripeKey, Vid: 5, Gen: 50}, func(e *Entry) { e.Into = RecordVid }},
	} {
		x.change(&x.e)
		r.refuses(x.e, ErrFormat)
	}
}

func TestNoStripesBelowLevel3(t *testing.T) {
	r := simStripeRig(t)
	r.write(5, 0, fill(1, 2))
	r.restart() // which forgets the level
	record, blocks := r.entries(0, 5, 0, fill(1, 2))
	r.refuses(record, ErrLevel)
	r.refuses(blocks, ErrLevel)
	c, err := r.g.NewCopy(stripeKey)
	r.must(err)
	defer c.Abort()
	if err := c.Install(encodedUnit()); !errors.Is(err, ErrLevel) {
		t.Errorf("install: %v", err)
	}
	if got := sampleUnit().Append(nil)[0]; got != unitFormat {
		t.Errorf("a unit without stripes has format %d", got)
	}
}

func encodedUnit() *Unit {
	return &Unit{Key: stripeKey, Version: Number{3, 4}, Versions: []UnitVersion{
		{Vid: 5, Gen: 50, Blocks: []UnitBlock{{0, Zero, 0, 0}, {7, Present, 9, cellEncoded | 5}, {8, Present, 9, 0}}},
		{Vid: RecordVid, Blocks: []UnitBlock{{0, Present, 3, 0}}},
	}}
}

func TestEncodedUnitRoundTrip(t *testing.T) {
	b := encodedUnit().Append(nil)
	if u, err := ParseUnit(b); err != nil || !reflect.DeepEqual(u, encodedUnit()) || b[0] != unitFormat2 {
		t.Fatalf("format %d: %+v, %v", b[0], u, err)
	}
	b[0] = unitFormat
	if _, err := ParseUnit(b); !errors.Is(err, ErrFormat) {
		t.Errorf("pointers in format 1: %v", err)
	}
}

// The source has the block in a slot. Keeping the target's pointer would drop its record under it.
func TestRule30CopyKeepsNoPointer(t *testing.T) {
	r := simStripeRig(t)
	r.write(5, 0, fill(1, 1))
	plain, err := r.g.Unit(stripeKey)
	r.must(err)
	r.encode(0, 5, 0, fill(1, 1))
	c, err := r.g.NewCopy(stripeKey)
	r.must(err)
	defer c.Abort()
	c.Keep(5, 0)
	if err := c.Install(plain); !errors.Is(err, ErrStale) {
		t.Fatalf("install: %v", err)
	}
	r.holds(0, fill(1, 1))
}

func TestCorruptRecordIsFoundAndRepaired(t *testing.T) {
	r := newStripeRig(t, testConfig(t))
	r.write(5, 0, fill(1, 4))
	record, blocks := r.entries(9, 5, 0, fill(1, 4))
	stage(t, r.g, record)
	stage(t, r.g, blocks)
	r.must(r.s.Checkpoint())
	o := r.g.objectFrom(stripeKey)
	name, slot := r.s.objectName(o), o.t.recordCell(9).value()
	r.must(r.s.Close())

	var dump strings.Builder
	r.must(errors.Join(Dump(r.cfg, &dump), DumpObject(r.cfg, stripeKey, &dump)))
	for _, want := range []string{"4 of the blocks encoded", "blocks 0 to 3: encoded in stripe 9, places 0 to 3", "stripe 9: 0000000500000007.1.0, code 2:1, raw"} {
		if !strings.Contains(dump.String(), want) {
			t.Errorf("the dump lacks %q:\n%s", want, &dump)
		}
	}
	sum, err := Check(r.cfg, func(p Problem) { t.Error(p) })
	if err != nil || sum.EncodedBlocks != 4 || sum.Blocks != 1 {
		t.Errorf("check: %+v, %v", sum, err)
	}
	f, err := os.OpenFile(name, os.O_WRONLY, 0)
	r.must(err)
	_, err = f.WriteAt([]byte("corrupt"), int64(slot)*BlockSize+50)
	r.must(errors.Join(err, f.Close()))
	var problems string
	_, err = Check(r.cfg, func(p Problem) { problems += p.What + "\n" })
	if err != nil || !strings.Contains(problems, "4 encoded blocks are in stripe 9") {
		t.Errorf("check: %v, %q", err, problems)
	}

	r.s = reopen(t, r.cfg)
	r.g = r.s.Group(1)
	_, readErr := r.g.ReadAround(stripeKey, stripeChain, 0, 1, make([]byte, BlockSize), nil, false)
	_, listErr := r.g.Records(stripeKey)
	_, surveyErr := r.g.Survey(stripeKey)
	for _, err := range []error{readErr, listErr, surveyErr} {
		if bad, ok := errors.AsType[*BlockError](err); !ok || bad.Vid != RecordVid || bad.Block != 9 {
			t.Errorf("got %v, want the bad record", err)
		}
	}
	if r.s.scrubObject(r.g.objectFrom(stripeKey)); r.s.counters.scrubBad.Load() != 1 {
		t.Errorf("the scrub finds %d bad blocks", r.s.counters.scrubBad.Load())
	}
	stage(t, r.g, record)
	r.holds(0, fill(1, 4))
}

func TestEncodingReturnsSpace(t *testing.T) {
	r := newStripeRig(t, testConfig(t))
	data := fill(1, BlocksPerObject)
	r.write(5, 0, data)
	r.must(r.s.Checkpoint())
	r.encode(0, 5, 0, data)
	r.must(r.s.Checkpoint())
	var st syscall.Stat_t
	r.must(syscall.Stat(r.s.objectName(r.g.objectFrom(stripeKey)), &st))
	// the header, three table places, the record, and the file system's own blocks
	if used := st.Blocks * 512; used > 16*BlockSize {
		t.Errorf("the file takes %d bytes", used)
	}
	t.Logf("%d bytes", st.Blocks*512)
	r.holds(0, data)
	verify(t, r.s)
}
