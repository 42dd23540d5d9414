package client_test

import (
	"bytes"
	"errors"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// sequence starts writes of a block's length that follow each other, from the second sector on.
func sequence(d *client.Disk, writes int, seed byte, want []byte) (list []chan error) {
	for i := range writes {
		p, off := pattern(client.BlockSize, seed+byte(i)), 512+i*client.BlockSize
		copy(want[off:], p)
		list = append(list, start(d, &client.Op{Kind: wire.KindWrite, Off: uint64(off), Len: client.BlockSize, Data: p}))
	}
	return list
}

func mustHold(t *testing.T, d *client.Disk, want []byte) {
	t.Helper()
	got := make([]byte, len(want))
	if err := do(d, &client.Op{Kind: wire.KindRead, Len: uint64(len(got)), Data: got}); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the VDI does not hold what was written last (%v)", err)
	}
}

// Two sequences over the same blocks take few requests, and keep their order around another write.
func TestR15AdjacentWritesAreMerged(t *testing.T) {
	o, fate := faulty()
	run(t, o, func(t *testing.T, w *world.World) {
		c := w.Program("guest").Client
		d := open(t, c, "alpha")
		write(t, d, 0, 0) // connects
		seen := &unanswered{open: map[uint64][]uint64{}}
		var requests atomic.Int32
		fate(func(m *world.Message) world.Fate {
			if m.Kind != wire.KindWrite {
				return world.Arrives
			}
			if seen.see(m); !m.Answer {
				requests.Add(1)
			}
			return world.Fate(10 * time.Millisecond)
		})
		want := make([]byte, 17*client.BlockSize)
		copy(want, pattern(512, 0))
		list := sequence(d, 16, 1, want)
		list = append(list, start(d, &client.Op{Kind: wire.KindWrite, Off: 9 * client.BlockSize, Len: 512, Data: pattern(512, 99)}))
		list = append(list, sequence(d, 16, 101, want)...)
		for _, done := range list {
			if err := <-done; err != nil {
				t.Fatal(err)
			}
		}
		if mustHold(t, d, want); seen.most != 1 || requests.Load() > 8 {
			t.Errorf("%d requests, and up to %d unanswered changes of one block", requests.Load(), seen.most)
		}
		closeAll(t, c, d)
	})
}

func TestOnlyTheBadPartOfAMergedWriteFails(t *testing.T) {
	o, fate := faulty()
	run(t, o, func(t *testing.T, w *world.World) {
		c := w.Program("guest").Client
		d := open(t, c, "alpha")
		write(t, d, 0, 0) // connects
		fate(func(m *world.Message) world.Fate {
			var io wire.IO
			if m.Kind != wire.KindWrite || m.Answer || io.Parse(m.Meta) != nil {
				return world.Arrives
			}
			if io.Off+io.Len > 8*client.BlockSize {
				return m.Refuse(wire.StatusBad)
			}
			return world.Fate(10 * time.Millisecond)
		})
		want := make([]byte, 9*client.BlockSize)
		copy(want, pattern(512, 0))
		for i, done := range sequence(d, 8, 1, want) {
			if err := <-done; errors.Is(err, syscall.EIO) != (i == 7) {
				t.Errorf("write %d: %v", i, err)
			}
		}
		mustHold(t, d, want[:512+7*client.BlockSize])
		closeAll(t, c, d)
	})
}
