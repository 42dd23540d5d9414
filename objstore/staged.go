package objstore

// staged is what has joined the journal and is not in its files yet. The journal's mutex guards it.
type staged struct {
	pending []*chunk
	bytes   int64    // in pending
	writing []*chunk // by the commit under way
	empty   []*chunk // the slice that pending uses next
	pool    []*chunk
}

// chunk is the image of seg[off:off+len(b)].
type chunk struct {
	seg *segment
	off int64
	b   []byte
}

// padded is the chunk with zeros up to the end of its last 4 KiB. Before the kernel takes a part of
// a page that it has dropped from its cache, it reads the page from the disk, and the writer waits.
func (c *chunk) padded() []byte {
	end := c.off + int64(len(c.b))
	return append(c.b, make([]byte, alignUp(end, BlockSize)-end)...)
}

const (
	chunkBytes = 1 << 20
	chunksKept = 16
)

// last is the chunk that ends where a segment does, if it has room for n more bytes; else a new
// one.
func (s *staged) last(seg *segment, end int64, n int, usual int) *chunk {
	if k := len(s.pending); k > 0 {
		c := s.pending[k-1]
		if c.seg == seg && c.off+int64(len(c.b)) == end && cap(c.b)-len(c.b) >= n {
			return c
		}
	}
	return s.begin(seg, end, n, usual)
}

// begin adds a chunk of the usual size, or more if need be.
func (s *staged) begin(seg *segment, off int64, n int, usual int) *chunk {
	var c *chunk
	if k := len(s.pool); k > 0 && n <= usual {
		c, s.pool = s.pool[k-1], s.pool[:k-1]
	} else {
		c = &chunk{b: make([]byte, 0, max(n, usual))}
	}
	c.seg, c.off, c.b = seg, off, c.b[:0]
	s.pending = append(s.pending, c)
	return c
}

// drain hands all that is pending to the commit.
func (s *staged) drain() (chunks []*chunk, bytes int64) {
	chunks, bytes = s.pending, s.bytes
	s.pending, s.empty, s.writing, s.bytes = s.empty, nil, chunks, 0
	return chunks, bytes
}

// written takes the chunks back when they are in the files.
func (s *staged) written(chunks []*chunk, usual int) {
	for _, c := range chunks {
		if cap(c.b) == usual && len(s.pool) < chunksKept {
			s.pool = append(s.pool, c)
		}
	}
	s.empty = chunks[:0]
}

// copy copies from what is staged for a segment at an offset; false if it is not all there.
func (s *staged) copy(seg *segment, off int64, dst []byte) bool {
	n := 0
	for _, list := range [2][]*chunk{s.writing, s.pending} {
		for _, c := range list {
			want := off + int64(n)
			if c.seg == seg && c.off <= want && want < c.off+int64(len(c.b)) {
				n += copy(dst[n:], c.b[want-c.off:])
				if n == len(dst) {
					return true
				}
			}
		}
	}
	return false
}
