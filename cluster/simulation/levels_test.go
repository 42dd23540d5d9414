package simulation

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/seeded"
)

// beginning is what a seed's cluster is like.
type beginning struct {
	has   featureSet
	level int
	code  state.Coding
	near  *nearby // of TestSecondaryReads; else nil
	aims  *aimer  // of TestAimedFaults; else nil
}

// beginningOf lets a cluster with an old level begin at any that its other features allow. Under
// -sim.level, features that need a higher one are left out.
func beginningOf(seed uint64) beginning {
	b := beginning{has: featuresOf(seed), level: cmp.Or(*simLevel, state.NewestLevel)}
	least := 1
	for _, f := range features {
		if b.has[f.name] = b.has[f.name] && f.level <= b.level; b.has[f.name] {
			least = max(least, f.level)
		}
	}
	if b.has[oldLevel] && *simLevel == 0 && least < state.NewestLevel {
		b.level = least + seeded.Stream(seed, "level").IntN(state.NewestLevel-least)
	}
	b.has[oldLevel] = b.level < state.NewestLevel
	if b.has[coded] {
		b.code = codeOf(seed)
	}
	return b
}

// upgrade raises the cluster's level: by one, as an older release would, or to the newest.
func (w *sim) upgrade(r *rand.Rand) (err error) {
	was := w.Map().Level()
	switch m := w.Machine(r.IntN(len(w.Machines()))); {
	case was == state.NewestLevel:
		return nil
	case was+1 < state.NewestLevel && r.IntN(2) == 0:
		err = w.Raise(was + 1)
	case m.Node() == nil:
		err = fmt.Errorf("%s does not run", m.Host)
	default:
		ctx, cancel := context.WithTimeout(w.Ctx, 20*time.Second)
		defer cancel()
		_, err = m.Admin().Upgrade(ctx)
	}
	if err == nil {
		w.event("the cluster is at level %d", w.Map().Level())
	}
	return err
}
