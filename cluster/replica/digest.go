package replica

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/copier"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

const digestBytes = 8 // on the wire

func (o *objectHere) Digests(vid objstore.Vid, wanted *objstore.Blocks) (*copier.Digests, error) {
	d := new(copier.Digests)
	u, _, err := o.Part(copier.OneLayer(vid))
	if isBad(err) {
		return d, nil
	}
	if err != nil || u == nil || len(u.Versions) == 0 {
		return d, err
	}
	list := slices.DeleteFunc(u.Versions[0].Blocks, func(b objstore.UnitBlock) bool {
		return !b.Plain() || wanted != nil && !wanted[b.Block]
	})
	for len(list) > 0 && err == nil {
		n := 1
		for n < min(len(list), copier.RunBlocks) && list[n].Block == list[0].Block+uint16(n) {
			n++
		}
		err = o.digestRun(d, vid, int(list[0].Block), n)
		list = list[n:]
	}
	return d, err
}

// digestRun reads n neighbours. It leaves out those that are bad or are no longer plain.
func (o *objectHere) digestRun(d *copier.Digests, vid objstore.Vid, first, n int) error {
	buf := wire.GetBuf(n * objstore.BlockSize)
	defer buf.Release()
	switch err := o.data.ReadSlotsOf(o.key, vid, first, n, buf.B, nil); {
	case err == nil:
		for i := range n {
			d[first+i] = copier.DigestOf(buf.B[i*objstore.BlockSize:][:objstore.BlockSize])
		}
	case !isBad(err) && !copier.NotPlain(err):
		return err
	case n > 1:
		return errors.Join(o.digestRun(d, vid, first, n/2), o.digestRun(d, vid, first+n/2, n-n/2))
	}
	return nil
}

func (o *objectThere) Digests(vid objstore.Vid, _ *objstore.Blocks) (*copier.Digests, error) {
	d := new(copier.Digests)
	m := wire.Block{Key: uint64(o.key), Vid: uint32(vid)}
	a, err := o.ask(wire.KindDigests, 0, m.Append(nil), nil, nil)
	if err != nil {
		return nil, err
	}
	if len(a.Meta) != len(d)*digestBytes {
		return nil, fmt.Errorf("node %d: digests of %d bytes", o.m.Node, len(a.Meta))
	}
	for i := range d {
		d[i] = copier.Digest(binary.LittleEndian.Uint64(a.Meta[i*digestBytes:]))
	}
	return d, nil
}

// tellDigests reads one layer for the primary, in a goroutine of its own.
func (g *group) tellDigests(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	g.mu.Lock()
	defer g.mu.Unlock()
	var m wire.Block
	s := g.admit(f, b)
	if s == wire.StatusOK && m.Parse(f.Meta) != nil {
		s = wire.StatusInvalid
	}
	if s != wire.StatusOK {
		g.deny(c, f, s, nil, b)
		return
	}
	o := &objectHere{key: objstore.Key(m.Key), store: g.local.store, data: g.local.data}
	h := wire.Header{Kind: f.Kind | wire.KindAnswer, ID: f.ID, Group: f.Group, Term: f.Term}
	g.e.wg.Go(func() {
		var meta []byte
		if d, err := o.Digests(objstore.Vid(m.Vid), nil); err != nil {
			h.Status, meta = statusOf(err), []byte(err.Error())
		} else {
			for _, x := range d {
				meta = binary.LittleEndian.AppendUint64(meta, uint64(x))
			}
		}
		c.Send(&h, meta, nil, nil)
		c.Flush()
	})
}
