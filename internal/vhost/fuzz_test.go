package vhost

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/internal/block"
	"github.com/sheepdog-go/sheepdog/internal/vhost/internal/proto"
	"github.com/sheepdog-go/sheepdog/internal/vhost/vhosttest"
)

// FuzzRing takes its input for the guest's memory, which has a ring of 8 at its beginning. The
// device must get only valid requests, and nothing beside that memory may change.
func FuzzRing(f *testing.F) {
	const header, data, next, write = 700, 1024, proto.DescNext, proto.DescWrite
	for _, kind := range []uint64{proto.TypeRead, proto.TypeWrite, proto.TypeFlush, proto.TypeGetID, proto.TypeWriteZeroes} {
		b := make([]byte, header)
		flags, length := uint64(next), uint64(512)
		if kind == proto.TypeRead || kind == proto.TypeGetID {
			flags |= write
		} else if kind == proto.TypeWriteZeroes {
			length = 16
		}
		copy(b, proto.Words(header, 16|next<<32|1<<48, data, length|flags<<32|2<<48, header+16, 1|write<<32, 0, 48|proto.DescIndirect<<32))
		copy(b[256:], proto.Words(2<<16|3<<48))
		f.Add(append(b, proto.Words(kind, 1)...))
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		const size, margin = 4096, 64
		all := bytes.Repeat([]byte{0xaa}, size+2*margin)
		guest := all[margin:][:size:size]
		clear(guest[copy(guest, input):])
		c := newConn(&Server{cfg: Config{Logger: slog.New(slog.DiscardHandler)}, cut: context.Background()}, nil)
		defer c.cancel(nil)
		disk := new(testDisk)
		disk.size.Store(1 << 20)
		c.disk, c.features = disk, deviceFeatures
		c.memory = newMemory([]*region{{bytes: guest[:2048]}, {guest: 2048, host: 2048, bytes: guest[2048:]}})
		q, err := newQueue(c, 0, &vring{layout: layout{size: 8, availAt: 256, usedAt: 512}})
		must(t, err)
		for range 4 {
			batch, _ := q.collect(nil)
			for _, r := range batch {
				moves := r.Op == block.Read || r.Op == block.Write
				if r.Offset > disk.Size() || r.Length > disk.Size()-r.Offset || (r.Length == 0) != (r.Op == block.Flush) || moves && len(r.Data) != int(r.Length) {
					t.Fatalf("submitted a %v of %d bytes at %d", r.Op, r.Length, r.Offset)
				}
				clear(r.Data)
				r.Queue(nil).Flush()
			}
		}
		q.abandon()
		if c.memory.holders.Load() != 1 || c.held.Load() != 0 || bytes.Count(append(all[:margin:margin], all[margin+size:]...), []byte{0xaa}) != 2*margin {
			t.Errorf("the memory has %d holders, %d bytes are held, or its neighbours have changed", c.memory.holders.Load(), c.held.Load())
		}
	})
}

// FuzzMessages has the server of a running guest handle any messages. Each is a kind, a choice of
// descriptor, a length and a body.
func FuzzMessages(f *testing.F) {
	for kind, h := range handlers {
		seed := append([]byte{byte(kind), 1, byte(h.body)}, make([]byte, h.body)...)
		f.Add(append(append(seed, byte(kind), 2, byte(h.body)), bytes.Repeat([]byte{0xff}, h.body)...))
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		r := started(t)
		event, err := unix.Eventfd(0, unix.EFD_CLOEXEC)
		must(t, err)
		defer unix.Close(event)
		file, memory, err := vhosttest.SharedMemory(8192)
		must(t, err)
		defer unix.Close(file)
		defer unix.Munmap(memory)
		for len(input) >= 3 && err == nil {
			body := input[3:min(3+int(input[2]), len(input))]
			var reply *proto.Message
			if reply, err = r.Call(proto.Kind(input[0]), body, [][]int{nil, {file}, {event}}[input[1]%3]...); err == nil {
				reply.CloseFDs()
			}
			input = input[3+len(body):]
		}
		if os.IsTimeout(err) {
			t.Fatal(err)
		}
	})
}

func TestOtherProtocolIsDisconnected(t *testing.T) {
	r := newRig(t, Config{})
	c, err := net.Dial("unix", r.path)
	must(t, err)
	defer c.Close()
	io.WriteString(c, "GET / HTTP/1")
	if got, err := io.ReadAll(c); len(got) > 0 || err != nil {
		t.Errorf("read %q, %v", got, err)
	}
}
