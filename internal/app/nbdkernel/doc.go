// Package nbdkernel makes a block device of the kernel, /dev/nbdN, out of an export that this very
// process serves.
//
//	/dev/nbd0 ─ kernel ═══ N socket pairs ═══ nbd.Server ─ the disk
//
// One half of each pair belongs to the server. On the other half this package leads the NBD
// handshake as a client does, and then hands it to the kernel by netlink. The kernel speaks the
// transmission phase, with simple replies.
//
//	config.go     what is attached, and how
//	genl.go       the kernel's netlink messages: drawn, encoded, decoded
//	kernel.go     sending them
//	handshake.go  the client's side of the handshake
//	pair.go       socket pairs
//	attach.go     a device's life
//	sockets.go    connections between the server and the kernel
//	resize.go     a disk that has another size
//	leave.go      ending the service of a device
//	detach.go     taking a device away
//	node.go       opening a device: partitions and cached writes
//	users.go      who uses a device
//	watched.go    counting open disks
//	view.go       what is attached
//	hold.go       one process for each device
//
// # What happens when this process ends
//
// The device stays. The kernel lets its users wait, for as long as DeadTimeout, until somebody
// brings new sockets for the same backend: this program, started again. So it can be restarted, or
// killed, under a mounted file system.
//
//   - Told to stop, it takes no more requests, answers those that it has, and lets go. None gets an
//     error, which the kernel would pass on as EIO. The kernel keeps the rest for the next process.
//     A device that nobody uses is detached instead.
//   - Killed, it leaves requests without an answer. The kernel sends these again after IOTimeout.
//     The cluster fences the dead process's session before the new one may write, so that no old
//     write lands on top of a new one.
//
// # udev
//
// After each change of a device, udev opens it for a moment, and may activate LVM volumes or RAID
// arrays on it. The kernel refuses to attach a device that is open, and frees a detached one only
// at its last close. So attaching and detaching wait for udev, and name any other user.
//
// # A root on the device
//
// The process is started in an initial ramdisk then, and stays behind there when the root is
// switched: it finds nothing by path any more. So /sys, /dev and /proc are held open from the
// beginning (view.go). A process that is started later, while the root waits for it, must need
// nothing of the root: its program, the shell that starts it and HoldDir lie in memory.
//
// # Goroutines
//
// Run runs on its caller's. Each open of a device and each write of its cache has one of its own,
// because these calls wait for the device's server and cannot be interrupted (node.go).
package nbdkernel
