package client_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
)

// The tests use the end of VDI secret: blocks of two objects, of which the last is not whole.
const (
	secretFrom = object - 4*client.BlockSize
	secretSize = object + 4*client.BlockSize + 1536
)

// makeSecret makes the encrypted VDI secret, and returns the options that open it.
func makeSecret(w *world.World, shared bool) client.OpenOptions {
	key, err := crypt.ParseKey(pattern(32, 0))
	if err != nil {
		w.T.Fatal(err)
	}
	data := crypt.NewDataKey()
	w.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: "secret", Size: secretSize, Shared: shared, Encryption: key.Wrap(data)}})
	return client.OpenOptions{Keys: data}
}

func openWith(w *world.World, c *client.Client, export string, o client.OpenOptions) *world.Disk {
	w.T.Helper()
	d, err := w.TryOpenWith(c, export, o)
	if err != nil {
		w.T.Fatal(err)
	}
	return d
}

func writingAt(off int, data []byte) *client.Op {
	return &client.Op{Kind: wire.KindWrite, Off: uint64(off), Len: uint64(len(data)), Data: data}
}

// someRange is a range within n bytes. It is aligned to bytes, sectors or blocks.
func someRange(rnd *rand.Rand, n int) (from, to int) {
	unit := []int{1, 512, client.BlockSize}[rnd.IntN(3)]
	from = rnd.IntN(n) / unit * unit
	return from, min(n, from+(rnd.IntN([]int{600, 5000, 14000}[rnd.IntN(3)])/unit+1)*unit)
}

// someChange draws a change, and does it to the model.
func someChange(rnd *rand.Rand, model []byte) *client.Op {
	from, to := someRange(rnd, len(model))
	op := &client.Op{Off: uint64(secretFrom + from), Len: uint64(to - from), FUA: rnd.IntN(16) == 0}
	switch rnd.IntN(6) {
	case 0:
		op.Kind = wire.KindTrim
		if first, end := (from+4095)&^4095, to&^4095; first < end {
			clear(model[first:end])
		}
	case 1:
		op.Kind, op.Provision = wire.KindZero, rnd.IntN(2) == 0
		clear(model[from:to])
	default:
		op.Kind, op.Data = wire.KindWrite, pattern(to-from, byte(rnd.Int()))
		copy(model[from:], op.Data)
	}
	return op
}

// TestEncryptedDiskFollowsModel: changes that overlap are under way together on two Disks, while
// messages are late, connections break, a node dies and all lose power.
func TestEncryptedDiskFollowsModel(t *testing.T) {
	tier.Slow(t)
	o, set := faulty()
	run(t, o, func(t *testing.T, w *world.World) {
		c, keys := w.Program("guest").Client, makeSecret(w, false)
		disks := []*world.Disk{openWith(w, c, "secret", keys), openWith(w, c, "secret", keys)}
		var count atomic.Int64
		set(func(m *world.Message) world.Fate {
			if m.Kind != wire.KindRead && m.Kind != wire.KindWrite {
				return world.Arrives
			}
			if count.Add(1)%197 == 0 {
				return world.Breaks
			}
			return world.Fate(time.Duration(count.Load()%5) * time.Millisecond)
		})
		faults := map[int]func(){20: w.Machine(1).Kill, 30: w.Machine(1).Start, 50: w.Whole, 60: w.Blackout, 90: w.Whole,
			100: func() { w.Snapshot("secret", "busy") }}
		model, rnd := make([]byte, secretSize-secretFrom), rand.New(rand.NewPCG(1, 2))
		for round := range 150 {
			var changes sync.WaitGroup
			for i := range 6 {
				op := someChange(rnd, model)
				given := bytes.Clone(op.Data)
				done := start(disks[i%2].Disk, op)
				changes.Go(func() {
					if err := <-done; err != nil || !bytes.Equal(op.Data, given) {
						t.Errorf("round %d: a change fails, or alters the caller's memory: %v", round, err)
					}
					clear(op.Data) // nothing that is sent again may depend on it
				})
			}
			if f := faults[round]; f != nil {
				time.Sleep(5 * time.Millisecond)
				f()
			}
			changes.Wait()
			from, to := someRange(rnd, len(model))
			disks[0].Holds(model[from:to], int64(secretFrom+from), fmt.Sprint("a part, round ", round))
			disks[1].Holds(model, secretFrom, fmt.Sprint("round ", round))
		}
		set(nil)
		disks[0].Holds(make([]byte, 9000), 100, "a hole")
		closeAll(t, c, disks[0].Disk, disks[1].Disk)
		openWith(w, w.Machine(2).Gateway(), "secret", keys).Holds(model, secretFrom, "by another client")
	})
}

