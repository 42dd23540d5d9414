package stripe

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/klauspost/reedsolomon"
)

// Limits that are part of the format.
const (
	blockSize = 4096
	BlocksMax = 1024 // in one stripe
	kMax      = 16
	mMax      = 15
)

var (
	// errFormat is a record, a name or an argument that is not valid.
	errFormat = errors.New("malformed")
	// ErrCorrupt means that shards do not hold the bytes that were encoded.
	ErrCorrupt = errors.New("shard is corrupt")
	// ErrTooFew means that fewer than K shards are available.
	ErrTooFew = errors.New("too few shards")
)

// Code has K data shards and M parity shards. Any K of them hold all data.
type Code struct{ K, M int }

// Shards is the number of shards in a stripe.
func (c Code) Shards() int { return c.K + c.M }

// Lost reports whether a page is beyond hope, so that its reads fail rather than wait (E7). It is
// corrupt in some shards, and others are absent. Those may return, unless a forced recovery has
// given them up. Reads and the status both decide by this function.
func (c Code) Lost(corrupt, absent int, givenUp bool) bool {
	return corrupt > c.M || givenUp && corrupt+absent > c.M
}

func (c Code) String() string { return fmt.Sprintf("%d:%d", c.K, c.M) }

// Validate refuses a code that the format cannot hold. 1:0 is a single compressed copy.
func (c Code) Validate() error {
	if c.K < 1 || c.K > kMax || c.M < 0 || c.M > mMax || c.K > 1 && c.M == 0 {
		return fmt.Errorf("code %v: want 1 to %d data shards and 1 to %d parity shards: %w", c, kMax, mMax, errFormat)
	}
	return nil
}

// cachedShardsMax is the widest code whose inverted matrices are cached. There is one for each set
// of K shards, and wider codes have too many sets.
const cachedShardsMax = 16

var coders sync.Map // Code to reedsolomon.Encoder

// coder returns the encoder of a valid code with K > 1.
func (c Code) coder() reedsolomon.Encoder {
	v, ok := coders.Load(c)
	if !ok {
		v, _ = coders.LoadOrStore(c, c.newCoder())
	}
	return v.(reedsolomon.Encoder)
}

func (c Code) newCoder(options ...reedsolomon.Option) reedsolomon.Encoder {
	options = append(options, reedsolomon.WithCauchyMatrix(), reedsolomon.WithMaxGoroutines(1),
		reedsolomon.WithInversionCache(c.Shards() <= cachedShardsMax))
	coder, err := reedsolomon.New(c.K, c.M, options...)
	if err != nil {
		panic(fmt.Sprintf("stripe: code %v: %v", c, err))
	}
	return coder
}

// split cuts data, whose length is a multiple of K, into shards and adds the parity. The data
// shards share its memory, and with K = 1 so do the others.
func (c Code) split(data []byte) ([][]byte, error) {
	if c.K == 1 {
		return slices.Repeat([][]byte{data}, c.Shards()), nil
	}
	size := len(data) / c.K
	shards := slices.Collect(slices.Chunk(data, size))
	for range c.M {
		shards = append(shards, make([]byte, size))
	}
	return shards, c.coder().Encode(shards)
}

// Reconstruct returns a byte range of one shard. parts has the same range of each shard, or nil
// where that is missing; any K of them are enough. parts is not changed, and the result may be one
// of them. Nothing is verified: a wrong part gives wrong bytes.
func (c Code) Reconstruct(parts [][]byte, shard int) ([]byte, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	if len(parts) != c.Shards() || shard < 0 || shard >= len(parts) {
		return nil, fmt.Errorf("reconstruct shard %d of %d with code %v: %w", shard, len(parts), c, errFormat)
	}
	if len(parts[shard]) > 0 {
		return parts[shard], nil
	}
	all, have := make([][]byte, len(parts)), 0
	for i, p := range parts {
		if len(p) == 0 {
			continue // the library would write into its capacity
		}
		if c.K == 1 {
			return bytes.Clone(p), nil
		}
		all[i] = p
		have++
	}
	if have < c.K {
		return nil, fmt.Errorf("reconstruct shard %d: code %v needs %d shards and has %d: %w", shard, c, c.K, have, ErrTooFew)
	}
	wanted := make([]bool, len(all))
	wanted[shard] = true
	if err := c.coder().ReconstructSome(all, wanted); err != nil {
		return nil, fmt.Errorf("reconstruct shard %d: %v: %w", shard, err, errFormat)
	}
	return all[shard], nil
}
