package erasure

import (
	"context"
	"errors"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/stripe"
)

// This file chooses the blocks of a stripe, and reads them.

// encodeRun is how many blocks the encoder reads at once.
const encodeRun = 256

// blockPlace is a position in an object's layers, which are ordered by vid.
type blockPlace struct {
	vid   objstore.Vid
	block int
}

func (p blockPlace) next() blockPlace { return blockPlace{p.vid, p.block + 1} }

// candidate is a block for a new stripe.
type candidate struct {
	blockPlace
	gen uint64
	crc uint32           // of the bytes that were read
	was objstore.Pointer // its place in an older stripe; 0: it is plain
}

func (c candidate) layer() objstore.VidGen { return objstore.VidGen{Vid: c.vid, Gen: c.gen} }

func (c candidate) repacked() bool { return c.was != 0 }

// follows says that c is the neighbour of a block, and is stored in the same way.
func (c candidate) follows(before candidate) bool {
	return c.blockPlace == before.next() && c.repacked() == before.repacked() && c.was.Stripe() == before.was.Stripe()
}

// worthwhile says that blocks are enough for a stripe. Any number is, if it frees an older stripe.
func (a *attempt) worthwhile(blocks []candidate) bool {
	return len(blocks) >= a.pg.svc.cfg.StripeBlocksMin || slices.ContainsFunc(blocks, candidate.repacked)
}

// choose lists the next blocks from a place on: those that are plain, and those in the stripes with
// these indexes.
func (a *attempt) choose(survey *objstore.Survey, repack []int, from blockPlace) ([]candidate, error) {
	if len(repack) == 0 && survey.Plain < a.pg.svc.cfg.StripeBlocksMin {
		return nil, nil
	}
	fleeting, err := a.fleeting()
	if err != nil {
		return nil, err
	}
	return a.gather(from, func(vid objstore.Vid, bl objstore.UnitBlock) bool {
		return bl.Plain() && !fleeting[vid].has(bl.Block) || bl.Encoded != 0 && slices.Contains(repack, bl.Encoded.Stripe())
	})
}

// gather lists the blocks from a place on that match, up to a stripe of them.
func (a *attempt) gather(from blockPlace, match func(objstore.Vid, objstore.UnitBlock) bool) (blocks []candidate, err error) {
	err = a.eachLayer(from.vid, func(v *objstore.UnitVersion) bool {
		if !a.encodes(v) {
			return true
		}
		for _, bl := range v.Blocks {
			passed := v.Vid == from.vid && int(bl.Block) < from.block
			if !passed && len(blocks) < stripe.BlocksMax && match(v.Vid, bl) {
				blocks = append(blocks, candidate{blockPlace: blockPlace{v.Vid, int(bl.Block)}, gen: v.Gen, was: bl.Encoded})
			}
		}
		return len(blocks) < stripe.BlocksMax
	})
	return blocks, err
}

// encodes says whether a layer gains from encoding. It does not if the collector is about to free
// it, or if it is encrypted and the code only compresses.
func (a *attempt) encodes(layer *objstore.UnitVersion) bool {
	now := a.pg.tenure.State()
	d := now.Map.VDI(layer.Vid)
	if d == nil || d.Gen != layer.Gen || d.Encryption != nil && a.pg.encoding.code.Data == 1 {
		return false
	}
	return !a.pg.unread(now, layer)
}

// codec is how blocks are compressed. Ciphertext does not compress.
func (a *attempt) codec(blocks []candidate) stripe.Codec {
	if d := a.pg.rt.Map().VDI(blocks[0].vid); !a.pg.encoding.code.Compress || d != nil && d.Encryption != nil {
		return stripe.Raw
	}
	return stripe.Zstd
}

// eachLayer calls f for the layers of VDIs from a vid on, until it returns false.
func (a *attempt) eachLayer(from objstore.Vid, f func(*objstore.UnitVersion) bool) error {
	return eachLayer(a.data, a.key, from, f)
}

func eachLayer(data *objstore.Group, key objstore.Key, from objstore.Vid, f func(*objstore.UnitVersion) bool) error {
	r := objstore.Range{After: max(from, 1) - 1, To: objstore.RecordVid - 1, Blocks: stripe.BlocksMax}
	for {
		u, more, err := data.Part(key, r)
		if err != nil || u == nil {
			return err
		}
		for i := range u.Versions {
			if !f(&u.Versions[i]) {
				return nil
			}
			r.After = u.Versions[i].Vid
		}
		if !more {
			return nil
		}
	}
}

// plainBlocks counts the blocks of each layer that are not encoded.
func (a *attempt) plainBlocks(survey *objstore.Survey) (list []layerBlocks, err error) {
	if survey.Plain == 0 {
		return nil, nil
	}
	err = a.eachLayer(0, func(v *objstore.UnitVersion) bool {
		x := layerBlocks{vid: v.Vid}
		for _, bl := range v.Blocks {
			if bl.Plain() {
				x.blocks++
			}
		}
		if x.blocks > 0 {
			list = append(list, x)
		}
		return true
	})
	return list, err
}

// read reads blocks into dst at the node's pace, and returns those that it could read. A block that
// is bad here is left out, and is repaired as if the scrub had found it. So are runs in a broken
// stripe, which are left to the salvage.
func (a *attempt) read(ctx context.Context, blocks []candidate, dst []byte) (good []candidate, err error) {
	var crcs [encodeRun]uint32
	for limit := encodeRun; len(blocks) > 0; {
		n := 1
		for n < min(len(blocks), limit) && blocks[n].follows(blocks[n-1]) {
			n++
		}
		if err := a.pg.rt.Pay(ctx, n*objstore.BlockSize); err != nil {
			return nil, err
		}
		run := dst[len(good)*objstore.BlockSize:][:n*objstore.BlockSize]
		layer := replica.Layer{UnitVersion: objstore.UnitVersion{Vid: blocks[0].vid, Gen: blocks[0].gen}, Key: a.key, Data: a.data}
		err := a.pg.tenure.Read(ctx, layer, blocks[0].block, run, crcs[:n])
		switch bad, isBad := errors.AsType[*objstore.BlockError](err); {
		case err == nil:
			for i, c := range blocks[:n] {
				c.crc = crcs[i]
				good = append(good, c)
			}
		case isBad && bad.Vid == blocks[0].vid && !errors.Is(err, objstore.ErrDamaged):
			if n > 1 {
				limit = 1
				continue
			}
			a.pg.rt.QueueRepair(bad)
		case !errors.Is(err, replica.ErrStripeLost) && !replica.MetCorruptShard(err):
			return nil, err
		}
		blocks = blocks[n:]
	}
	return good, nil
}
