package vfs

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
)

// Every error of a call to a file system is of one class. All code that decides whose fault an
// error is asks here: the store, its shards, raft's log and the node's own files.
//
//	NoRoom      the file system is full         wait for space
//	Shortage    the process or machine lacks    wait, and try again; it says nothing of the drive
//	Timeout     the drive gave no answer        stop using it until it answers
//	DriveError  the drive refused the call      stop using it until it passes a check
//
// Other errors, such as a missing file or missing permissions, concern only the call.

// NoRoom says that an error is for want of space, of the file system or of a
// quota.
func NoRoom(err error) bool { return isAny(err, syscall.ENOSPC, syscall.EDQUOT) }

// Shortage reports whether the process or the machine lacks open files, memory, threads or buffers.
func Shortage(err error) bool {
	return isAny(err, syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.ENOBUFS, syscall.EAGAIN, syscall.ENOLCK)
}

// Timeout reports whether a call was given up because it took too long.
func Timeout(err error) bool {
	return errors.Is(err, os.ErrDeadlineExceeded) || isAny(err, syscall.ETIMEDOUT)
}

// DriveError reports whether a drive or its file system has refused a call.
func DriveError(err error) bool {
	return err != nil && errors.As(err, new(syscall.Errno)) && !NoRoom(err) && !Shortage(err) && !Timeout(err) &&
		!errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrExist) && !errors.Is(err, syscall.EACCES)
}

func isAny(err error, list ...syscall.Errno) bool {
	if err == nil {
		return false
	}
	for _, no := range list {
		if errors.Is(err, no) {
			return true
		}
	}
	return false
}
