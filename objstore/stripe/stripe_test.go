package stripe

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"math/bits"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/reedsolomon"
)

var testName = Name{Key: 0x7c2b2500000011, Term: 3, N: 9}

// sampleBlocks mixes blocks of zeros, of text, of noise, and of noise with a short tail of zeros.
func sampleBlocks(n int) []byte {
	b := make([]byte, n*blockSize)
	noise := rand.NewChaCha8([32]byte{1})
	for i := range n {
		switch block := b[i*blockSize:][:blockSize]; i % 4 {
		case 0:
			noise.Read(block)
		case 1:
			var text []byte
			for len(text) < blockSize {
				text = fmt.Appendf(text, "line %d of block %d\n", noise.Uint64()%1000, i)
			}
			copy(block, text)
		case 2:
			noise.Read(block[:blockSize-300])
		}
	}
	return b
}

func crcsOf(blocks []byte) (crcs []uint32) {
	for b := range slices.Chunk(blocks, blockSize) {
		crcs = append(crcs, crc32.Checksum(b, castagnoli))
	}
	return crcs
}

func encode(t testing.TB, code Code, codec Codec, blocks []byte) (*Record, [][]byte) {
	t.Helper()
	r, shards, err := Encode(testName, code, codec, blocks)
	if err != nil {
		t.Fatal(err)
	}
	return r, shards
}

func fetchFrom(shards [][]byte) func(Range) ([]byte, error) {
	return func(at Range) ([]byte, error) {
		if shards[at.Shard] == nil {
			return nil, os.ErrNotExist
		}
		return shards[at.Shard][at.Off:][:at.Len], nil
	}
}

// spoil returns the shards with those in the set removed or, if rotten, changed in every byte.
func spoil(shards [][]byte, set uint, rotten bool) [][]byte {
	shards = slices.Clone(shards)
	for i, s := range shards {
		if set>>i&1 == 0 {
			continue
		}
		if shards[i] = nil; rotten {
			shards[i] = make([]byte, len(s))
			for k := range s {
				shards[i][k] = s[k] ^ byte(1+i)
			}
		}
	}
	return shards
}

// checkLoss reads all blocks, and rebuilds the shards in the set, without these.
func checkLoss(r *Record, shards [][]byte, blocks []byte, set uint, rotten bool) error {
	left, got := spoil(shards, set, rotten), make([]byte, len(blocks))
	if err := r.Read(0, got, crcsOf(blocks), fetchFrom(left)); err != nil || !bytes.Equal(got, blocks) {
		return fmt.Errorf("read: wrong bytes or %w", err)
	}
	for i := range shards {
		if set>>i&1 == 0 {
			continue
		}
		if b, err := r.Rebuild(left, i); err != nil || !bytes.Equal(b, shards[i]) {
			return fmt.Errorf("rebuild shard %d: wrong bytes or %w", i, err)
		}
	}
	return nil
}

func TestEverySetOfLostShards(t *testing.T) {
	for _, c := range []Code{{1, 0}, {1, 1}, {1, 2}, {2, 1}, {2, 3}, {3, 2}, {4, 2}, {8, 3}, {16, 1}} {
		blocks := sampleBlocks(2*c.K + 3)
		r, shards := encode(t, c, Zstd, blocks)
		for set := range uint(1) << c.Shards() {
			for _, rotten := range []bool{false, true} {
				switch lost := bits.OnesCount(set); {
				case lost <= c.M:
					if err := checkLoss(r, shards, blocks, set, rotten); err != nil {
						t.Fatalf("%v without %b, rotten %v: %v", c, set, rotten, err)
					}
				case lost == c.M+1 && set&1 != 0: // shard 0 surely has data
					err := r.Read(0, make([]byte, len(blocks)), crcsOf(blocks), fetchFrom(spoil(shards, set, rotten)))
					_, rebuildErr := r.Rebuild(spoil(shards, set, rotten), 0)
					if !errors.Is(err, ErrTooFew) || !errors.Is(rebuildErr, ErrTooFew) || !strings.Contains(err.Error(), "shard 0: ") {
						t.Fatalf("%v without %b, rotten %v: %v; %v", c, set, rotten, err, rebuildErr)
					}
				}
			}
		}
	}
}

func TestWidestAndLargestStripe(t *testing.T) {
	blocks := sampleBlocks(BlocksMax)
	r, shards := encode(t, Code{kMax, mMax}, Zstd, blocks)
	parsed, err := ParseRecord(r.Marshal())
	if err != nil || !reflect.DeepEqual(parsed, r) {
		t.Fatalf("the record differs, or %v", err)
	}
	if err := checkLoss(r, shards, blocks, 1<<mMax-1, false); err != nil {
		t.Fatal(err)
	}
}

