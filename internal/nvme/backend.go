package nvme

import (
	"context"
	"net"
	"net/netip"

	"github.com/sheepdog-go/sheepdog/internal/block"
)

// Backend is what a Server serves. Its methods are called by many connections at once, and must not
// block. After a change of what Lookup or Discover return, call [Server.Refresh].
//
// An error that is fs.ErrNotExist or fs.ErrPermission is final: the host is told not to retry, and
// its controllers end. Any other error means "try again" (NV6), and existing controllers stay.
type Backend interface {
	// Lookup describes a subsystem to a host, which has not yet proven its name. It is called for
	// each Connect, authentication and Identify, and for each controller in Refresh.
	Lookup(subsystem, host string) (Subsystem, error)

	// Discover lists the paths of all subsystems that a host may use, in a stable order. Discovery
	// needs no authentication.
	Discover(host string) ([]Path, error)

	// Attach announces a controller that an authenticated host is enabling. Any error refuses it
	// permanently, before it can displace the host's other controllers.
	Attach(c Controller) (Attachment, error)
}

// Subsystem describes a subsystem and its one namespace, as one host sees them.
type Subsystem struct {
	UUID     [16]byte // of the namespace; the serial number derives from it too
	Size     uint64   // bytes; a last partial block of BlockSize is not offered
	ReadOnly bool
	// Physical4K promises that a write of one aligned 4 KiB block is atomic, also in a power
	// failure. Linux then reports that as the physical block size.
	Physical4K bool

	// Slot, from 0 to SlotMax, must differ among the servers of a subsystem. This server's
	// controller IDs are Slot*4096 plus a counter that starts at random.
	Slot int

	// Secrets are those of which the host must prove one by DH-HMAC-CHAP. Without any, it needs no
	// authentication.
	Secrets []Secrets
}

// Secrets are a pair for mutual authentication.
type Secrets struct {
	Host    Secret
	Target  Secret // what the server proves if the host asks; nil: such a host is refused
	Version uint64 // tells the Backend which pair a host has used
}

// Path is an entry of the discovery log.
type Path struct {
	Subsystem string
	// Addr is where a server of the subsystem listens. An unspecified address stands for the one
	// that the host has connected to.
	Addr netip.AddrPort
	Port uint16 // a number that tells the subsystem's servers apart, such as their Slot
}

// Controller describes one path from a host to a subsystem.
type Controller struct {
	Subsystem, Host string   // NQNs
	HostID          [16]byte // tells machines with the same NQN apart
	ID              uint16   // unique within the subsystem
	Remote          net.Addr // of the admin queue
	Authenticated   bool
	SecretsVersion  uint64 // of the Secrets that the host has proven last
	Serving         bool   // it has a turn, and its proof of life has arrived
}

// Attachment is the Backend's side of one controller. Acquire and Detach come from one goroutine.
type Attachment interface {
	// Standby is closed once it is clear that the first Acquire will not return soon. Until then,
	// or until the first turn, the host's attempt to connect waits for a few seconds.
	Standby() <-chan struct{}

	// Reauthenticated says that the host has proven secrets again, perhaps other ones.
	Reauthenticated(version uint64)

	// Acquire waits until this server may do the host's I/O, and no request that another server or
	// an earlier session accepted can still take effect (NV2). It may wait for ever, and returns an
	// error soon after ctx ends. Any other error ends the controller. It is called again after each
	// Volume is closed.
	Acquire(ctx context.Context) (Volume, error)

	// Detach is called once, when the controller has ended and its last Volume is closed. No
	// request of the controller is under way then (NV9). shutDown says that the host has deleted
	// the controller, so that it will not reconnect (NV10).
	Detach(shutDown bool)
}

// Volume is the right to do one controller's I/O, for one turn. Done and Err are like those of a
// context, so an implementation may embed one.
type Volume interface {
	// Device returns a new device, for one of the goroutines that submit. It must not block.
	Device() block.Device

	// Done is closed to end the turn: the session or lease is lost, or the volume is to move.
	Done() <-chan struct{}

	// Err is called whenever a request has failed, from any goroutine, and must not block. If it
	// is not nil, the turn ends and the host gets a path error instead of the failure (NV6). It may
	// report a loss before Done is closed.
	Err() error

	// Close is called once, when the turn has ended and the devices have answered all requests.
	Close()
}
