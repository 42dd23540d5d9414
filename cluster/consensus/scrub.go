package consensus

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
)

// Scrub reads raft's log and snapshots from the drive, and replaces what is damaged by what this
// node has in memory. It returns the damage that it found, and an error if some remains.
func (c *Consensus) Scrub() (found []error, err error) {
	if c.Fetching() {
		return nil, nil
	}
	damage, err := c.logs.scrub()
	if damage != nil {
		found = append(found, damage)
	}
	more, snapErr := c.scrubSnapshots()
	return append(found, more...), errors.Join(err, snapErr)
}

// Suspect receives a value when raft has met a damaged snapshot: Scrub should run now.
func (c *Consensus) Suspect() <-chan struct{} { return c.suspect }

func (c *Consensus) suspectDamage() {
	select {
	case c.suspect <- struct{}{}:
	default:
	}
}

func (s *store) scrub() (damage, err error) {
	// The first pass does not hold up raft, so a concurrent transaction may confuse it.
	if s.compare() == nil {
		return nil, nil
	}
	defer s.lock()()
	if s.discarded {
		return nil, nil
	}
	damage = s.compare()
	if !errors.Is(damage, ErrDamaged) {
		return nil, damage
	}
	if err := s.medium.Rewrite(*s.now.Load()); err != nil {
		return damage, fmt.Errorf("write %s again: %w", LogName, err)
	}
	return damage, nil
}

// compare checks that the medium holds what memory holds.
func (s *store) compare() error {
	stored, _, err := loadVerified(s.medium)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%s is %w", LogName, medium.Damaged("it has disappeared"))
	case err == nil && string(stored.Seal(0)) != string(s.now.Load().Seal(0)):
		return fmt.Errorf("%s is %w", LogName, medium.Damaged("its last write is missing"))
	}
	return err
}

func (c *Consensus) scrubSnapshots() (found []error, err error) {
	m := c.logs.medium
	in := inspection{Content: *c.logs.now.Load()}
	needed := in.addSnapshots(m)
	if needed != nil && !errors.Is(needed, ErrDamaged) {
		return nil, needed
	}
	for _, bad := range in.snaps.bad {
		found = append(found, bad.err)
	}
	if needed != nil {
		if len(found) == 0 {
			found = append(found, needed)
		}
		if err := c.outcome(c.raft.Snapshot()); err != nil {
			return found, fmt.Errorf("take a new raft snapshot: %w", err)
		}
	}
	for _, bad := range in.snaps.bad { // raft may have removed it
		if err := m.SetSnapshotAside(bad.id); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return found, err
		}
	}
	for _, s := range in.snaps.good {
		m.SealSnapshot(s.ID) // on failure, the next scrub tries again
	}
	return found, nil
}
