// Slowfile mounts a view of a file in which every read, write and sync takes a fixed time. A loop
// device with direct I/O on that view models a drive with latency and a deep queue, on kernels
// without dm-delay.
//
//	slowfile [-latency 5ms] [-cache TIMEFILE] FILE VIEW
//
// With -cache it models a drive with a volatile cache. A sync then also takes the time in TIMEFILE,
// which may change at any time, and writes wait for it.
//
// It needs root, and exits when VIEW is unmounted. It speaks FUSE itself, because nbdfuse serves
// only ten requests at a time.
package main

import (
	"encoding/binary"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// From linux/fuse.h, protocol 7.31.
const (
	opGetattr, opOpen, opRead, opWrite, opRelease = 3, 14, 15, 16, 18
	opFsync, opInit, opInterrupt                  = 20, 26, 36

	asyncRead, bigWrites, asyncDirectIO, maxPages = 1 << 0, 1 << 5, 1 << 15, 1 << 22

	inHeaderBytes, writeInBytes, outHeaderBytes = 40, 40, 16
)

const (
	queueDepth      = 256
	requestBytesMax = 1 << 20
)

var le = binary.LittleEndian

type server struct {
	file    *os.File
	size    int64
	latency time.Duration

	cache    string       // the name of TIMEFILE; "": there is none
	flushing sync.RWMutex // held by a flush of the cache, and for reading by writes
}

func main() {
	var s server
	flag.DurationVar(&s.latency, "latency", 5*time.Millisecond, "of each request")
	flag.StringVar(&s.cache, "cache", "", "a `file` with the time of a flush of the drive's cache")
	flag.Parse()
	if flag.NArg() != 2 {
		log.Fatal("usage: slowfile [-latency 5ms] [-cache TIMEFILE] FILE VIEW")
	}
	if err := s.run(flag.Arg(0), flag.Arg(1)); err != nil {
		log.Fatal(err)
	}
}

func (s *server) run(name, view string) (err error) {
	if s.file, err = os.OpenFile(name, os.O_RDWR, 0); err != nil {
		return err
	}
	info, err := s.file.Stat()
	if err != nil {
		return err
	}
	s.size = info.Size()
	fuse, err := unix.Open("/dev/fuse", unix.O_RDWR, 0)
	if err != nil {
		return fmt.Errorf("open /dev/fuse: %w", err)
	}
	options := fmt.Sprintf("fd=%d,rootmode=100000,user_id=0,group_id=0", fuse)
	if err := unix.Mount("slowfile", view, "fuse", 0, options); err != nil {
		return fmt.Errorf("mount %s: %w", view, err)
	}
	buf := make([]byte, requestBytesMax+4096)
	for {
		switch n, err := unix.Read(fuse, buf); err {
		case nil:
			go s.serve(fuse, append([]byte(nil), buf[:n]...))
		case unix.EINTR, unix.ENOENT:
		case unix.ENODEV: // unmounted
			return nil
		default:
			return fmt.Errorf("read /dev/fuse: %w", err)
		}
	}
}

// serve answers one request.
func (s *server) serve(fuse int, request []byte) {
	op := le.Uint32(request[4:])
	if op == opInterrupt {
		return
	}
	body, errno := s.handle(op, request[inHeaderBytes:])
	header := le.AppendUint32(nil, uint32(outHeaderBytes+len(body)))
	header = le.AppendUint32(header, -uint32(errno))
	unix.Writev(fuse, [][]byte{header, request[8:16], body}) // fails only after the unmount
}

func (s *server) handle(op uint32, in []byte) (out []byte, errno unix.Errno) {
	switch op {
	case opInit:
		out = make([]byte, 64)
		le.PutUint32(out[0:], 7)
		le.PutUint32(out[4:], 31)
		le.PutUint32(out[12:], asyncRead|bigWrites|asyncDirectIO|maxPages)
		le.PutUint16(out[16:], queueDepth) // max_background
		le.PutUint16(out[18:], queueDepth) // congestion_threshold
		le.PutUint32(out[20:], requestBytesMax)
		le.PutUint16(out[28:], requestBytesMax/4096)
	case opGetattr:
		out = make([]byte, 104)
		le.PutUint64(out[0:], 3600) // seconds for which it is valid
		le.PutUint64(out[16:], 1)   // inode
		le.PutUint64(out[24:], uint64(s.size))
		le.PutUint32(out[76:], unix.S_IFREG|0o600)
		le.PutUint32(out[80:], 1) // links
	case opOpen:
		out = make([]byte, 16)
	case opRelease:
	case opRead:
		time.Sleep(s.latency)
		out = make([]byte, le.Uint32(in[16:]))
		if _, err := s.file.ReadAt(out, int64(le.Uint64(in[8:]))); err != nil {
			return nil, unix.EIO
		}
	case opWrite:
		time.Sleep(s.latency)
		s.flushing.RLock()
		defer s.flushing.RUnlock()
		n, err := s.file.WriteAt(in[writeInBytes:], int64(le.Uint64(in[8:])))
		if err != nil {
			return nil, unix.EIO
		}
		out = le.AppendUint64(nil, uint64(n))
	case opFsync: // a model of time, not of durability
		time.Sleep(s.latency)
		if s.cache != "" {
			s.flushCache()
		}
	default:
		return nil, unix.ENOSYS
	}
	return out, 0
}

// flushCache sleeps in the kernel, because Go's timers are late by up to a millisecond.
func (s *server) flushCache() {
	s.flushing.Lock()
	defer s.flushing.Unlock()
	text, _ := os.ReadFile(s.cache) // it is empty while it is being replaced
	wait, _ := time.ParseDuration(strings.TrimSpace(string(text)))
	left := unix.NsecToTimespec(int64(wait))
	for unix.Nanosleep(&left, &left) == unix.EINTR {
	}
}
