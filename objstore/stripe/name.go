package stripe

import "fmt"

// Name identifies a stripe within its placement group. It is never used again (E1).
type Name struct {
	Key  uint64 // of the object whose blocks it holds
	Term uint64 // of the primary that encoded it
	N    uint64 // differs for each stripe of that object and term
}

// String is KEY.TERM.N, with the key in hexadecimal.
func (n Name) String() string { return fmt.Sprintf("%016x.%d.%d", n.Key, n.Term, n.N) }

// Position says which of the group's holders has a shard. N rotates the order, so that each holder
// has parity as often as the others.
func (n Name) Position(shard, shards int) int { return (shard + n.rotation(shards)) % shards }

// ShardAt is the inverse of Position.
func (n Name) ShardAt(position, shards int) int {
	return (position + shards - n.rotation(shards)) % shards
}

func (n Name) rotation(shards int) int { return int(n.N % uint64(shards)) }
