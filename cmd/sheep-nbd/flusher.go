package main

import (
	"log/slog"
	"os"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// becomeFlusher tells the kernel that block I/O goes through this process (prctl(2),
// PR_SET_IO_FLUSHER): when it needs memory, the kernel must not get that by waiting for writes to
// the very device that waits for us. The mark is a thread's own, and is inherited by threads and
// programs that it starts; the Go runtime has several threads by now, so the program starts itself
// once more, in the same process. So it must not have read a token yet, which may come from a pipe.
// If that fails, the process goes on unmarked, which warnUnlessFlusher reports.
func becomeFlusher() {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if on, err := unix.PrctlRetInt(unix.PR_GET_IO_FLUSHER, 0, 0, 0, 0); err != nil || on == 1 {
		return
	}
	exe, err := os.Executable()
	if err != nil || unix.Prctl(unix.PR_SET_IO_FLUSHER, 1, 0, 0, 0) != nil {
		return
	}
	_ = syscall.Exec(exe, os.Args, os.Environ())
	_ = unix.Prctl(unix.PR_SET_IO_FLUSHER, 0, 0, 0, 0) // one thread's mark would hide the failure
}

// warnUnlessFlusher reports that becomeFlusher has failed. A user who may not attach a device at
// all is told only that.
func warnUnlessFlusher(log *slog.Logger) {
	if on, _ := unix.PrctlRetInt(unix.PR_GET_IO_FLUSHER, 0, 0, 0, 0); on != 1 && mayAttach() {
		log.Warn("cannot mark this process as an I/O flusher: the device may hang when memory is short",
			"next", "run sheep-nbd with CAP_SYS_RESOURCE, on Linux 5.6 or later")
	}
}

func mayAttach() bool {
	var sets [2]unix.CapUserData
	err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &sets[0])
	return err != nil || sets[0].Effective&(1<<unix.CAP_SYS_ADMIN) != 0
}
