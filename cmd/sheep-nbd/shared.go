package main

import (
	"errors"
	"log/slog"
	"net"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/nbd"
)

// seatWarning is how long a client waits for its turn before that is logged.
const seatWarning = 10 * time.Second

// seats bounds the connections that have the export open, as -e asks. As with qemu-nbd, a further
// client waits for as long as it likes. A client that only lists the export needs no seat.
type seats struct {
	log     *slog.Logger
	taken   chan struct{} // has a value for each holder
	holders sync.Map      // their net.Conn
}

// limit has the servers with this configuration share so many seats; 0 means any number.
func limit(cfg nbd.Config, most int) nbd.Config {
	if most > 0 {
		s := &seats{log: cfg.Logger, taken: make(chan struct{}, most)}
		cfg.Admit, cfg.Closed = s.take, s.free
	}
	return cfg
}

// take waits for a seat, unless the client has one from an attempt that has failed.
func (s *seats) take(c net.Conn, _ nbd.Peer) error {
	if _, has := s.holders.Load(c); has {
		return nil
	}
	for late := time.After(seatWarning); ; {
		select {
		case s.taken <- struct{}{}:
			s.holders.Store(c, nil)
		case <-late:
			s.log.Warn("a client waits until another one disconnects", "shared", cap(s.taken),
				"next", "raise -e if a client needs several connections, as nbdcopy and nbd-client -C do")
		case <-time.After(time.Second):
		}
		if hungUp(c) {
			return errors.New("the client has stopped waiting")
		}
		if _, has := s.holders.Load(c); has {
			return nil
		}
	}
}

func (s *seats) free(c net.Conn) {
	if _, had := s.holders.LoadAndDelete(c); had {
		<-s.taken
	}
}

// hungUp reports whether the other end of a socket was closed.
func hungUp(c net.Conn) bool {
	socket, ok := c.(syscall.Conn)
	if !ok {
		return false
	}
	events := 0
	raw, err := socket.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) { events, _ = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}, 0) })
	}
	return err != nil || events > 0
}
