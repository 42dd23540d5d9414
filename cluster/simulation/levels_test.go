package simulation

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// beginning is what a seed's cluster is like.
type beginning struct {
	has   featureSet
	level int
	code  state.Coding
	near  *nearby // of TestSecondaryReads; else nil
	aims  *aimer  // of TestAimedFaults; else nil
}

func beginningOf(seed uint64) beginning {
	b := beginning{has: featuresOf(seed), level: cmp.Or(*simLevel, state.NewestLevel)}
	if b.has[oldLevel] && *simLevel == 0 {
		b.level = state.OldestLevel
	}
	b.has[oldLevel] = b.level < state.NewestLevel
	if b.has[coded] {
		b.code = codeOf(seed)
	}
	return b
}

// upgrade raises the cluster's level.
func (w *sim) upgrade(r *rand.Rand) (err error) {
	switch m := w.Machine(r.IntN(len(w.Machines()))); {
	case w.Map().AtLevel(state.NewestLevel):
		return nil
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
