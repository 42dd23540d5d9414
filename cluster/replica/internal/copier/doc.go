// Package copier makes one copy of an object, the target, equal to another, the source. It sends
// only the blocks that the target lacks, and most of them while clients still write to the source.
//
// A resync copies to another node, a move to another drive, and a primary that has lost an object
// copies it from another node. The copier sees each end as an [Object]. It has no lock and no
// goroutine, and knows nothing of groups or connections.
//
// # A copy
//
//	Precopy  compares both ends and sends the blocks that differ, while entries change the source
//	         (the caller now pauses the writes to the object)
//	Finish   compares again, sends what has changed meanwhile, and installs the object
//
// The target keeps the blocks that it receives where no read sees them. Installing switches to the
// source's description at once. Each block of that description was either sent, or stays as the
// target had it. Precopy is optional: it only makes the pause short.
//
// # Why a block is copied
//
// A block is copied unless something proves that the target has the same bytes. Equal checksums are
// not enough (R20). The function evidence.judge in proof.go has all the proofs, and decides about
// every block.
//
// # Long objects
//
// An object has a layer for each snapshot and clone that wrote to it, and thousands of layers do
// not fit into one message. Such an object is copied in parts of some layers each. Every part is
// compared, sent and then laid, which installs only its layers. Later passes repeat that for the
// layers that have changed. From the first part until Finish, nobody can read the target.
//
// # Bad blocks
//
// A block that the source cannot read must not destroy a good one (R34). Precopy tries to have it
// repaired, first from the other replicas and then from the target. If it stays bad, the target
// keeps its own block where the ages prove that this is the current version. Otherwise the target's
// block is set aside, and the block is installed as bad.
//
// # Files
//
//	object.go  what the copier needs of each end
//	copier.go  the two steps of a copy
//	proof.go   which blocks may stay
//	send.go    reading and sending the others
//	parts.go   long objects
package copier
