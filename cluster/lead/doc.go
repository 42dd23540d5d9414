// Package lead is what the node does that leads raft. It looks at the map and at who has a lease,
// and proposes what follows:
//
//	what it sees                                            what it proposes
//	a lease ran out, or a guardian saw a process exit (R8)  Ended
//	a new incarnation asks for its first lease (R6)         InService; then the Keeper grants it
//	members of a lost set are back (R6)                     Resume
//	a node is down for longer than rebuild-after            NodeOut
//	all groups have reported for a snapshot (R22)           FreezeVDI; AbortClose if some are late
//	a snapshot is due, or too old, by a disk's rule         CloseVDI, DeleteVDI
//	a minute has begun, or five have passed                 CloseVDI, ExpireMinutely
//	a guest is frozen, or its hook is gone or late          AdvanceQuiesce
//	time has passed while the trash holds something         AgeTrash
//	nodes report higher write counts                        CountWrites
//	a client program is silent                              CloseSess
//	nobody came to take a VDI over                          EndHandover
//	a node asks to join; a voter is missing or removed      a change of raft's members
//
// A new leader finds all of this again, in the map and in what nodes repeat. What a leader
// measures, such as how long a node is away, begins anew with each leadership.
//
// [Leader.Prepare] fills in what commands say of leases, in the order of the log.
//
// Goroutines: Run, which package consensus calls, one at a time; and at most one for each kind of
// thing that is proposed (Leader.task). All end with the leadership.
package lead
