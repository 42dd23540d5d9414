// Package stripe compresses blocks and spreads them over shards with an erasure code. It does no
// I/O.
//
// A stripe holds up to 1,024 blocks of one object. Each block is compressed by itself, so a small
// read decompresses only what it asks for. The results are laid end to end, padded with zeros, and
// cut into K data shards of equal size. M parity shards are added. For 4:2:
//
//	places   │ 0 │1│  2  │ 3 │4│  5  │6│ 7 │  8  │9│ zeros │
//	shards   │     0     │     1     │     2     │    3    │     4     │     5     │
//	          ───────────────────── data ────────────────── ─────── parity ────────
//
// A block's position in the stripe is its place. The stripe's [Record] has the length of each
// block, and a hash of each shard.
//
// The code works byte by byte: byte i of a shard depends only on byte i of the others. So any range
// of a lost shard follows from the same range of K others. With K = 1 all shards are equal.
//
// # Format
//
// The code is Reed-Solomon over GF(2^8) with the polynomial 0x11d and a Cauchy matrix: shard r, for
// r >= K, is the sum over the data shards c of shard c divided by (r xor c). A compressed block is
// one zstd frame. The files in testdata fix both, whichever library computes them.
package stripe
