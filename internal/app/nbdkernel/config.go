package nbdkernel

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"
)

// Passer has another process serve connections.
type Passer interface {
	// Pass returns false if the caller is to serve c. Otherwise it calls ended after c's end,
	// with nbd.Peer.Disconnected.
	Pass(c *net.UnixConn, ended func(disconnected bool)) bool
	// CloseRead ends the requests on the passed connections.
	CloseRead()
}

// Config says what is attached, and how.
type Config struct {
	Device      int           // number, or AnyDevice
	Export      string        // by which name the server has it
	Backend     string        // identity: a later process needs the same one to serve the device
	Connections int           // 1 (default) to 64; more than one need an export with MULTI_CONN
	BlockSize   uint64        // the device's sector, bytes: 512 (default) to 4096
	IOTimeout   time.Duration // see Request; default 15 s
	DeadTimeout time.Duration // see Request; default 10 min
	OpenTimeout time.Duration // how long Attach waits for the disk, and for a free device; default 30 s
	Keep        bool          // Leave does not detach a device that seems unused
	Logger      *slog.Logger  // default: silent
	Passer      Passer        // nil: the server gets all connections
	// Taken, if set, is called when this process has the device. With joined, the device was
	// attached before, and the server has had no connection yet.
	Taken func(index int, joined bool)

	HoldDir string // default /run/sheep-nbd

	// For tests.
	root      string
	closeTime time.Duration
}

const (
	connectionsMax = 64 // ours: the kernel makes a hardware queue of 128 requests for each

	defaultIOTimeout   = 15 * time.Second
	defaultDeadTimeout = 10 * time.Minute
	defaultOpenTimeout = 30 * time.Second

	handshakeTimeout = 5 * time.Second // beyond OpenTimeout
	leaveTimeout     = 20 * time.Second
	retryFirst       = 50 * time.Millisecond
	retryMost        = time.Second
)

// complete fills in defaults, and refuses what cannot be.
func (c *Config) complete() error {
	def := func(d *time.Duration, v time.Duration) {
		if *d <= 0 {
			*d = v
		}
	}
	def(&c.IOTimeout, defaultIOTimeout)
	def(&c.DeadTimeout, defaultDeadTimeout)
	def(&c.OpenTimeout, defaultOpenTimeout)
	def(&c.closeTime, closeTime)
	if c.Connections == 0 {
		c.Connections = 1
	}
	if c.BlockSize == 0 {
		c.BlockSize = 512
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Taken == nil {
		c.Taken = func(int, bool) {}
	}
	if c.HoldDir == "" {
		c.HoldDir = holdDir
	}
	if c.root == "" {
		c.root = "/"
	}
	switch {
	case c.Connections < 1 || c.Connections > connectionsMax:
		return fmt.Errorf("%d connections: use 1 to %d", c.Connections, connectionsMax)
	case c.BlockSize < 512 || c.BlockSize > 4096 || c.BlockSize&(c.BlockSize-1) != 0:
		return fmt.Errorf("block size %d: use 512, 1024, 2048 or 4096", c.BlockSize)
	case c.Backend == "":
		return errors.New("a device needs the identity of its export")
	}
	return nil
}
