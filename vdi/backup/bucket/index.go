package bucket

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// Pages and roots are arrays of the following structs, little-endian without padding, compressed
// by zstd. A ref takes 24 bytes.
//
//	page   pageEntry ...                      by object; an object's records oldest first
//	root   count (4 bytes), rootEntry ..., packUse ...

const pageObjects = 1024

type pageEntry struct {
	Object uint32
	Record ref
}

type rootEntry struct {
	Number uint32 // Object / pageObjects
	Page   ref
}

// packUse is what an index needs of one pack.
type packUse struct {
	Pack                packID
	Live                int64  // bytes of its records and pages
	FirstPage, LastPage uint32 // no other page is in the pack or refers to it
	LockedUntil         int64  // Unix seconds, at least
}

// page maps objects to their records, oldest first.
type page map[uint32][]ref

func (p page) encode() []byte {
	var entries []pageEntry
	for _, object := range slices.Sorted(maps.Keys(p)) {
		for _, r := range p[object] {
			entries = append(entries, pageEntry{object, r})
		}
	}
	return appendArray(nil, entries)
}

func parsePage(number uint32, b []byte) (page, error) {
	entries, ok := parseArray[pageEntry](b)
	p := page{}
	for _, e := range entries {
		p[e.Object] = append(p[e.Object], e.Record)
		ok = ok && e.Object/pageObjects == number && len(p[e.Object]) <= recordsMax
	}
	if !ok {
		return nil, fmt.Errorf("%w: invalid index page", backup.ErrDamaged)
	}
	return p, nil
}

// root lists an index's pages, and the packs that they and their records lie in.
type root struct {
	pages map[uint32]ref
	packs map[packID]*packUse
}

func newRoot() root { return root{map[uint32]ref{}, map[packID]*packUse{}} }

func (r root) encode() []byte {
	var pages []rootEntry
	for _, n := range slices.Sorted(maps.Keys(r.pages)) {
		pages = append(pages, rootEntry{n, r.pages[n]})
	}
	var packs []packUse
	for _, id := range slices.SortedFunc(maps.Keys(r.packs), packID.compare) {
		packs = append(packs, *r.packs[id])
	}
	return appendArray(appendArray(binary.LittleEndian.AppendUint32(nil, uint32(len(pages))), pages), packs)
}

func parseRoot(b []byte) (root, error) {
	r, invalid := newRoot(), fmt.Errorf("%w: invalid index root", backup.ErrDamaged)
	if len(b) < 4 {
		return r, invalid
	}
	end := 4 + int64(binary.LittleEndian.Uint32(b))*int64(binary.Size(rootEntry{}))
	if end > int64(len(b)) {
		return r, invalid
	}
	pages, _ := parseArray[rootEntry](b[4:end])
	packs, ok := parseArray[packUse](b[end:])
	if !ok {
		return r, invalid
	}
	for _, e := range pages {
		r.pages[e.Number] = e.Page
	}
	for i := range packs {
		r.packs[packs[i].Pack] = &packs[i]
	}
	return r, nil
}

func appendArray[T any](b []byte, list []T) []byte {
	b, err := binary.Append(b, binary.LittleEndian, list)
	if err != nil {
		panic(err) // T has a fixed size
	}
	return b
}

func parseArray[T any](b []byte) (list []T, ok bool) {
	list = make([]T, len(b)/binary.Size(*new(T)))
	n, err := binary.Decode(b, binary.LittleEndian, list)
	return list, err == nil && n == len(b)
}

// index is a point's index. It loads pages when they are needed.
type index struct {
	b *Bucket
	root

	mu     sync.Mutex
	loaded map[uint32]page
}

// openIndex reads the root of a point, or returns an empty index if p is nil.
func (b *Bucket) openIndex(ctx context.Context, p *Point) (*index, error) {
	x := &index{b: b, root: newRoot(), loaded: map[uint32]page{}}
	if p == nil {
		return x, nil
	}
	plain, err := b.fetchMetadata(ctx, p.Root)
	if err == nil {
		x.root, err = parseRoot(plain)
	}
	return x, err
}

func (b *Bucket) fetchMetadata(ctx context.Context, r ref) ([]byte, error) {
	packed, err := b.fetch(ctx, r)
	if err != nil {
		return nil, err
	}
	return decompress(packed)
}

func (b *Bucket) fetchPage(ctx context.Context, number uint32, r ref) (page, error) {
	plain, err := b.fetchMetadata(ctx, r)
	if err != nil {
		return nil, err
	}
	return parsePage(number, plain)
}

// page returns a page, which is nil if the index has none with this number.
func (x *index) page(ctx context.Context, number uint32) (page, error) {
	x.mu.Lock()
	p := x.loaded[number]
	x.mu.Unlock()
	r, stored := x.pages[number]
	if p != nil || !stored {
		return p, nil
	}
	p, err := x.b.fetchPage(ctx, number, r)
	if err == nil {
		x.mu.Lock()
		x.loaded[number] = p
		x.mu.Unlock()
	}
	return p, err
}

// records returns an object's records, oldest first.
func (x *index) records(ctx context.Context, object uint32) ([]ref, error) {
	p, err := x.page(ctx, object/pageObjects)
	return p[object], err
}
