package backup

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/klauspost/compress/zstd"

	"github.com/sheepdog-go/sheepdog/cluster/client"
)

// Merge makes one stream of a chain of them, oldest first: the last snapshot, since the base of the
// first. It holds one object in memory, however long the chain is. Every stream is read to its end
// and checked.
//
//	everything ─▶ monday ─▶ tuesday      monday goes:     everything ─▶ tuesday
func Merge(out io.Writer, chain []*Reader) (*Writer, error) {
	r, err := Join(chain)
	if err != nil {
		return nil, err
	}
	h := *r.Head
	w, err := NewWriter(out, &h)
	if err != nil {
		return nil, err
	}
	for {
		rec, err := r.next()
		if errors.Is(err, io.EOF) {
			return w, w.End()
		}
		if err == nil {
			err = w.object(rec.index, rec.body)
		}
		if err != nil {
			return nil, err
		}
		recycle(rec.body)
	}
}

// Join returns a Reader of the stream that Merge would write.
func Join(chain []*Reader) (*Reader, error) {
	if err := linked(chain); err != nil {
		return nil, err
	}
	h, first := *chain[len(chain)-1].Head, chain[0].Head
	h.Base, h.BaseName, h.BaseSize, h.Parent, h.Extra = first.Base, first.BaseName, first.BaseSize, first.Parent, 0
	m, err := newMerging(chain)
	return &Reader{Head: &h, joined: m}, err
}

// ErrShrunk says that streams can't be merged, because the disk became smaller and what lay behind
// its end is not zero in what they build on.
var ErrShrunk = errors.New("these backups cannot be merged, because the VDI was shrunk")

// linked says whether each stream continues the one before it.
func linked(chain []*Reader) error {
	for i, r := range chain {
		if i > 0 && r.Head.Base != chain[i-1].Head.Origin || !r.Head.Encryption.SameBlocks(chain[0].Head.Encryption) {
			return fmt.Errorf("the backup of %s does not continue that of %s", r.Head.Name(), chain[i-1].Head.Name())
		}
		if r.Head.Size < r.Head.BaseSize && chain[0].Head.Base != "" {
			return ErrShrunk
		}
	}
	return nil
}

// merging reads several streams side by side.
type merging struct {
	chain  []*Reader
	limits []uint64 // by stream: how many bytes of its disk the later ones still have
	layers layers
	enc    *zstd.Encoder
	dec    *zstd.Decoder
}

func newMerging(chain []*Reader) (*merging, error) {
	m := &merging{chain: chain, limits: make([]uint64, len(chain))}
	least := uint64(math.MaxUint64)
	for i := len(chain) - 1; i >= 0; i-- {
		least = min(least, chain[i].Head.storedSize())
		m.limits[i] = least
	}
	var err error
	if m.enc, err = newEncoder(1); err != nil {
		return nil, err
	}
	if m.dec, err = newDecoder(1); err != nil {
		m.enc.Close()
	}
	return m, err
}

// record returns the next object of the merged stream, or io.EOF.
func (m *merging) record() (*record, error) {
	for {
		index, more, err := m.next()
		if err != nil {
			return nil, err
		}
		if !more {
			return nil, io.EOF
		}
		if body, err := m.object(index); err != nil || body != nil {
			return &record{kind: kindObject, index: index, body: body}, err
		}
	}
}

// next is the least object that any stream holds. At the end every stream has ended as it should.
func (m *merging) next() (index uint32, more bool, err error) {
	for _, r := range m.chain {
		at, holds, err := r.peek()
		if err != nil {
			return 0, false, r.fail(err)
		}
		if holds && (!more || at < index) {
			index, more = at, true
		}
	}
	return index, more, nil
}

