package stripe

import (
	"bytes"
	"errors"
	"testing"
)

func TestE7RemainsDecodePageByPage(t *testing.T) {
	const page = 4092
	for _, code := range []Code{{1, 0}, {1, 2}, {2, 1}, {4, 2}, {16, 15}} {
		blocks := sampleBlocks(200)
		r, shards := encode(t, code, Zstd, blocks)
		// Each page is bad in M shards, and page 1 in as many more as extra says.
		remains := func(extra int) *Remains {
			m := r.NewRemains(page)
			for i, s := range shards {
				for off := 0; off < len(s); off += page {
					bad := code.M
					if off == page {
						bad += extra
					}
					if (i+off/page)%len(shards) >= bad {
						m.Add(i, off, s[off:min(off+page, len(s))])
					}
				}
			}
			return m
		}
		m := remains(0)
		for i, want := range shards {
			if got, err := m.Shard(i); err != nil || !bytes.Equal(got, want) {
				t.Errorf("%v: shard %d is not rebuilt: %v", code, i, err)
			}
		}
		m, lost, got := remains(code.K), 0, make([]byte, blockSize)
		for place, crc := range crcsOf(blocks) {
			inPage := false
			for _, at := range r.Ranges(place, 1) {
				inPage = inPage || at.Off < 2*page && at.Off+at.Len > page
			}
			switch err := m.Block(place, got, crc); {
			case inPage && errors.Is(err, ErrTooFew):
				lost++
			case inPage || err != nil || !bytes.Equal(got, blocks[place*blockSize:][:blockSize]):
				t.Errorf("%v: place %d lies in the bad page: %v; error: %v", code, place, inPage, err)
			}
		}
		if _, err := m.Shard(0); lost == 0 || !errors.Is(err, ErrTooFew) {
			t.Errorf("%v: without a page, %d blocks are lost, and a rebuild gives %v", code, lost, err)
		}
	}
}
