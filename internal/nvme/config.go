package nvme

import (
	"cmp"
	"log/slog"
	"net"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/block"
)

// Limits that a host learns from the protocol, or that a Backend must know.
const (
	BlockSize   = 512     // bytes of a logical block
	TransferMax = 1 << 20 // bytes of one read or write
	SlotMax     = 14      // the highest Subsystem.Slot: controller IDs end at 0xffef

	ioQueuesMax  = 4        // of one controller
	queueEntries = 128      // commands under way on one queue
	inCapsuleMax = 8 << 10  // bytes of data that come with their command
	adminDataMax = 32 << 10 // bytes of an answer on the admin queue
	trimMax      = 1 << 30  // bytes that hosts are asked to trim with one command
)

const (
	// handshakeTimeout is how long a connection may take to connect and authenticate.
	handshakeTimeout = 10 * time.Second
	// strangersMax bounds the connections in their handshake, and those to the discovery service.
	strangersMax = 1024
	// hostControllersMax bounds the controllers of one host for one subsystem.
	hostControllersMax = 8
	// keepAliveMax is the longest keep-alive time, and that of a discovery controller without one.
	keepAliveMax = 2 * time.Minute
	// commandTimeout is how long a command may take before its turn ends. The host then repeats
	// the command; at 30 s, Linux would reset the whole controller.
	commandTimeout = 20 * time.Second
	// firstTurnWait is how long a new controller holds I/O for its first turn instead of refusing
	// it. Hosts without multipath read the partition table at once.
	firstTurnWait = 2 * time.Second
	// connectWait is how long a new controller's first ANA log waits for its first turn.
	connectWait = 5 * time.Second
	// shutdownWait is how long a controller that has ended waits for a shutdown command.
	shutdownWait = 2 * time.Second
)

// Config configures a Server. The zero value of a field selects its default.
type Config struct {
	Logger   *slog.Logger // nil: no log
	Firmware string       // the version that hosts are shown, at most 8 characters

	MaxConns int // connections of all hosts; 8192. A controller has up to 5
	// MaxBytes bounds the payloads of all connections; 256 MiB. Data that arrives within a command
	// cannot wait, and may exceed it by about 1 MiB for each I/O queue that has a turn.
	MaxBytes int64

	// Admit, if not nil, is asked when a host has proven its right to a subsystem. An error closes
	// the connection, and the host tries again. It is not asked about the discovery service.
	Admit func(conn net.Conn, subsystem, host string) error
	// Observe, if not nil, is called for each request that a Device has answered. It must be quick.
	Observe func(subsystem string, op block.Op, length uint64, took time.Duration, failed bool)
	// Refused, if not nil, is called when a host is refused permanently: by Lookup, or because its
	// authentication failed. The names are valid by CheckNQN, but not proven.
	Refused func(remote net.Addr, subsystem, host string, err error)
}

func (c Config) withDefaults() Config {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.Firmware = cmp.Or(c.Firmware, "1")
	c.MaxConns = cmp.Or(max(c.MaxConns, 0), 8192)
	c.MaxBytes = max(cmp.Or(c.MaxBytes, 256<<20), 4*TransferMax)
	return c
}