// object is what the streams together hold of an object, packed; nil: nothing.
func (m *merging) object(index uint32) ([]byte, error) {
	var holding []int // newest first
	for i := len(m.chain) - 1; i >= 0; i-- {
		at, holds, err := m.chain[i].peek()
		if err != nil {
			return nil, m.chain[i].fail(err)
		}
		if holds && at == index {
			holding = append(holding, i)
		}
	}
	for _, i := range holding {
		r := m.chain[i]
		rec, err := r.next()
		if err != nil {
			return nil, r.fail(err)
		}
		if rec.index != index {
			return nil, r.fail(fmt.Errorf("%w: found object %d in place of %d", ErrDamaged, rec.index, index))
		}
		whole := m.limits[i] == r.Head.storedSize() || uint64(index+1)*client.ObjectSize <= m.limits[i]
		if len(holding) == 1 && whole && r.Head.Extra == 0 {
			return rec.body, nil
		}
		c, err := unpack(m.dec, index, rec.body, r.Head)
		if err != nil {
			return nil, r.fail(err)
		}
		m.layers.beneath(c, m.limits[i])
		recycle(rec.body)
		recycle(c.memory)
	}
	c := m.layers.drain(index)
	if len(c.runs) == 0 {
		return nil, nil
	}
	return c.pack(m.enc), nil
}

// layers are the changes of one object, of which the newest count.
type layers struct {
	blocks [blocksPerObject]layer
	data   [client.ObjectSize]byte
}

// layer is what is known of a block.
type layer uint8

const (
	unchanged layer = iota
	holdsZeros
	holdsBytes
)

// beneath adds older changes. Nothing of them lies behind the limit, a size of the disk.
func (l *layers) beneath(c *changed, limit uint64) {
	begin, rest := uint64(c.index)*client.ObjectSize, c.data
	for _, r := range c.runs {
		for b := r.first; b < r.first+r.blocks; b++ {
			var data []byte
			if r.data {
				data, rest = rest[:client.BlockSize], rest[client.BlockSize:]
			}
			at := uint64(b) * client.BlockSize
			switch {
			case begin+at >= limit || l.blocks[b] != unchanged:
			case r.data:
				l.blocks[b] = holdsBytes
				clear(l.data[at : at+client.BlockSize])
				copy(l.data[at:], data[:min(client.BlockSize, limit-begin-at)])
			default:
				l.blocks[b] = holdsZeros
			}
		}
	}
}

// drain returns all of it together, and begins anew.
func (l *layers) drain(index uint32) *changed {
	c := &changed{index: index}
	for i, is := range l.blocks {
		if is != unchanged {
			c.runs = appendRun(c.runs, run{uint16(i), 1, is == holdsBytes})
		}
	}
	c.data = make([]byte, 0, dataBlocks(c.runs)*client.BlockSize)
	for _, r := range c.runs {
		if r.data {
			c.data = append(c.data, l.data[int(r.first)*client.BlockSize:][:int(r.blocks)*client.BlockSize]...)
		}
	}
	l.blocks = [blocksPerObject]layer{}
	return c
}

// peek looks at the next record: whether it holds an object, and which. Only next checks it.
func (r *Reader) peek() (index uint32, holds bool, err error) {
	if r.ended {
		return 0, false, nil
	}
	b, err := r.in.Peek(recordBytes)
	if len(b) == recordBytes && le.Uint32(b) == kindObject {
		return le.Uint32(b[4:]), true, nil
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return 0, false, cut(err)
	}
	switch _, err := r.next(); {
	case errors.Is(err, io.EOF):
		return 0, false, nil
	case err != nil:
		return 0, false, err
	}
	return 0, false, fmt.Errorf("%w: a record is out of order", ErrDamaged)
}

// ReadHead reads the beginning of a stream.
func ReadHead(in io.Reader) (*Head, error) {
	r, err := NewReader(bufio.NewReader(in))
	if err != nil {
		return nil, err
	}
	return r.Head, nil
}

// Check reads a stream to its end and says whether it is good. Nothing may follow it.
func Check(in io.Reader) (*Head, error) { return check(in, true) }

// CheckRecords is Check without the SHA-256 of the whole stream, which takes most of the time. The
// checksums of the records still cover every byte. It is meant for a stream that was just written.
func CheckRecords(in io.Reader) (*Head, error) { return check(in, false) }

func check(in io.Reader, sum bool) (*Head, error) {
	r, err := NewReader(bufio.NewReaderSize(in, 64<<10))
	if err != nil {
		return nil, err
	}
	if !sum {
		r.sum = nil
	}
	if err := r.rest(); err != nil {
		return r.Head, err
	}
	if more, err := r.more(); err != nil || more {
		return r.Head, cmp.Or(err, fmt.Errorf("%w: a second backup follows its end", ErrDamaged))
	}
	return r.Head, nil
}