func TestEveryRunReadsItsOwnBytes(t *testing.T) {
	blocks := sampleBlocks(14)
	crcs := crcsOf(blocks)
	for _, codec := range []Codec{Raw, Zstd} {
		r, shards := encode(t, Code{4, 2}, codec, blocks)
		for place := range r.Blocks() {
			for end := place + 1; end <= r.Blocks(); end++ {
				fetched, got := 0, make([]byte, (end-place)*blockSize)
				err := r.Read(place, got, crcs[place:end], func(at Range) ([]byte, error) {
					fetched += at.Len
					return fetchFrom(shards)(at)
				})
				if err != nil || !bytes.Equal(got, blocks[place*blockSize:end*blockSize]) || fetched != sum(r.Lengths[place:end]) {
					t.Fatalf("%v, places %d to %d: fetched %d bytes, %v", codec, place, end, fetched, err)
				}
			}
		}
		if err := r.Read(13, make([]byte, 2*blockSize), crcs[:2], fetchFrom(shards)); !errors.Is(err, errFormat) {
			t.Errorf("a read beyond the last place: %v", err)
		}
	}
}

func TestBlocksThatGainLittleStayRaw(t *testing.T) {
	blocks := sampleBlocks(4)
	r, _ := encode(t, Code{2, 1}, Zstd, blocks)
	if l := r.Lengths; l[0] != blockSize || l[1] > blockSize/2 || l[2] != blockSize || l[3] > 32 {
		t.Errorf("lengths of noise, text, mostly noise and zeros: %v", l)
	}
	p := newPacker(Zstd)
	if p.addIfSmaller(blocks) || !p.addIfSmaller(blocks[blockSize:]) || p.Len() != 1 || newPacker(Raw).addIfSmaller(blocks[blockSize:]) {
		t.Error("AddIfSmaller takes the wrong blocks")
	}
}

// TestE5WrongBlockIsRefused: shards that match their record, but hold another block.
func TestE5WrongBlockIsRefused(t *testing.T) {
	blocks := sampleBlocks(4)
	r, shards := encode(t, Code{2, 1}, Zstd, blocks)
	for place := range 3 {
		if err := r.Read(place, make([]byte, blockSize), crcsOf(blocks)[3:], fetchFrom(shards)); !errors.Is(err, ErrCorrupt) {
			t.Errorf("place %d: %v", place, err)
		}
	}
}

// TestE2VerifyDecodesThroughParity: a bug makes a wrong shard, and the record has its hash.
func TestE2VerifyDecodesThroughParity(t *testing.T) {
	blocks := sampleBlocks(20)
	for _, c := range []Code{{1, 0}, {1, 2}, {2, 3}, {4, 2}} {
		r, shards := encode(t, c, Zstd, blocks)
		fewest := spoil(shards, 1<<min(c.K, c.M)-1, false)
		if err := errors.Join(r.Verify(shards, blocks), r.Verify(fewest, blocks)); err != nil {
			t.Fatalf("%v: %v", c, err)
		}
		if err := r.Verify(spoil(shards, 1<<(c.Shards()-1), false), blocks); !errors.Is(err, ErrTooFew) {
			t.Errorf("%v without its last shard: %v", c, err)
		}
		if err := r.Verify(shards, slices.Concat(blocks[blockSize:], blocks[:blockSize])); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%v with other blocks: %v", c, err)
		}
		for i := range shards {
			wrong, record := spoil(shards, 1<<i, true), *r
			record.Hashes = slices.Clone(r.Hashes)
			record.Hashes[i] = Hash(wrong[i])
			if err := record.Verify(wrong, blocks); !errors.Is(err, ErrCorrupt) {
				t.Errorf("%v with a wrong shard %d: %v", c, i, err)
			}
		}
	}
}

func TestBadArguments(t *testing.T) {
	for _, x := range []struct {
		code  Code
		codec Codec
		bytes int
	}{
		{Code{0, 1}, Raw, blockSize}, {Code{2, 0}, Raw, blockSize}, {Code{kMax + 1, 1}, Raw, blockSize}, {Code{2, mMax + 1}, Raw, blockSize},
		{Code{2, 1}, codecEnd, blockSize}, {Code{2, 1}, Raw, 0}, {Code{2, 1}, Raw, 100}, {Code{2, 1}, Raw, (BlocksMax + 1) * blockSize},
	} {
		if _, _, err := Encode(testName, x.code, x.codec, make([]byte, x.bytes)); !errors.Is(err, errFormat) {
			t.Errorf("%+v: %v", x, err)
		}
	}
	if _, err := (Code{2, 1}).Reconstruct([][]byte{nil, {1}, {1, 2}}, 0); !errors.Is(err, errFormat) {
		t.Errorf("parts of different lengths: %v", err)
	}
}

func TestPositions(t *testing.T) {
	for _, n := range []uint64{0, 1, 5, 6, 1<<64 - 1} {
		for shard := range 6 {
			name := Name{N: n}
			if p := name.Position(shard, 6); p != (shard+int(n%6))%6 || name.ShardAt(p, 6) != shard {
				t.Errorf("N %d: shard %d is at %d", n, shard, p)
			}
		}
	}
}

