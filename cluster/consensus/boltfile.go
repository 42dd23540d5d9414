package consensus

import (
	"bytes"
	"encoding/binary"
	"hash/fnv"
	"io"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
)

// This file reads a bbolt database without bbolt. Only bbolt's two meta pages have checksums. On a
// damaged data page it panics, faults, recurses without end or skips entries, and on a damaged meta
// page it silently returns to the previous transaction. So bbolt gets only a file that passed here.
//
// All numbers are in the machine's byte order:
//
//	page      id 8 │ flags 2 │ elements 2 │ further pages 4 │ a meta, or the elements and their data
//	meta      magic 4 │ version 4 │ page size 4 │ flags 4 │ root page 8 │ sequence 8 │ freelist 8 │
//	          pages 8 │ transaction 8 │ FNV-1a of all that 8
//	branch    key's offset 4 │ key's size 4 │ page 8
//	leaf      flags 4 │ key's offset 4 │ key's size 4 │ value's size 4
//	bucket    root page 8 │ sequence 8 │ if the root page is 0: a leaf page
const (
	boltMagic   = 0xED0CDAED
	boltVersion = 2
	pageHead    = 16
	elementSize = 16
	bucketHead  = 16
	metaSize    = 64

	branchPage = 0x01
	leafPage   = 0x02
	metaPage   = 0x04
	bucketLeaf = 0x01 // flags of a leaf element whose value is a bucket

	boltDepthMax = 32 // no tree of 2⁶⁴ bytes is deeper
)

var native = binary.NativeEndian

// boltFile is the newest transaction of a bbolt database.
type boltFile struct {
	r        io.ReaderAt
	pageSize uint64
	pages    uint64
	root     uint64
	tx       uint64
	seen     map[uint64]bool // pages that were reached
	buckets  []string        // that were reached
}

// openBoltFile reads the meta pages. Both must be valid: nothing says which of them was the newer.
func openBoltFile(r io.ReaderAt, size int64) (*boltFile, error) {
	var newest *boltFile
	var offset uint64
	for id := range uint64(2) {
		b := make([]byte, pageHead+metaSize)
		if _, err := r.ReadAt(b, int64(offset)); err != nil {
			return nil, medium.Damaged("meta page %d cannot be read: %v", id, err)
		}
		m, sum := b[pageHead:], fnv.New64a()
		sum.Write(m[:metaSize-8])
		f := &boltFile{r: r, pageSize: uint64(native.Uint32(m[8:])), root: native.Uint64(m[16:]),
			pages: native.Uint64(m[40:]), tx: native.Uint64(m[48:]), seen: map[uint64]bool{}}
		if native.Uint64(b) != id || native.Uint16(b[8:]) != metaPage ||
			native.Uint32(m) != boltMagic || native.Uint32(m[4:]) != boltVersion ||
			native.Uint64(m[56:]) != sum.Sum64() || f.pageSize < 512 {
			return nil, medium.Damaged("meta page %d is not valid", id)
		}
		if newest == nil || f.tx > newest.tx {
			newest = f
		}
		offset = f.pageSize
	}
	if newest.pages > uint64(size)/newest.pageSize {
		return nil, medium.Damaged("it has %d bytes, too few for its %d pages", size, newest.pages)
	}
	return newest, nil
}

// visitor is given the elements of a bucket in order.
type visitor func(flags uint32, key, value []byte) error

// each calls visit for every key of every bucket.
func (f *boltFile) each(visit func(bucket string, key, value []byte) error) error {
	return f.walk(f.root, nil, 0, ascending(func(flags uint32, name, b []byte) error {
		f.buckets = append(f.buckets, string(name))
		if flags != bucketLeaf || len(b) < bucketHead {
			return medium.Damaged("%.20q is not a bucket", name)
		}
		inner := ascending(func(flags uint32, key, value []byte) error {
			if flags != 0 {
				return medium.Damaged("key %.20q has flags %#x", key, flags)
			}
			return visit(string(name), key, value)
		})
		if root := native.Uint64(b); root != 0 {
			return f.walk(root, nil, 0, inner)
		}
		if b = b[bucketHead:]; len(b) < pageHead || native.Uint16(b[8:]) != leafPage {
			return medium.Damaged("bucket %.20q has no page", name)
		}
		return f.elements(b, nil, 0, inner)
	}))
}

// ascending refuses keys that are out of order, which bbolt's searches would miss.
func ascending(visit visitor) visitor {
	var last []byte
	return func(flags uint32, key, value []byte) error {
		if bytes.Compare(last, key) >= 0 {
			return medium.Damaged("key %.20q follows key %.20q", key, last)
		}
		last = key
		return visit(flags, key, value)
	}
}

// walk visits the tree at a page. first is the key by which its parent knows it; nil: it is a root.
func (f *boltFile) walk(id uint64, first []byte, depth int, visit visitor) error {
	if id < 2 || id >= f.pages || depth > boltDepthMax {
		return medium.Damaged("it refers to page %d of %d", id, f.pages)
	}
	page := make([]byte, f.pageSize)
	if _, err := f.r.ReadAt(page, int64(id*f.pageSize)); err != nil {
		return medium.Damaged("page %d cannot be read: %v", id, err)
	}
	further := uint64(native.Uint32(page[12:]))
	if native.Uint64(page) != id || id+further >= f.pages {
		return medium.Damaged("page %d has a wrong header", id)
	}
	for p := id; p <= id+further; p++ {
		if f.seen[p] {
			return medium.Damaged("page %d is used twice", p)
		}
		f.seen[p] = true
	}
	if further > 0 {
		page = append(page, make([]byte, further*f.pageSize)...)
		if _, err := f.r.ReadAt(page[f.pageSize:], int64((id+1)*f.pageSize)); err != nil {
			return medium.Damaged("page %d cannot be read: %v", id, err)
		}
	}
	return f.elements(page, first, depth, visit)
}

// elements visits what a page holds or leads to. bbolt packs keys and values behind the elements
// without gaps.
func (f *boltFile) elements(page, first []byte, depth int, visit visitor) error {
	id, kind, count := native.Uint64(page), native.Uint16(page[8:]), uint64(native.Uint16(page[10:]))
	next := pageHead + count*elementSize
	if kind != leafPage && kind != branchPage || next > uint64(len(page)) ||
		count == 0 && (first != nil || kind == branchPage || id == 0 && len(page) > pageHead) {
		return medium.Damaged("page %d has a wrong header", id)
	}
	for i := range count {
		at := pageHead + i*elementSize
		e := page[at:]
		word := func(n int) uint64 { return uint64(native.Uint32(e[4*n:])) }
		offset, keySize, valueSize := word(0), word(1), uint64(0)
		if kind == leafPage {
			offset, keySize, valueSize = word(1), word(2), word(3)
		}
		end := next + keySize + valueSize
		if at+offset != next || end > uint64(len(page)) {
			return medium.Damaged("element %d of page %d is out of place", i, id)
		}
		key, value := page[next:next+keySize], page[next+keySize:end]
		next = end
		var err error
		switch {
		case i == 0 && first != nil && !bytes.Equal(key, first):
			err = medium.Damaged("page %d begins with another key than its parent has for it", id)
		case kind == leafPage:
			err = visit(uint32(word(0)), key, value)
		default:
			err = f.walk(native.Uint64(e[8:]), key, depth+1, visit)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
