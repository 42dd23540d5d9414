package erasure

import (
	"context"
	"errors"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/stripe"
)

// A broken stripe cannot get its parity back, so its readable blocks become plain again (E7). Their
// M+1 copies survive as many losses as the code, and need no holder. The encoder then makes a new
// stripe of them.

// evacuateRun is how many blocks one entry carries.
const evacuateRun = 64

// evacuate writes the blocks that the remains of a stripe can give back into their layers. It
// returns the blocks that stay in the stripe, and whether the stripe is gone.
func (pg *group) evacuate(ctx context.Context, rec *stripe.Record, remains *stripe.Remains) (lost []candidate, freed bool, err error) {
	if err := acquire(ctx, pg.encoding.turn); err != nil {
		return nil, false, err
	}
	defer func() { <-pg.encoding.turn }()
	// Only a pass that finds nothing to do proves that no block has evaded it, by a merge.
	for range triesMax {
		var readable []candidate
		err = pg.withAttempt(objstore.Key(rec.Name.Key), func(a *attempt) (err error) {
			var blocks []candidate
			if blocks, freed, err = a.blocksIn(ctx, rec.Name); err != nil {
				return err
			}
			readable, lost = nil, nil
			scratch := make([]byte, objstore.BlockSize)
			for _, c := range blocks {
				if remains.Block(c.was.Place(), scratch, c.crc) == nil {
					readable = append(readable, c)
				} else {
					lost = append(lost, c)
				}
			}
			return a.makePlain(ctx, readable, remains)
		})
		if errors.Is(err, replica.ErrLater) {
			err = wait.Sleep(ctx, tryPause)
		} else if err == nil && len(readable) == 0 {
			return lost, freed, nil
		}
		if err != nil {
			return lost, false, err
		}
	}
	return lost, false, errInterrupted
}

// blocksIn lists the blocks of a stripe that VDIs need. It frees the stripe if it is dead.
func (a *attempt) blocksIn(ctx context.Context, name stripe.Name) (blocks []candidate, freed bool, err error) {
	survey, err := a.freeStripes(ctx)
	if err != nil {
		return nil, false, err
	}
	i := slices.IndexFunc(survey.Stripes, func(s objstore.Stripe) bool { return s.Record.Name == name })
	if i < 0 || survey.Stripes[i].Live == 0 {
		err = a.pg.stillHas(a.data)
		return nil, err == nil, err
	}
	err = a.eachLayer(0, func(v *objstore.UnitVersion) bool {
		if !a.encodes(v) {
			return true
		}
		for _, bl := range v.Blocks {
			if bl.Encoded != 0 && bl.Encoded.Stripe() == survey.Stripes[i].Index {
				blocks = append(blocks, candidate{blockPlace{v.Vid, int(bl.Block)}, v.Gen, bl.CRC, bl.Encoded})
			}
		}
		return true
	})
	a.pg.mu.Lock()
	void := a.void
	a.pg.mu.Unlock()
	if err == nil && void {
		err = errInterrupted
	}
	return blocks, false, errors.Join(err, a.pg.stillHas(a.data))
}

// makePlain writes blocks durably, with the bytes that they have.
func (a *attempt) makePlain(ctx context.Context, blocks []candidate, remains *stripe.Remains) error {
	if len(blocks) == 0 {
		return nil
	}
	for len(blocks) > 0 {
		n := 1
		for n < min(len(blocks), evacuateRun) && blocks[n].follows(blocks[n-1]) {
			n++
		}
		if err := a.writeRun(ctx, blocks[:n], remains); err != nil {
			return err
		}
		blocks = blocks[n:]
	}
	ctx, cancel := context.WithTimeout(ctx, replica.CallTimeout)
	defer cancel()
	return a.pg.tenure.Flush(ctx)
}

// writeRun numbers one entry, unless one of its blocks has changed since it was listed (E3).
func (a *attempt) writeRun(ctx context.Context, run []candidate, remains *stripe.Remains) error {
	pg, data := a.pg, make([]byte, len(run)*objstore.BlockSize)
	for i, c := range run {
		if err := remains.Block(c.was.Place(), data[i*objstore.BlockSize:], c.crc); err != nil {
			return err
		}
	}
	if err := pg.rt.Pay(ctx, len(data)); err != nil {
		return err
	}
	en := a.entry(objstore.KindWrite, run[0].layer(), run[0].block, len(run))
	en.Data = data
	en.SumData()
	return a.append(ctx, &en, func(tx replica.Tx) error {
		if slices.ContainsFunc(run, func(c candidate) bool { return !a.unchanged(c) }) {
			return nil // the next pass takes the others
		}
		if tx.AtFillLimit { // R33
			return replica.ErrFillLimit
		}
		if _, err := tx.Number(en); err != nil {
			return err
		}
		pg.Rested(a.key)
		return nil
	})
}
