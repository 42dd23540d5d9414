package memlog

import (
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
)

// Lose removes the log and all snapshots. No process may be using m.
func (m *Memory) Lose() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lose()
}

// Clone copies the log and the snapshots, as an image of the drive does.
func (m *Memory) Clone() *Memory {
	m.mu.Lock()
	defer m.mu.Unlock()
	clone := New()
	clone.snaps, clone.tx, clone.absent = slices.Clone(m.snaps), m.tx, m.absent
	first, _ := m.Store.FirstIndex()
	last, _ := m.Store.LastIndex()
	for i := first; i <= last && i > 0; i++ {
		if e := new(raft.Log); m.Store.GetLog(i, e) == nil {
			clone.Store.StoreLog(e)
		}
	}
	for _, k := range append([]string{medium.SealKey}, medium.VoteKeys...) {
		if v, err := m.Store.Get([]byte(k)); err == nil {
			clone.set(k, v)
		}
	}
	return clone
}

// CutAfter drops the entries after index, as if they had never arrived. No process may be using m.
func (m *Memory) CutAfter(index uint64) error {
	c, _, err := m.Load()
	if err != nil {
		return err
	}
	at, _ := c.Find(index + 1)
	return m.Commit(medium.Change{Drop: c.Entries[at:]}, medium.Content{Entries: c.Entries[:at], Values: c.Values})
}

// Flip flips a random bit of an entry, of the term or the vote, or of a snapshot, and says of
// which. It returns "" if nothing is stored.
func (m *Memory) Flip(rng *rand.Rand) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	flips := []func(*rand.Rand) string{m.flipEntry, m.flipVote, m.flipSnapshot}
	for _, i := range rng.Perm(len(flips)) {
		if what := flips[i](rng); what != "" {
			return what
		}
	}
	return ""
}

// flipped returns a copy: running nodes share the bytes.
func flipped(rng *rand.Rand, b []byte) []byte {
	b = slices.Clone(b)
	b[rng.IntN(len(b))] ^= 1 << rng.IntN(8)
	return b
}

func (m *Memory) flipEntry(rng *rand.Rand) string {
	first, _ := m.Store.FirstIndex()
	last, _ := m.Store.LastIndex()
	e := new(raft.Log)
	if last == 0 || m.Store.GetLog(first+rng.Uint64N(last-first+1), e) != nil {
		return ""
	}
	if len(e.Data) == 0 || rng.IntN(8) == 0 {
		e.Term ^= 1 << rng.IntN(64)
	} else {
		e.Data = flipped(rng, e.Data)
	}
	m.Store.StoreLog(e)
	return fmt.Sprint("entry ", e.Index)
}

func (m *Memory) flipVote(rng *rand.Rand) string {
	key := medium.VoteKeys[rng.IntN(len(medium.VoteKeys))]
	v, _ := m.Store.Get([]byte(key))
	if len(v) == 0 {
		return ""
	}
	m.set(key, flipped(rng, v))
	return key
}

func (m *Memory) flipSnapshot(rng *rand.Rand) string {
	if len(m.snaps) == 0 {
		return ""
	}
	s := &m.snaps[0]
	if rng.IntN(2) == 0 {
		s.meta = flipped(rng, s.meta)
	} else {
		s.data = flipped(rng, s.data)
	}
	return "snapshot " + s.id
}
