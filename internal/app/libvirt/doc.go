// Package libvirt is libvirt's hook for guests that have their disks in Sheepdog. It starts and
// stops their servers, and tells the cluster where an attachment begins and ends. The table of its
// states is in docs/design/claims.md.
//
//	hook.go       the steps, and the attachment that they advance
//	disks.go      a guest's disks, from its XML and nbdtab; backing.go: from qcow2 headers
//	servers.go    telling other servers' disks from VDIs
//	units.go      their services; ready.go: waiting for those and for the cluster
//	cluster.go    handovers, and the stamps of a guest that has started
//	saved.go      the disks that a saved guest has left
//	autostart.go  starting a guest later
//	host.go       the machine's files and programs
//
// Each step is a process of its own, so all state is in files. Those in /run/sheep-nbd/.hook last
// until the next boot, and the first three are also those of release 0.6:
//
//	started/UNIT       the hook has started this unit; it has its socket's path without .sock
//	needs/GUEST        the guest's units, one on each line
//	starting/GUEST     the processes that served its disks when QEMU was about to start
//	attachments/GUEST  its attachment, in JSON
//
// A step must not call libvirt, which waits for it. Only "await cluster" is not run by libvirt.
package libvirt
