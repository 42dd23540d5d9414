// Package backup writes what changed in a disk between two snapshots to a stream, and makes a disk
// and its snapshots out of such streams again, in any cluster.
//
// # The stream
//
//	┌─────────┬────────┬──────┬────────┬────────┬─────┬─────┐
//	│ 8 bytes │ 4      │ head │ object │ object │  …  │ end │
//	│ sheepbak│ format │      │        │        │     │     │
//	└─────────┴────────┴──────┴────────┴────────┴─────┴─────┘
//
// Numbers are little-endian. All after the first 12 bytes are records:
//
//	 0      4       8        12       16
//	┌──────┬───────┬────────┬────────┬────────┐
//	│ kind │ index │ length │ CRC-32C│ body … │   length: of the body; the CRC is of all but itself
//	└──────┴───────┴────────┴────────┴────────┘
//
//	head      Head, as JSON
//	object    what changed in one object of 4 MiB, compressed by zstd. Their indexes rise.
//	end       how many objects there were (8 bytes), and the SHA-256 of the stream up to here
//
// An object, when it is decompressed:
//
//	 0      4                  4 + 8 runs
//	┌──────┬───────┬───────┬──┬─────────────┬──────────────┐
//	│ runs │ run 0 │ run 1 │ …│ extra bytes │ blocks       │
//	└──────┴───────┴───────┴──┴─────────────┴──────────────┘
//
//	run       first block (2 bytes), blocks (2), what they hold (4): 0 zeros, 1 data
//	extra     Head.Extra bytes for each block with data: format 1 has none.
//	blocks    4 KiB for each block with data; ciphertext if the head has Encryption
//
// A transfer stream, from one cluster straight to another, has two more kinds of records:
//
//	keepalive   empty; the sender is still at work
//	failure     the sender's error, as text; index 1: the snapshot has an unreadable block
//
// Two versions guard the format. A reader refuses a format that it does not know, and a head whose
// Needs names something that it does not know. Fields that are added to the head are ignored by
// older readers.
//
// The compression is zstd by github.com/klauspost/compress: the standard library has none that is
// as quick, and `zstd` reads what it writes.
//
// # What it promises
//
//   - A stream that ends well holds every block that differs between the two snapshots.
//   - A restored snapshot gets its name when the whole stream was read, and its blocks were read
//     back from the cluster. Until then nothing that was there changes.
package backup
