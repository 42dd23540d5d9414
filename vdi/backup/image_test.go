package backup

import (
	"bytes"
	"context"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/client"
)

// readImage returns the first block of each object of a full stream; nil for an error.
func readImage(file []byte) (blocks [][]byte) {
	ctx := context.Background()
	l, err := IndexStream(ctx, bytes.NewReader(file))
	if err != nil {
		return nil
	}
	m, err := NewImage([]Layer{l})
	if err != nil {
		return nil
	}
	defer m.Close()
	for index := uint32(0); index < 8 && blocksIn(m.Head.Size, index) > 0; index++ {
		block := make([]byte, client.BlockSize)
		holds, err := m.Holds(ctx, index)
		if holds {
			if block, err = m.Object(ctx, index); err == nil {
				block = block[:client.BlockSize]
			}
		}
		if err != nil {
			block = nil
		}
		blocks = append(blocks, block)
	}
	return blocks
}

func sparseStream(t testing.TB) []byte {
	block := bytes.Repeat([]byte{1}, client.BlockSize)
	return stream(t, &Head{Disk: "vm", Size: 4 * client.ObjectSize, Origin: "here/1"}, []*changed{{index: 1, runs: []run{{0, 1, true}}, data: block}}, true)
}

// TestDamagedImageNeverReadsWrongly: in particular, a damaged index does not turn data into a hole.
func TestDamagedImageNeverReadsWrongly(t *testing.T) {
	file := sparseStream(t)
	want := readImage(file)
	if len(want) != 4 || want[0][0] != 0 || want[1][0] != 1 {
		t.Fatal("the intact stream reads wrongly")
	}
	for at := range file {
		damaged := bytes.Clone(file)
		damaged[at] ^= 2
		for i, block := range readImage(damaged) {
			if block != nil && !bytes.Equal(block, want[i]) {
				t.Errorf("damage at byte %d changes object %d", at, i)
			}
		}
		if readImage(file[:at]) != nil {
			t.Errorf("a stream that is cut at byte %d opens", at)
		}
	}
}

func FuzzIndexStream(f *testing.F) {
	f.Add(sparseStream(f))
	f.Fuzz(func(_ *testing.T, file []byte) { readImage(file) })
}
