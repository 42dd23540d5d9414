package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sync/atomic"

	"github.com/klauspost/compress/zstd"

	"github.com/sheepdog-go/sheepdog/cluster/client"
)

// Records gives random access to the stored records of a backup. It is safe for concurrent use.
type Records interface {
	// Holds reports whether an object has any record.
	Holds(ctx context.Context, index uint32) (bool, error)
	// Load returns the verified bodies of an object's records, newest first.
	Load(ctx context.Context, index uint32) ([][]byte, error)
}

// Layer is one backup of a chain.
type Layer struct {
	Head    *Head
	Records Records
}

// Image gives random access to the snapshot that a chain of backups holds. It is safe for
// concurrent use.
type Image struct {
	Head *Head

	chain  []Layer
	limits []uint64 // by layer: the smallest size that the VDI has had since
	dec    *zstd.Decoder
}

// NewImage overlays a chain of backups, given oldest first. The first one must be a full backup.
func NewImage(chain []Layer) (*Image, error) {
	if len(chain) == 0 {
		return nil, errors.New("an image needs at least one backup")
	}
	m := &Image{Head: chain[len(chain)-1].Head, chain: chain, limits: make([]uint64, len(chain))}
	least := uint64(math.MaxUint64)
	for i, l := range slices.Backward(chain) {
		base := ""
		if i > 0 {
			base = chain[i-1].Head.Origin
		}
		if l.Head.Base != base || !l.Head.Encryption.SameBlocks(m.Head.Encryption) {
			return nil, fmt.Errorf("the backup of %s needs the backup of %s", l.Head.Name(), l.Head.BaseName)
		}
		least = min(least, l.Head.storedSize())
		m.limits[i] = least
	}
	var err error
	m.dec, err = newDecoder(inFlight)
	return m, err
}

// Close frees the image's memory. It does not close the layers.
func (m *Image) Close() { m.dec.Close() }

// Holds reports whether an object may contain data. Otherwise it reads as zeros.
func (m *Image) Holds(ctx context.Context, index uint32) (bool, error) {
	for i, l := range m.chain {
		if uint64(index)*client.ObjectSize >= m.limits[i] {
			continue
		}
		if holds, err := l.Records.Holds(ctx, index); holds || err != nil {
			return holds, err
		}
	}
	return false, nil
}

// Object returns the client.ObjectSize bytes of an object, as the cluster stored them: those of an
// encrypted VDI are ciphertext.
func (m *Image) Object(ctx context.Context, index uint32) ([]byte, error) {
	merged, err := m.overlay(ctx, index, 0)
	if err != nil {
		return nil, err
	}
	return merged.data[:], nil
}

// overlay merges an object's records of the layers from oldest on.
func (m *Image) overlay(ctx context.Context, index uint32, oldest int) (*layers, error) {
	merged := new(layers)
	for i, l := range slices.Backward(m.chain) {
		if i < oldest || !slices.Contains(merged.blocks[:blocksIn(m.limits[i], index)], unchanged) {
			break
		}
		bodies, err := l.Records.Load(ctx, index)
		if err == nil {
			err = merged.addRecords(m.dec, index, bodies, l.Head, m.limits[i])
		}
		if err != nil {
			return nil, err
		}
	}
	return merged, nil
}

// streamRecords are the records of a stream in a file.
type streamRecords struct {
	file   io.ReaderAt
	places []*recordPlace // sorted by index
}

type recordPlace struct {
	index    uint32
	offset   int64
	verified atomic.Bool
}

// IndexStream finds the records of a stream by reading their headers. Each record's checksum is
// verified when it is loaded.
func IndexStream(ctx context.Context, file io.ReaderAt) (Layer, error) {
	h, err := ReadHead(io.NewSectionReader(file, 0, math.MaxInt64))
	if err != nil {
		return Layer{}, err
	}
	s := &streamRecords{file: file}
	var header [recordBytes]byte
	for offset := int64(prefaceBytes); ctx.Err() == nil; offset += recordBytes + int64(le.Uint32(header[8:])) {
		if _, err := file.ReadAt(header[:], offset); err != nil {
			return Layer{}, cut(err)
		}
		kind, index, n := le.Uint32(header[:]), le.Uint32(header[4:]), len(s.places)
		switch {
		case offset == int64(prefaceBytes): // the head
		case kind == kindObject && blocksIn(h.Size, index) > 0 && (n == 0 || index > s.places[n-1].index):
			s.places = append(s.places, &recordPlace{index: index, offset: offset})
		case kind == kindEnd:
			return Layer{Head: h, Records: s}, s.checkEnd(offset)
		default:
			return Layer{}, fmt.Errorf("%w: unexpected record at byte %d", ErrDamaged, offset)
		}
	}
	return Layer{}, context.Cause(ctx)
}

func (s *streamRecords) read(offset int64) (*record, error) {
	return readRecord(io.NewSectionReader(s.file, offset, math.MaxInt64-offset))
}

func (s *streamRecords) checkEnd(offset int64) error {
	end, err := s.read(offset)
	if err == nil && (len(end.body) != endBytes || le.Uint64(end.body) != uint64(len(s.places))) {
		err = fmt.Errorf("%w: records are missing", ErrDamaged)
	}
	return err
}

// find returns the record of an object, or nil. The index in a header is verified only together
// with its body, and a damaged one would turn an object into a hole. So before find reports a hole,
// it verifies the records on both sides, which are the only ones that could belong there.
func (s *streamRecords) find(index uint32) (*recordPlace, error) {
	i, found := slices.BinarySearchFunc(s.places, index, func(p *recordPlace, index uint32) int { return cmp.Compare(p.index, index) })
	if found {
		return s.places[i], nil
	}
	for n := max(i-1, 0); n < min(i+1, len(s.places)); n++ {
		if p := s.places[n]; !p.verified.Load() {
			if _, err := s.load(p); err != nil {
				return nil, err
			}
		}
	}
	return nil, nil
}

func (s *streamRecords) load(p *recordPlace) ([]byte, error) {
	r, err := s.read(p.offset)
	if err != nil {
		return nil, fmt.Errorf("record at byte %d: %w", p.offset, err)
	}
	p.verified.Store(true)
	return r.body, nil
}

func (s *streamRecords) Holds(_ context.Context, index uint32) (bool, error) {
	p, err := s.find(index)
	return p != nil, err
}

func (s *streamRecords) Load(_ context.Context, index uint32) ([][]byte, error) {
	p, err := s.find(index)
	if p == nil {
		return nil, err
	}
	body, err := s.load(p)
	return [][]byte{body}, err
}
