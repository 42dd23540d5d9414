package nbd

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"time"
)

// TLSMode says what a server does about TLS; the names in the specification are NOTLS, SELECTIVETLS
// and FORCEDTLS.
type TLSMode int

const (
	TLSOff TLSMode = iota // STARTTLS is refused
	// clients choose; exports that are TLSOnly are hidden from those without
	TLSAllowed
	TLSRequired // nothing is answered before TLS
)

// Config is everything that can be set. The zero value is usable; a zero field means its default.
type Config struct {
	TLS     *tls.Config // needed unless TLSMode is TLSOff; ClientAuth and ClientCAs are honoured
	TLSMode TLSMode
	// OfferTLS, if set, is asked when a client of a server with TLSOff sends STARTTLS, which is
	// accepted if it returns true. It needs TLS. Other clients notice nothing, whereas TLSAllowed
	// tells them that an unknown export requires TLS. A client without a certificate keeps the
	// rights that it has without TLS: its Peer.TLS is nil.
	OfferTLS func() bool

	Logger *slog.Logger // default: silent

	// Authorize, if set, is asked before an export is listed, described or opened. An error hides
	// the export from lists, and answers requests for it (with fs.ErrPermission in the chain: "not
	// allowed").
	Authorize func(peer Peer, export string) error

	// Admit, if set, is asked before a client opens an export. conn is the connection as it was
	// accepted. An error refuses the client with "not allowed" and the error's text. The time that
	// it takes does not count against HandshakeTimeout or OpenTimeout.
	Admit func(conn net.Conn, peer Peer) error

	// Closed, if set, is called once for each connection, as it was accepted, after it and its
	// Device were closed.
	Closed func(conn net.Conn)

	// HandshakeTimeout is for all that a client has to send before transmission, TLS included.
	// Default: 10 s.
	HandshakeTimeout time.Duration
	OpenTimeout      time.Duration // for Backend.Open; default 30 s
	// StallTimeout is after how long a client is cut off that takes no reply, or stops in the
	// middle of a request, or sends less than 256 KiB of a long one. Default: 2 min.
	StallTimeout time.Duration
	// DrainTimeout is for how long a connection is still answered (with ESHUTDOWN) at Shutdown.
	// Default: 50 ms.
	DrainTimeout time.Duration
	// QuietDrain has a connection end at Shutdown when what is in flight is answered: a request
	// that comes later gets no answer instead of ESHUTDOWN. For servers that come back, or have
	// others beside them: QEMU and the kernel hand ESHUTDOWN on to the guest as an I/O error, a
	// closed connection they replace.
	QuietDrain bool

	MaxHalfOpen int // connections in the handshake: one more closes the oldest; default 128
	MaxSessions int // connections in transmission; default 10000
	MaxOptions  int // in one handshake, besides those about exports that LIST named; default 128
	MaxRequests int // in flight on one connection; default 1024
	MaxPayload  int // bytes of one read or write: 32 MiB or 64 MiB; default 64 MiB
	// MaxConnBytes bounds the payloads, and answers to BLOCK_STATUS, in flight on one connection,
	// of which one request always fits. Default: 64 MiB.
	MaxConnBytes int64
	// MaxBytes bounds the same for all connections. The less of it is free, the less one connection
	// may have, but one small request always fits. Default: 1 GiB.
	MaxBytes int64
	// bytes that one read(2) takes at most, held while there are any; default 128 KiB
	ReadBuffer int
	// bytes asked for in the kernel, each way; -1: what the system has; default 1 MiB
	SocketBuffer int

	// Observe, if set, is told of each answered request: NBD error code 0 for success, and the time
	// from its arrival until its reply was written. It is called from many goroutines and must be
	// fast.
	Observe func(op Op, length uint64, took time.Duration, code uint32)
	// ObserveExport, if set, is called when a connection has opened an export, with the export's
	// canonical name. Its result, unless nil, is told of that connection's requests as Observe is.
	ObserveExport func(export string) Observer
}

// Observer is told of each answered request: see [Config.Observe].
type Observer = func(op Op, length uint64, took time.Duration, code uint32)

// observer joins both hooks for a connection; nil: there is none.
func (c *Config) observer(export string) Observer {
	var own Observer
	if c.ObserveExport != nil {
		own = c.ObserveExport(export)
	}
	switch {
	case own == nil:
		return c.Observe
	case c.Observe == nil:
		return own
	}
	return func(op Op, length uint64, took time.Duration, code uint32) {
		c.Observe(op, length, took, code)
		own(op, length, took, code)
	}
}

func (c *Config) closed(conn net.Conn) {
	if c.Closed != nil {
		c.Closed(conn)
	}
}

// complete fills in defaults and refuses what makes no sense.
func (c *Config) complete() error {
	def(&c.HandshakeTimeout, 10*time.Second)
	def(&c.OpenTimeout, 30*time.Second)
	def(&c.StallTimeout, 2*time.Minute)
	def(&c.DrainTimeout, 50*time.Millisecond)
	def(&c.MaxHalfOpen, 128)
	def(&c.MaxSessions, 10000)
	def(&c.MaxOptions, 128)
	def(&c.MaxRequests, 1024)
	def(&c.MaxPayload, 64<<20)
	def(&c.MaxConnBytes, 64<<20)
	def(&c.MaxBytes, 1<<30)
	def(&c.ReadBuffer, 128<<10)
	def(&c.SocketBuffer, 1<<20)
	def(&c.Logger, slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{Level: slog.LevelError + 1})))
	switch {
	case c.TLSMode < TLSOff || c.TLSMode > TLSRequired:
		return fmt.Errorf("nbd: unknown TLS mode %d", c.TLSMode)
	case (c.TLSMode != TLSOff || c.OfferTLS != nil) && c.TLS == nil:
		return errors.New("nbd: TLS is wanted, but Config.TLS is not set")
	case c.HandshakeTimeout < 0 || c.OpenTimeout < 0 || c.StallTimeout < 0 || c.DrainTimeout < 0:
		return errors.New("nbd: a timeout is negative")
	case c.MaxHalfOpen < 0 || c.MaxSessions < 0 || c.MaxOptions < 0 || c.MaxRequests < 0 || c.MaxConnBytes < 0 || c.MaxBytes < 0:
		return errors.New("nbd: a bound is negative")
	case c.MaxPayload < 32<<20 || c.MaxPayload > 64<<20 || c.MaxPayload&(c.MaxPayload-1) != 0:
		return fmt.Errorf("nbd: MaxPayload %d is not 32 or 64 MiB", c.MaxPayload)
	case c.MaxBytes < int64(c.MaxPayload)+requestCost:
		return fmt.Errorf("nbd: MaxBytes %d has no room for one request of MaxPayload", c.MaxBytes)
	case c.ReadBuffer < 4096 || c.ReadBuffer > 1<<20:
		return fmt.Errorf("nbd: ReadBuffer %d is not between 4 KiB and 1 MiB", c.ReadBuffer)
	}
	return nil
}

func def[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}
