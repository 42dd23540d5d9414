package client_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// slowCipher needs a millisecond of virtual time to encrypt a block.
type slowCipher struct {
	client.Cipher
	keys client.Keys
}

func (c slowCipher) Unlock(ctx context.Context, v *state.VDI) (_ client.Cipher, err error) {
	c.Cipher, err = c.keys.Unlock(ctx, v)
	return c, err
}

func (c slowCipher) Encrypt(block []byte, number uint64) {
	time.Sleep(time.Millisecond)
	c.Cipher.Encrypt(block, number)
}

// Large writes are encrypted side by side, and not by their caller. Those that overlap keep their
// order.
func TestLargeWritesAreEncryptedAside(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, w *world.World) {
		const mib, perMiB = 1 << 20, 256 * time.Millisecond
		d := openWith(w, w.Program("guest").Client, "secret", client.OpenOptions{Keys: slowCipher{keys: makeSecret(w, false).Keys}})
		defer d.Close()
		model, began := make([]byte, 4*mib), w.Now()
		var wg sync.WaitGroup
		var b wire.Batch
		for i, r := range [][2]int{{0, mib}, {mib, mib}, {2*mib + 100, mib}, {4096, 4096}, {3 * mib, 512}} {
			op := writingAt(r[0], pattern(r[1], byte(i+1)))
			copy(model[r[0]:], op.Data)
			wg.Add(1)
			op.Done = func(op *client.Op, _ *wire.Batch) {
				if op.Err != nil {
					t.Error(op.Err)
				}
				wg.Done()
			}
			d.Submit(op, &b)
		}
		b.End()
		serial := w.Now() - began
		if wg.Wait(); serial > 0 || w.Now()-began >= 2*perMiB {
			t.Errorf("the caller was busy for %v, and the writes took %v", serial, w.Now()-began)
		}
		d.Holds(model, 0, "afterwards")
	})
}
