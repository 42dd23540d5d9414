package seeded

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
)

// Stream returns the random numbers that a seed has for one purpose. What other streams are asked
// for does not change them.
func Stream(seed uint64, purpose string) *rand.Rand {
	return rand.New(rand.NewChaCha8(sha256.Sum256(fmt.Append(nil, seed, " ", purpose))))
}

// Urn draws kinds of faults. Each kind recurs at random intervals of its own, and the one that is
// due first is drawn. So a new kind only comes in between: the others keep their order and their
// random numbers.
type Urn[K any] struct {
	Seed  uint64
	kinds []*recurring[K]
}

type recurring[K any] struct {
	kind      K
	name      string
	weight    float64
	intervals *rand.Rand
	due       float64
	drawn     int
}

func (k *recurring[K]) advance() { k.due += k.intervals.ExpFloat64() / k.weight }

// Add puts a kind in, which is drawn in proportion to its weight.
func (u *Urn[K]) Add(name string, weight int, kind K) {
	if weight > 0 {
		k := &recurring[K]{kind: kind, name: name, weight: float64(weight), intervals: Stream(u.Seed, "intervals of "+name)}
		k.advance()
		u.kinds = append(u.kinds, k)
	}
}

// Empty reports whether there is nothing to draw.
func (u *Urn[K]) Empty() bool { return len(u.kinds) == 0 }

// Draw returns the next kind, and the random numbers for this fault.
func (u *Urn[K]) Draw() (K, *rand.Rand) {
	next := u.kinds[0]
	for _, k := range u.kinds {
		if k.due < next.due {
			next = k
		}
	}
	next.advance()
	next.drawn++
	return next.kind, Stream(u.Seed, fmt.Sprint("fault ", next.drawn, " of ", next.name))
}
