package objstore

// annexLevel is the cluster level from which no older program opens the directory. From then on
// checkpoints write indexes (index.go) and patches (patch.go), and overwrite blocks in place
// (inplace.go), and blocks may be encoded (encoded.go).
const annexLevel = 3

// stampLevel is the level from which checkpoints write stamps (stamps.go). An older program would
// patch a table without regard to them. Copied objects get a second sum from then on, too.
const stampLevel = 6

// reachLevel is the level from which a store notices that it is incomplete (reach.go, doubt.go),
// knows what was flushed (flushed.go), and keeps the files that it writes off (former.go).
const reachLevel = 7

// hintLevel is the level from which the catalog keeps the hints of objects (hint.go).
const hintLevel = 8

// SetLevel tells the store that only programs of this cluster level or a higher one will open its
// directory. Until then it writes only what every release can read and check. The level never goes
// down, and a store that has used the formats of a level continues to use them after a restart.
func (s *Store) SetLevel(level int) {
	if level >= annexLevel && !s.annexes.Swap(true) {
		s.tidy.pending.Store(true)
	}
	if level >= reachLevel && !s.reach.wanted.Swap(true) {
		poke(s.reach.wake)
	}
	if level >= hintLevel {
		s.hints.Store(true)
	}
	if level >= stampLevel {
		s.stamps.Store(true)
	}
}

// noteStamps learns the level from a table that was read. A replay comes before SetLevel.
func (s *Store) noteStamps(v *table) {
	if v.stamps.at != nil {
		s.stamps.Store(true)
	}
}