var addFixed = flag.Bool("stripe.add", false, "write the files of testdata that do not exist")

// fixedStripe reads a file of testdata: a record, and then all shards.
func fixedStripe(t *testing.T, c Code, codec Codec, blocks []byte) (*Record, [][]byte) {
	name := filepath.Join("testdata", fmt.Sprintf("format1-%d-%d-%v", c.K, c.M, codec))
	b, err := os.ReadFile(name)
	if errors.Is(err, os.ErrNotExist) && *addFixed {
		r, shards := encode(t, c, codec, blocks)
		b = append(r.Marshal(), slices.Concat(shards...)...)
		err = os.WriteFile(name, b, 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
	r, err := ParseRecord(b[:recordSize])
	if err != nil || r.Name != testName || r.Code != c || r.Codec != codec || len(b) != recordSize+r.StoredSize() {
		t.Fatalf("%s: %+v, %v", name, r, err)
	}
	return r, slices.Collect(slices.Chunk(b[recordSize:], r.ShardSize()))
}

// TestFixedShardsDecode reads stripes that were written once, with the vector code of the erasure
// code and without. `go test -tags noasm` also leaves out that of zstd.
func TestFixedShardsDecode(t *testing.T) {
	plain := []reedsolomon.Option{
		reedsolomon.WithSSE2(false), reedsolomon.WithSSSE3(false), reedsolomon.WithAVX2(false), reedsolomon.WithAVX512(false),
		reedsolomon.WithGFNI(false), reedsolomon.WithAVXGFNI(false), reedsolomon.WithNEON(false), reedsolomon.WithSVE(false),
	}
	defer coders.Clear()
	for c, codec := range map[Code]Codec{{1, 2}: Zstd, {2, 1}: Raw, {4, 2}: Zstd, {8, 3}: Zstd} {
		blocks := sampleBlocks(2 * c.K)
		r, shards := fixedStripe(t, c, codec, blocks)
		for _, options := range [][]reedsolomon.Option{nil, plain} {
			coders.Store(c, c.newCoder(options...))
			for first := range c.K + 1 {
				if err := checkLoss(r, shards, blocks, (1<<c.M-1)<<first, false); err != nil {
					t.Errorf("%v without %d shards from %d on, %d options: %v", c, c.M, first, len(options), err)
				}
			}
		}
	}
}

// TestParityIsTheDocumentedCode computes the parity without the library.
func TestParityIsTheDocumentedCode(t *testing.T) {
	times := func(a, b byte) (p byte) {
		for ; b != 0; a, b = a<<1^0x1d*(a>>7), b>>1 {
			p ^= a * (b & 1)
		}
		return p
	}
	var inverse [256]byte
	for i := range 1 << 16 {
		if times(byte(i), byte(i>>8)) == 1 {
			inverse[byte(i)] = byte(i >> 8)
		}
	}
	for _, c := range []Code{{2, 1}, {4, 2}, {kMax, mMax}} {
		_, shards := encode(t, c, Raw, sampleBlocks(c.K))
		for r := c.K; r < c.Shards(); r++ {
			want := make([]byte, blockSize)
			for col, shard := range shards[:c.K] {
				for i, v := range shard {
					want[i] ^= times(v, inverse[r^col])
				}
			}
			if !bytes.Equal(shards[r], want) {
				t.Errorf("%v: shard %d differs", c, r)
			}
		}
	}
}

func FuzzParseRecord(f *testing.F) {
	for _, codec := range []Codec{Raw, Zstd} {
		r, _ := encode(f, Code{2, 1}, codec, sampleBlocks(5))
		f.Add(bytes.TrimRight(r.Marshal(), "\x00"))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		ParseRecord(b)
		b = append(b, zeros[:]...)[:recordSize]
		r, err := ParseRecord(b)
		if err != nil {
			return
		}
		if !bytes.Equal(r.Marshal(), b) {
			t.Fatalf("%+v marshals to other bytes", r)
		}
		for _, at := range r.Ranges(0, r.Blocks()) {
			if at.Shard >= r.Code.K || at.Off+at.Len > r.ShardSize() {
				t.Fatalf("%+v is outside the data of %+v", at, r)
			}
		}
	})
}

// FuzzUnpack: whatever a shard holds, a block is decoded within its own 4 KiB.
func FuzzUnpack(f *testing.F) {
	r, shards := encode(f, Code{1, 0}, Zstd, sampleBlocks(2)[blockSize:])
	f.Add(shards[0][:r.Lengths[0]])
	f.Add(newPacker(Zstd).zstd.EncodeAll(make([]byte, 2*blockSize), nil))
	f.Fuzz(func(t *testing.T, packed []byte) {
		dst := bytes.Repeat([]byte{7}, 2*blockSize)
		unpackBlock(packed[:min(len(packed), blockSize)], dst[:blockSize])
		if bytes.Count(dst[blockSize:], []byte{7}) != blockSize {
			t.Fatal("the next block was overwritten")
		}
	})
}
