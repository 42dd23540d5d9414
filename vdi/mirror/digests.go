package mirror

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"hash"
	"io/fs"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// The digest of a piece is the first 16 bytes of the SHA-256 of its blocks that are not all zeros,
// each after its offset as 8 bytes, big-endian. So a hole equals written zeros. Both sites must
// compute it alike, in every release.

const (
	block    = client.BlockSize
	sumBytes = 16
	// pieceMax bounds what a node reads before it can answer.
	pieceMax = 64 * client.ObjectSize
	// An answer ends with the piece that reaches one of these limits.
	digestsMax = 8192
	digestTime = 10 * time.Second
	// blocksMax bounds the bytes of a BlocksRequest.
	blocksMax = client.ObjectSize
)

var (
	zeroBlock [block]byte
	errEnough = errors.New("the answer is full")
)

// openSnapshot opens a snapshot's stored blocks. They stay readable if it is deleted meanwhile.
func openSnapshot(ctx context.Context, c *client.Client, snap *state.VDI) (*client.Disk, error) {
	number := strconv.FormatUint(uint64(snap.SnapID), 10)
	return c.Open(ctx, snap.Name, number, client.OpenOptions{ReadOnly: true, Ciphertext: true, Identity: snap.Identity()})
}

// submit does requests at once, and waits for them. Each has its own error. If ctx ends first,
// their memory must not be used again.
func submit(ctx context.Context, d *client.Disk, ops ...*client.Op) error {
	var pending sync.WaitGroup
	var b wire.Batch
	pending.Add(len(ops))
	for _, op := range ops {
		op.Done = func(*client.Op, *wire.Batch) { pending.Done() }
		d.Submit(op, &b)
	}
	b.End()
	done := make(chan struct{})
	go func() {
		pending.Wait()
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// read fills b from an offset, with zeros beyond the VDI's end. It returns the offsets of the
// unreadable blocks, which are zeros too.
func read(ctx context.Context, d *client.Disk, b []byte, at uint64) (bad []uint64, err error) {
	n := min(uint64(len(b)), d.Size()-min(at, d.Size()))
	if clear(b[n:]); n == 0 {
		return nil, nil
	}
	all := &client.Op{Kind: wire.KindRead, Off: at, Len: n, Data: b[:n:n]}
	if err := submit(ctx, d, all); err != nil || !errors.Is(all.Err, syscall.EIO) || d.Err() != nil {
		return nil, errorOf(err, all)
	}
	var ops []*client.Op
	for i := uint64(0); i < n; i += block {
		end := min(i+block, n)
		ops = append(ops, &client.Op{Kind: wire.KindRead, Off: at + i, Len: end - i, Data: b[i:end:end]})
	}
	if err := submit(ctx, d, ops...); err != nil {
		return nil, err
	}
	for _, op := range ops {
		if errors.Is(op.Err, syscall.EIO) && d.Err() == nil {
			clear(op.Data)
			bad = append(bad, op.Off)
		} else if op.Err != nil {
			return nil, op.Err
		}
	}
	return bad, nil
}

// errorOf returns the first error of requests that submit has completed.
func errorOf(submitted error, ops ...*client.Op) error {
	for i := 0; submitted == nil && i < len(ops); i++ {
		submitted = ops[i].Err
	}
	return submitted
}

// digester builds the answer to a DigestRequest from blocks in ascending order.
type digester struct {
	manage.Digests
	from, piece uint64
	sum         hash.Hash // of the last of Pieces; nil: it is complete
	full        func(pieces int) bool
}

func (g *digester) startOf(at uint64) uint64 { return at - (at-g.from)%g.piece }

// reach completes the last piece if the offset is in a later one. It returns errEnough if the
// answer ends there.
func (g *digester) reach(at uint64) error {
	if n := len(g.Pieces); g.sum != nil && g.Pieces[n-1].At != g.startOf(at) {
		g.complete()
	}
	if g.sum == nil && g.startOf(at) > g.from && g.full(len(g.Pieces)) {
		g.Next = g.startOf(at)
		return errEnough
	}
	return nil
}

func (g *digester) complete() {
	if g.sum != nil {
		g.Pieces[len(g.Pieces)-1].Sum, g.sum = g.sum.Sum(nil)[:sumBytes], nil
	}
}

func (g *digester) add(at uint64, data []byte, bad bool) error {
	if err := g.reach(at); err != nil || !bad && bytes.Equal(data, zeroBlock[:]) {
		return err
	}
	if g.sum == nil {
		g.Pieces, g.sum = append(g.Pieces, manage.Digest{At: g.startOf(at)}), sha256.New()
	}
	last := &g.Pieces[len(g.Pieces)-1]
	last.Bad = last.Bad || bad
	g.sum.Write(binary.BigEndian.AppendUint64(nil, at))
	g.sum.Write(data)
	return nil
}

// digestsOf reads a range of a VDI. It skips holes, and ends early between two pieces if full says
// so.
func digestsOf(ctx context.Context, d *client.Disk, r manage.DigestRequest, full func(pieces int) bool) (manage.Digests, error) {
	g := &digester{Digests: manage.Digests{Next: r.Until}, from: r.From, piece: r.Piece, full: full}
	buffer := make([]byte, min(client.ObjectSize, r.Until-r.From))
	err := backup.ChangedRanges(ctx, nil, d, nil, r.From, func(at, n uint64) error {
		if at >= r.Until {
			return errEnough
		}
		b := buffer[:min(wholeBlocks(n), r.Until-at)]
		bad, err := read(ctx, d, b, at)
		for i := uint64(0); err == nil && i < uint64(len(b)); i += block {
			unreadable := len(bad) > 0 && bad[0] == at+i
			if unreadable {
				bad = bad[1:]
			}
			err = g.add(at+i, b[i:i+block], unreadable)
		}
		return err
	})
	if err != nil && !errors.Is(err, errEnough) {
		return manage.Digests{}, err
	}
	g.complete()
	return g.Digests, nil
}

func wholeBlocks(n uint64) uint64 { return (n + block - 1) / block * block }

// Digests implements manage.PullComparer.
func (s Source) Digests(ctx context.Context, m *state.Map, r manage.DigestRequest) (out manage.Digests, err error) {
	if (r.From|r.Until|r.Piece)%block != 0 || r.From >= r.Until || r.Piece == 0 || r.Piece > pieceMax {
		return out, manage.Malformed("from, until and piece must be multiples of %d, with from below until, and a piece of up to %d bytes", block, pieceMax)
	}
	err = s.reading(ctx, m, r.Set, r.Origin, func(d *client.Disk) (err error) {
		began := time.Now()
		out, err = digestsOf(ctx, d, r, func(pieces int) bool { return pieces >= digestsMax || time.Since(began) > digestTime })
		return err
	})
	return out, err
}

// Blocks implements manage.PullComparer.
func (s Source) Blocks(ctx context.Context, m *state.Map, r manage.BlocksRequest) (out manage.Blocks, err error) {
	total := uint64(0)
	for _, x := range r.Ranges {
		if (x.Offset|x.Length)%block != 0 || x.Length == 0 || x.Length > blocksMax-total {
			return out, manage.Malformed("the ranges must be multiples of %d bytes, and at most %d bytes together", block, blocksMax)
		}
		total += x.Length
	}
	err = s.reading(ctx, m, r.Set, r.Origin, func(d *client.Disk) error {
		data := make([]byte, 0, total)
		for _, x := range r.Ranges {
			data = data[:len(data)+int(x.Length)]
			bad, err := read(ctx, d, data[len(data)-int(x.Length):], x.Offset)
			if err != nil {
				return err
			}
			out.Bad = append(out.Bad, bad...)
		}
		z, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
		if err != nil {
			return err
		}
		out.Data = z.EncodeAll(data, nil)
		return z.Close()
	})
	return out, err
}

// reading calls f with a mirror snapshot of a VDI that is in the set.
func (s Source) reading(ctx context.Context, m *state.Map, name, origin string, f func(*client.Disk) error) error {
	_, snap := findSnapshot(m, name, origin)
	if snap == nil {
		return errGone(name)
	}
	c, release, err := s.acquire()
	if err != nil {
		return err
	}
	defer release()
	d, err := openSnapshot(ctx, c, snap)
	if err != nil {
		return err
	}
	if d.Vid() != snap.Vid {
		return errors.Join(errGone(name), staging.Close(ctx, d))
	}
	return errors.Join(f(d), staging.Close(ctx, d))
}

// findSnapshot returns a mirror snapshot of a set and its working VDI, or nil twice. The snapshot
// may have been altered since it had this origin.
func findSnapshot(m *state.Map, name, origin string) (work, snap *state.VDI) {
	if set := m.MirrorSet(name); set != nil {
		for _, v := range m.Members(name) {
			if snap := takenAs(m, set, v, origin); snap != nil {
				return v, snap
			}
		}
	}
	return nil, nil
}

func errGone(set string) error {
	return manage.Refuse(fs.ErrNotExist, "", "the mirror set %.100q no longer has the requested snapshot", set)
}
