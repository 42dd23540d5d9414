// Package world runs whole clusters in one process, for tests: true daemons (internal/app/daemon)
// with everything that `sheep daemon` runs. Only their disks (objstore/vfs/simfs), the network
// (cluster/memnet), time (testing/synctest) and gossip are simulated.
//
//	world.Run(t, world.Options{}, func(t *testing.T, w *world.World) { // three nodes, formatted and whole
//		w.Create("alpha", 64<<20)
//		disk := w.Program("guest").Disk("alpha")           // as sheep-nbd opens it; w.Machine(1).Disk("alpha"): as that node's NBD server does
//		disk.WriteAt(data, 0)
//		w.Machine(0).CutPower()                            // or Kill, Stop, Pause, Replace; w.Kill ends several in the same instant
//		disk.ReadAt(data, 0)
//		status, err := w.Machine(1).Admin().Status(w.Ctx)  // what `sheep cluster info` asks
//		w.Machine(0).Start()
//		w.Whole()                                          // waits until every group has all its copies, and compares them byte by byte
//	})
//
// Machine.Attach connects a guest to a node's NBD server, with the protocol and all.
//
// Options.Secure makes a secure cluster, and Options.Level one at an older level.
//
// Options.PeerNetwork adds a second network between the machines.
//
// Disk.Exercise uses a disk at random and keeps a model of it, and Disk.Holds compares the two.
//
// Options.Intercept decides the fate of single messages: they are late, lost, refused, or break
// their connection. World.Net cuts, slows, narrows, blocks, forgets and resets connections.
// Machines are hosts n0, n1, ... there, programs have the names that they were given.
// Machine.Disturb makes disks fail or wait.
// Options.Setup and Machine.Setup change what a daemon is told, and ProgramWith what a program's
// client is. Machine.Isolate cuts one off from the others, and Machine.Log can be full.
//
// Until and Pass let time pass. At every look they check that nobody serves who must not.
//
// Where a test needs other programs as clients, which live in real time, [RunLive] has the same
// cluster there; a daemon listens on a true unix socket if Options.Setup names one.
//
// TEST_LOG=debug (or info, warn) prints what all nodes and clients log.
package world
