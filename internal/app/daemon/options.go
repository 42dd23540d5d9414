package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/bind"
	"github.com/sheepdog-go/sheepdog/internal/app/certs"
	"github.com/sheepdog-go/sheepdog/internal/logtail"
	"github.com/sheepdog-go/sheepdog/nbd"
)

// Options says what a daemon is. Zero means the default.
type Options struct {
	// Node is the node itself, with a simulation's stand-ins for disk, network, clock, raft's log
	// and gossip. NBD clients connect by TCP where Node.NBD says ("": nowhere). Start sets its
	// Logger.
	Node node.Config
	// JoinToken has a blank node join a secure cluster; nil: none.
	JoinToken *trust.Token
	// APICert and APIKey are the PEM files of the certificate for HTTP clients; "": the cluster's.
	APICert, APIKey string

	Socket   nbd.UnixSocket  // where NBD clients of this machine connect; no path: nowhere
	Security *certs.Security // of NBD by TCP; nil: no TLS
	Sheepdog Reach           // of the original protocol
	Keys     client.Keys     // of the encrypted VDIs that NBD clients may open; nil: none

	NVMe         string // HOST:PORT where NVMe hosts connect; "": nowhere
	NVMeInsecure bool   // NVMe may be beyond loopback

	UnsafeDrives bool // new drives may be such that a power failure loses flushed writes

	// MemoryBytes is a budget from which the sizes of caches and buffers follow (memory.go). With 0
	// each has its own default.
	MemoryBytes int64

	NBDBytesMax int64 // what NBD requests under way may hold, in bytes (nbd.Config.MaxBytes)
	// what may be kept of unflushed writes, in bytes (client.Config.RetainBytesMax)
	RetainBytesMax int64

	Log *logtail.Tail // the end of the log, for bug reports; nil: none

	nbd          string // Node.NBD with an address in place of a name
	nvmeBytesMax int64  // what NVMe requests under way may hold; 0: the default

	sheepdogBytesMax int64 // likewise, for the original protocol
}

func (o Options) complete(log *slog.Logger) *Options {
	o.Node.Logger = log
	if o.Security == nil {
		o.Security = new(certs.Security)
	}
	o.divideMemory()
	o.limitConnections()
	return &o
}

// resolve puts addresses in place of the names that the flags have, so that all ports are bound to
// where they say. Others know the node by the name, which they look up whenever they dial.
func (o *Options) resolve(ctx context.Context) (err error) {
	o.nbd = o.Node.NBD
	if o.Node.Net != nil {
		return nil // a simulation has its own
	}
	if len(o.Node.Dirs) > 0 {
		wire.Remember(nodedir.ReadNames(o.Node.Dirs[0]))
	}
	if o.nbd != "" {
		if o.nbd, err = bind.Address(ctx, o.nbd, o.Node.Logger); err != nil {
			return fmt.Errorf("listen for NBD clients on %s: %w", o.Node.NBD, err)
		}
	}
	host, port, err := net.SplitHostPort(o.Node.Listen)
	if err != nil {
		return nil // the node refuses it, or has its own default
	}
	if subnet, err := netip.ParsePrefix(host); err == nil {
		ip, err := bind.InSubnet(ctx, subnet, o.Node.RegisteredAddrs, o.Node.Logger)
		if err != nil {
			return fmt.Errorf("listen: %w", err)
		}
		host, o.Node.Listen = ip.String(), net.JoinHostPort(ip.String(), port)
	}
	if o.Node.Advertise == "" {
		o.Node.Advertise = host
	}
	if _, err := bind.Await(ctx, o.Node.Advertise, o.Node.Logger); wire.Unanswered(err) {
		return fmt.Errorf("advertise %s: %w", o.Node.Advertise, err)
	}
	if o.Node.Listen, err = bind.Address(ctx, o.Node.Listen, o.Node.Logger); err != nil {
		return fmt.Errorf("listen: %w", err)
	}
	return nil
}

// network is how the daemon listens for NBD clients, and reaches others before its node runs.
func (o *Options) network() wire.Network {
	if o.Node.Net != nil {
		return o.Node.Net
	}
	return wire.TCP{}
}

// nbdConfig is what package nbd is told.
func (o *Options) nbdConfig(log *slog.Logger, requests requestCounters, g *gateway) nbd.Config {
	// The server's own limits know no users, so they must stay above the table's.
	most := o.Node.Connections.Max()
	return nbd.Config{Logger: log, Observe: requests.observe, ObserveExport: g.observe, QuietDrain: true, MaxBytes: o.NBDBytesMax,
		Admit: g.admitNBD, MaxSessions: 2 * most, MaxHalfOpen: 2 * most}
}
