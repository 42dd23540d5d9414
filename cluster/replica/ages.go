package replica

import (
	"encoding/binary"
	"fmt"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Two copies have the same version of a block if neither has changed it since an entry that both
// have (R34). The ages of a layer (store rule 34) show that without reading the block.

// agesBytes is the size of objstore.Ages on the wire: Merged, and then Written and Sources of each
// block.
const agesBytes = 8 * (1 + 2*objstore.BlocksPerObject)

func (o *objectHere) Ages(vid objstore.Vid) (*objstore.Ages, error) {
	a, err := o.data.Ages(o.key, vid)
	if isBad(err) {
		return nil, nil
	}
	return a, err
}

func (o *objectThere) Ages(vid objstore.Vid) (*objstore.Ages, error) {
	m := wire.Block{Key: uint64(o.key), Vid: uint32(vid)}
	answer, err := o.ask(wire.KindAges, 0, m.Append(nil), nil, nil)
	switch {
	case err != nil || len(answer.Meta) == 0:
		return nil, err
	case len(answer.Meta) != agesBytes:
		return nil, fmt.Errorf("node %d: ages of %d bytes", o.m.Node, len(answer.Meta))
	}
	a := &objstore.Ages{Merged: binary.LittleEndian.Uint64(answer.Meta)}
	for b := range a.Written {
		a.Written[b] = binary.LittleEndian.Uint64(answer.Meta[8+16*b:])
		a.Sources[b] = objstore.Source(binary.LittleEndian.Uint64(answer.Meta[16+16*b:]))
	}
	return a, nil
}

// tellAges describes one layer for the primary, in a goroutine of its own.
func (g *group) tellAges(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	g.mu.Lock()
	defer g.mu.Unlock()
	var m wire.Block
	o, s := g.admitReader(f, b)
	if s == wire.StatusOK && m.Parse(f.Meta) != nil {
		s = wire.StatusInvalid
	}
	if s != wire.StatusOK {
		g.deny(c, f, s, nil, b)
		return
	}
	o.key = objstore.Key(m.Key)
	h := wire.Header{Kind: f.Kind | wire.KindAnswer, ID: f.ID, Group: f.Group, Term: f.Term}
	g.e.wg.Go(func() {
		var meta []byte
		if a, err := o.Ages(objstore.Vid(m.Vid)); err != nil {
			h.Status, meta = statusOf(err), []byte(err.Error())
		} else if a != nil {
			meta = binary.LittleEndian.AppendUint64(make([]byte, 0, agesBytes), a.Merged)
			for b, lsn := range a.Written {
				meta = binary.LittleEndian.AppendUint64(meta, lsn)
				meta = binary.LittleEndian.AppendUint64(meta, uint64(a.Sources[b]))
			}
		}
		c.Send(&h, meta, nil, nil)
		c.Flush()
	})
}
