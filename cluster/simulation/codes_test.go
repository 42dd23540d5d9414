package simulation

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/erasure"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/seeded"
)

// With codes, blocks are encoded after milliseconds of rest, in stripes of any size, so that all
// five steps meet writes and faults all the time. The cluster keeps M+1 copies, so the faults that
// count on a number of copies fit the code too. A rescue follows the loss of at most M nodes.

var simCode = flag.String("sim.code", "", "all clusters use this code, such as 1:2 or 4:2; otherwise by the seed")

var codes = []state.Coding{{Data: 1, Parity: 2}, {Data: 2, Parity: 1}, {Data: 2, Parity: 2}, {Data: 4, Parity: 2}}

// codeOf is the code of a seed that has one. The blocks that clients write compress to a few
// bytes, so only stripes without compression have data in all their shards.
func codeOf(seed uint64) state.Coding {
	r := seeded.Stream(seed, "code")
	code := codes[r.IntN(len(codes))]
	if _, err := fmt.Sscanf(*simCode, "%d:%d", &code.Data, &code.Parity); err != nil && *simCode != "" {
		panic("-sim.code: write it as K:M, such as 4:2")
	}
	code.Compress = code.Data == 1 || r.IntN(3) == 0
	return code
}

// beginCoding shortens the rest of a seed with a code.
func (w *sim) beginCoding() {
	if !w.code.Encodes() {
		return
	}
	rest := []string{"10ms", "50ms", "400ms"}[w.rng.IntN(3)]
	w.must(&state.Command{Set: &state.Set{Key: "encode-after", Value: rest}})
	w.event("code %+v after %s", w.code, rest)
	w.seen.add(fmt.Sprintf("codes: %d:%d", w.code.Data, w.code.Parity))
}

// codeFor is the code of a new VDI: the seed's, if the nodes can hold it now.
func (w *sim) codeFor() *state.Coding {
	if !w.code.Encodes() || w.Map().CheckLayout(state.Layout{Copies: w.copies, Code: w.code}) != nil {
		return nil
	}
	return &w.code
}

// alterCode moves a VDI between plain copies, compressed copies and the seed's code.
func (w *sim) alterCode(r *rand.Rand, name string) {
	cmd := &state.AlterCopy{Name: name, Copies: w.copies}
	switch r.IntN(4) {
	case 0:
	case 1:
		cmd.Code = &state.Coding{Compress: true}
	default:
		cmd.Code = &w.code
	}
	_, err := w.try(&state.Command{AlterCopy: cmd})
	if w.event("code %v for %s: %v", cmd.Code, name, err); err == nil {
		w.seen.add(alterCopy)
	}
}

// WholeNow is the world's, and requires that every stripe has all its shards.
func (w *sim) WholeNow() bool {
	if !w.World.WholeNow() || !w.HoldersSettled() {
		return false
	}
	for _, m := range w.Machines() {
		if n := m.Node(); n != nil && slices.ContainsFunc(n.Erasure().Health(), func(h erasure.Health) bool {
			return h.Pending || h.Missing+h.Unreadable+h.Lost > 0
		}) {
			return false
		}
	}
	return true
}

// noteCoding counts what the encoders and readers have done so far.
func (w *sim) noteCoding() {
	for _, m := range w.Machines() {
		n := m.Node()
		if n == nil {
			continue
		}
		s := &n.Engine().Stats
		for what, count := range map[string]int64{
			coded: s.Stripes.Load(), "codes: stripes were repacked": s.Repacked.Load(),
			"codes: reads were degraded": s.DegradedReads.Load(), "codes: shards were rebuilt": s.ShardsRebuilt.Load(),
		} {
			if count > 0 {
				w.seen.add(what)
			}
		}
	}
}

// decodable says that the loss of these machines leaves every group with a code K shards of each
// stripe, and a copy that is in sync.
func (w *sim) decodable(lost []*machine) bool {
	m := w.Map()
	gone := func(id state.NodeID) bool {
		return id == state.NoNode || slices.ContainsFunc(lost, func(x *machine) bool { return x.uuid == m.Node(id).UUID })
	}
	return len(lost) <= w.code.Parity && !slices.ContainsFunc(m.Groups, func(g *state.Group) bool {
		left := slices.ContainsFunc(g.InSync, func(b state.Member) bool { return !gone(b.Node) })
		return len(g.Holders) > 0 && (!left || !m.MayEncode(g))
	})
}

// stripesMatch waits until the shards are exactly those of the records.
func (w *sim) stripesMatch() {
	w.noteCoding()
	var err error
	if !w.until(healTime, "records and shards match", func() bool {
		if err = w.CheckStripes(); err != nil {
			time.Sleep(500 * time.Millisecond)
		}
		return err == nil
	}) {
		w.t.Error(err)
	}
}