func TestEncryptedNeighboursKeepTheirBytes(t *testing.T) {
	each(t, world.Options{}, func(t *testing.T, w *world.World, c *client.Client) {
		keys := makeSecret(w, false)
		var writers sync.WaitGroup
		for i := range 8 {
			d, off := openWith(w, c, "secret", keys), object-5000+i*1100
			writers.Go(func() {
				for round := range 30 {
					data := pattern(1100, byte(i+8*round))
					if err := d.Do(writingAt(off, data)); err != nil {
						t.Error(err)
					}
					d.Holds(data, int64(off), "beside other writers")
				}
			})
		}
		writers.Wait()
	})
}

// TestEncryptedMergeAcrossHandover: the source has read a block for a merge when the target takes
// the disk over. Its write must not bring the old bytes back.
func TestEncryptedMergeAcrossHandover(t *testing.T) {
	o, set := faulty()
	run(t, o, func(t *testing.T, w *world.World) {
		keys := makeSecret(w, false)
		source := openWith(w, w.Program("guest").Client, "secret", keys)
		w.Propose(&state.Command{HandoverVDI: &state.HandoverVDI{Name: "secret", For: time.Minute}})
		target := openWith(w, w.Program("target").Client, "secret", keys)
		target.Holds([]byte{0, 0, 0}, 0, "before the source writes")
		if err := source.Do(writingAt(0, []byte{1})); err != nil {
			t.Fatal(err)
		}
		set(func(m *world.Message) world.Fate {
			if m.Kind == wire.KindWrite && !m.Answer {
				return world.Fate(2 * time.Second)
			}
			return world.Arrives
		})
		late := start(source.Disk, writingAt(1, []byte{2}))
		w.Pass(100 * time.Millisecond)
		if err := target.Do(writingAt(2, []byte{3})); err != nil {
			t.Fatal(err)
		}
		lost(t, "the source's late merge", <-late)
		w.Pass(3 * time.Second)
		target.Holds([]byte{1, 0, 3}, 0, "after the handover")
	})
}

func TestEncryptedRefusals(t *testing.T) {
	run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		c, keys := w.Machine(0).Gateway(), makeSecret(w, true)
		refused := func(what string, err, want error) {
			t.Helper()
			if !errors.Is(err, want) {
				t.Errorf("%s: %v, not %v", what, err, want)
			}
		}
		for _, o := range []client.OpenOptions{{}, {ReadOnly: true}, {Keys: crypt.NewDataKey()}} {
			_, err := c.Open(w.Ctx, "secret", "", o)
			refused("open without the key", err, fs.ErrPermission)
		}
		_, err := c.Open(w.Ctx, "alpha", "", keys)
		refused("a plain disk in place of the encrypted one", err, fs.ErrPermission)
		sessions(t, w, 0)

		d, stored := openWith(w, c, "secret", keys), openWith(w, c, "secret", client.OpenOptions{Ciphertext: true})
		write(t, d.Disk, 0, 1)
		write(t, d.Disk, 1, 1)
		refused("a part of a shared block", d.Do(writingAt(0, make([]byte, 512))), syscall.EINVAL)
		refused("zeros in a shared block", d.ZeroAt(512, 4096), syscall.EINVAL)
		refused("a part of a block of ciphertext", stored.ZeroAt(0, 512), syscall.EINVAL)
		refused("beyond the end", d.Do(writing(secretSize/client.BlockSize, 1)), syscall.ENOSPC)
		holds(t, openWith(w, w.Program("other").Client, "secret", keys).Disk, 0, 1)

		first, second := reading(0), reading(1)
		refused("read ciphertext", errors.Join(stored.Do(first), stored.Do(second)), nil)
		if bytes.Contains(first.Data, pattern(16, 1)) || bytes.Contains(second.Data, first.Data[:16]) {
			t.Error("stored blocks show their plaintext, or that they are equal")
		}
	})
}
