package objstore

import (
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"path/filepath"
)

// oldSegment is a segment as Open finds it.
type oldSegment struct {
	segment
	size int64
	head batchMark
	ok   bool // head is valid, or lost and made from a batch behind it
	// foreign says that it is another store's. It is not used again, since its records look valid.
	foreign bool
}

// openSegments opens the journal's files.
func (s *Store) openSegments() ([]*oldSegment, error) {
	dir := filepath.Join(s.cfg.Dir, "journal")
	names, err := s.fs.ReadDir(dir)
	if err != nil && !(errors.Is(err, fs.ErrNotExist) && s.reach.wanted.Load()) {
		return nil, err
	}
	var list []*oldSegment
	for _, n := range names {
		index, ok := segmentIndex(n)
		if !ok {
			continue
		}
		f, err := s.fs.Open(filepath.Join(dir, n))
		if err != nil {
			closeSegments(list)
			return nil, err
		}
		g := &oldSegment{segment: segment{index: index, f: f}}
		list = append(list, g)
		if g.size, err = f.Size(); err != nil {
			closeSegments(list)
			return nil, err
		}
		b := alignedBuffer(BlockSize)
		// after a sync that failed, memory may have what the disk has not
		n, err := f.ReadDirect(b, 0)
		if err != nil && err != io.EOF {
			closeSegments(list)
			return nil, err
		}
		if g.head, g.ok = parseStart(b[:n]); !g.ok {
			if err := g.headFromBatches(); err != nil {
				closeSegments(list)
				return nil, err
			}
		}
		if g.foreign = g.head.tag != 0 && g.head.tag != s.tag; g.foreign {
			g.head, g.ok = batchMark{}, false
		}
		g.gen = g.head.gen
	}
	return list, nil
}

// headFromBatches makes up for a segment's first record, which never reached
// the disk or has rotted: each batch behind it says the generation as well.
// Where the records before the segment end stays unknown, so the segment counts
// as one behind damage, or as a part of the torn tail.
func (g *oldSegment) headFromBatches() error {
	b, err := g.read(true, nil)
	if err != nil {
		return err
	}
	for q := int64(BlockSize); q < int64(len(b)); q += BlockSize {
		if m, ok := parseBatchMark(b, q, recMark); ok && m.gen >= g.head.gen {
			g.head, g.ok = batchMark{gen: m.gen, durable: max(g.head.durable, m.durable), tag: m.tag}, true
		}
	}
	return nil
}

func closeSegments(list []*oldSegment) {
	for _, g := range list {
		g.f.Close()
	}
}

// parseStart reads a segment's first record.
func parseStart(b []byte) (m batchMark, ok bool) { return parseBatchMark(b, 0, recStart) }

// parseBatchMark reads a batch's first record, whose seed is in its body.
func parseBatchMark(b []byte, off int64, kind recordKind) (m batchMark, ok bool) {
	if off+frameSize+markSize > int64(len(b)) {
		return m, false
	}
	gen := binary.LittleEndian.Uint32(b[off+frameSize+4:])
	r, ok := parseRecord(b, gen, off)
	if !ok || r.kind != kind {
		return m, false
	}
	m, ok = parseMark(r.body)
	return m, ok && m.gen == gen
}

// upto cuts a segment's bytes where the next one says that its records end.
// Behind that may be what an earlier replay did not take.
func (g *oldSegment) upto(b []byte, next *oldSegment) []byte {
	if p := next.head.prevEnd; p.gen() == g.gen && p.off() < int64(len(b)) {
		return b[:p.off()]
	}
	return b
}

// read reads the segment, into buf if that is large enough; if asked to from
// the disk: what no sync has covered may be in memory only, after a write-back
// that failed.
func (g *oldSegment) read(direct bool, buf []byte) ([]byte, error) {
	size := alignUp(g.size, BlockSize) // it may have been cut short anywhere
	if int64(cap(buf)) < size {
		buf = alignedBuffer(int(size))
	}
	b := buf[:size]
	read := g.f.ReadAt
	if direct {
		read = g.f.ReadDirect
	}
	n, err := read(b, 0)
	if err == io.EOF {
		err = nil
	}
	return b[:n], err
}
