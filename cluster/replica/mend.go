package replica

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// What `sheep cluster check` finds to be bad is repaired at once, on all replicas, as what their
// scrubs find (rot.go).

// repair has everything repaired that a look at an object found, and returns what was in the way
// last.
func (c *check) repair(ctx context.Context, key objstore.Key, s *sight) (why error) {
	for i := range s.ills {
		x, err := &s.ills[i], error(nil)
		switch {
		case x.lost && x.at == nil:
			err = c.t.healer().replaceLost(key, nil, forCheck)
		case x.lost:
			err = c.t.restore(x.at, key)
		case x.at != nil:
			x.blocks, err = c.badBlocks(ctx, key, x.at, s.unit)
			if hidden := x.bad - len(x.blocks); err == nil && hidden > 0 {
				err = wait.Sleep(ctx, checkPause+time.Duration(min(hidden, rotQueueMax))*hiddenPause)
			}
		}
		if err != nil {
			why = err
		}
		for k := range x.blocks {
			if err := c.t.healer().renew(&x.blocks[k]); err != nil {
				why = err
			}
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
		}
	}
	return why
}

// hiddenPause is the time that a replica gets for each block that is bad beneath its page cache. It
// asks for the repair of such blocks by itself.
const hiddenPause = 20 * time.Millisecond

// askedMax is how many blocks a replica is asked for at once.
const askedMax = 16

// badBlocks finds out which blocks of an object a replica cannot read. It says only how many they
// are when it verifies the object.
func (c *check) badBlocks(ctx context.Context, key objstore.Key, m *member, u *objstore.Unit) (bad []blockID, err error) {
	if u == nil {
		return nil, errLater // ours comes first
	}
	there := c.t.objectOn(ctx, m, key, 0)
	var mu sync.Mutex // guards bad
	var asking errgroup.Group
	asking.SetLimit(askedMax)
	ask := func(b blockID) error {
		var block [objstore.BlockSize]byte
		var crc [1]uint32
		if err := there.Read(b.vid, int(b.block), block[:], crc[:]); !isBad(err) {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		bad = append(bad, b)
		return nil
	}
	for _, v := range u.Versions {
		for _, bl := range v.Blocks {
			if bl.Plain() || bl.State == objstore.Bad {
				asking.Go(func() error { return ask(blockID{key, v.Vid, uint32(bl.Block)}) })
			}
		}
	}
	err = asking.Wait()
	return bad, err
}
