package server_test

import (
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"runtime"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/tests/world"
	sd "github.com/sheepdog-go/sheepdog/vdi/sheepdog"
)

func pick[T any](r *rand.Rand, of ...T) T { return of[r.IntN(len(of))] }

// oddRequest is made of values at the edges. Some of its bytes may be random.
func oddRequest(r *rand.Rand, vids ...uint32) (*sd.Frame, []byte) {
	q := sd.Request{
		Version: pick[uint8](r, 0, 1, 2), Op: pick[sd.Op](r, 1, 2, 2, 3, 3, 4, 5, 0x11, 0x11, 0x12, 0x13, 0x14, 0x15, 0x16, 0x17, 0x18),
		Flags: pick[uint16](r, 0, 1, 1, 5, 0x20, 0x25), ID: r.Uint32(), Length: pick[uint32](r, 0, 4, 256, 256, 512, sd.HeaderBytes),
		Object: pick(r, sd.KindData, sd.KindInode, sd.KindVMState, 0x20).Of(pick(r, vids...), pick[uint32](r, 0, 0, 1, 1<<32-1)),
		Offset: pick[uint64](r, 0, 0, 536, sd.HeaderBytes-1, sd.HeaderBytes, object-4, 1<<64-1),
		Size:   pick[uint64](r, 0, object, 1<<63), Base: pick(r, vids...), Snapshot: pick[uint32](r, 0, 0, 1), Lock: r.Uint32N(2),
	}
	f := q.Frame()
	for range r.IntN(3) {
		f[1+r.IntN(len(f)-1)] = byte(r.Uint32())
	}
	if q = f.Request(); q.Flags&sd.FlagWrite == 0 || q.Length > sd.StoredInodeBytes {
		return f, nil
	}
	payload := make([]byte, q.Length)
	copy(payload, sd.Names(pick(r, "toy", "toy", "toy2", "", "a/\xff"), pick(r, "", "", "one")))
	return f, payload
}

// Each odd request gets an answer or ends its connection. Another client notices nothing.
func FuzzRequests(f *testing.F) {
	f.Add(uint64(1))
	f.Add(uint64(2))
	f.Fuzz(func(t *testing.T, seed uint64) {
		run(t, func(t *testing.T, w *world.World) {
			w.Create("vm", object)
			toy := w.Create("toy", 2*object).Vid
			w.Snapshot("toy", "one")
			d, odd := qemu(w, "a", 0).open("vm", ""), qemu(w, "odd", 0).open("toy", "")
			r := rand.New(rand.NewPCG(seed, 0))
			for i := range 1000 {
				d.write(0, byte(i))
				frame, payload := oddRequest(r, 0, toy, toy+1, toy+2, d.inode.Vid)
				q, nc := frame.Request(), odd.dial()
				nc.SetDeadline(time.Now().Add(time.Minute))
				nc.Write(append(frame[:], payload...))
				_, err := io.ReadFull(nc, frame[:])
				a := frame.Answer(q.Op)
				if errors.Is(err, os.ErrDeadlineExceeded) || err == nil && (a.ID != q.ID || a.Length > q.Length || a.Result != sd.Success && a.Length > 0) {
					t.Fatalf("%+v: %+v, %v", q, a, err)
				}
				nc.Close()
				d.holds(0, byte(i))
			}
			if size := w.Map().Working("vm").Size; size != object {
				t.Errorf("the other client's disk has %d bytes now", size)
			}
		})
	})
}

func heap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// Clients announce 800 MiB of payloads, and send none.
func TestStalledClients(t *testing.T) {
	run(t, func(t *testing.T, w *world.World) {
		w.Create("vm", object)
		d := qemu(w, "a", 0).open("vm", "")
		before := heap()
		for range 200 {
			nc := qemu(w, "odd", 0).dial()
			defer nc.Close()
			nc.Write(sd.Request{Op: sd.OpWrite, Flags: sd.FlagWrite, Length: object}.Frame()[:])
		}
		w.Pass(100 * time.Millisecond)
		if grown := heap() - before; grown > 300<<20 {
			t.Errorf("they hold %d MiB", grown>>20)
		}
		start := time.Now()
		if d.write(0, 1); time.Since(start) > time.Second {
			t.Errorf("a small write took %v", time.Since(start))
		}
		if d.load(d.inode.Vid, sd.InodeBytes); time.Since(start) > 10*time.Second {
			t.Errorf("a large read took %v", time.Since(start))
		}
	})
}
