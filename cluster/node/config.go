package node

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
	"github.com/sheepdog-go/sheepdog/cluster/door"
	"github.com/sheepdog-go/sheepdog/cluster/gossip"
	"github.com/sheepdog-go/sheepdog/cluster/lease"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/connlimit"
	"github.com/sheepdog-go/sheepdog/objstore"
)

const (
	defaultListen     = "127.0.0.1:7000"
	defaultGossipPort = 7946
)

// scrubPeriod is how often a node reads all its data, unless Config.Store says otherwise.
const scrubPeriod = 7 * 24 * time.Hour

// Config says what a node is. Zero means the default.
type Config struct {
	Dirs       []string // one per disk; the first holds the node's identity
	Listen     string   // IP:port of the node's port (127.0.0.1:7000); no IP: every address
	Advertise  string   // host that others dial, which may be a name (Listen's IP)
	GossipPort int      // 7946, TCP and UDP, on Listen's host
	Join       []string // host or host:gossip-port of nodes to look for; tried for ever
	Name       string   // for people, such as the host name: see state.CheckNodeName; "": none
	Zone       string   // "": a zone of its own
	VNodes     int      // weight; 0 makes a gateway, which stores nothing
	NBD        string   // host:port of its NBD server, for people
	Guardian   []string // command that runs guard.Main; empty: no guardian
	Secure     bool     // a blank node founds or joins a secure cluster, and no other
	Replace    bool     // if the first directory has no usable identity, take over the drives in Dirs

	// Insecure admits everybody to an open cluster. A new node on a network needs it, or Secure.
	Insecure bool
	// Users are admitted on loopback, besides root and this process's user.
	Users door.Users

	// PeerListen has a subnet for each network that other nodes should prefer to Listen. The node
	// listens on its machine's address in each, with Listen's port.
	PeerListen []netip.Prefix
	// Events keeps an event log in the first directory.
	Events bool
	// FixedVNodes has VNodes decide the node's share even if it is state.DefaultVNodes.
	FixedVNodes bool
	// CheckNewDrive may refuse a real directory before the node first keeps anything in it.
	CheckNewDrive func(dir string) error
	// Class is that of the node's drives, unless an operator gives one another; "": detected.
	Class string

	APICertificate func() *tls.Certificate // see trust.Config
	OpenProtocol   bool                    // likewise

	// Connections limits those to the node's port and to gossip; nil: there is no limit.
	Connections *connlimit.Table

	BacklogBytesMax int64 // see replica.Config
	PartBlocksMax   int   // likewise
	StripeBlocksMin int   // see erasure.Config

	// A simulation's stand-ins; nil is the real thing.
	Raft   medium.Medium                                          // instead of the directory's log
	Finder func(self gossip.Meta, changed func()) (Finder, error) // instead of memberlist
	// LinkBytes counts what the machine has received and sent. With another Net it has no default.
	LinkBytes func() (in, out uint64)

	Store  objstore.Config // settings for its stores; the node sets Dir, Logger, MayEnd and the On… functions
	Net    wire.Network    // TCP
	Clock  lease.Clock     // CLOCK_BOOTTIME
	BootID string          // of the machine; "": as the kernel has it
	Logger *slog.Logger    // slog.Default
}

// Finder finds nodes: package gossip does.
type Finder interface {
	Met() []gossip.Meta      // everybody there but this node
	Addr(uuid string) string // where a node is; "": not met
	Update(self gossip.Meta) // what this node is now
	// UseKey encrypts gossip with key from now on. members are the addresses of the other nodes.
	UseKey(key []byte, members []string) error
	Targets() []gossip.Target // the outcome of joining through each entry of Config.Join
	Clones() []string         // the addresses of other nodes with this node's identity
	Close()
}

func (c Config) withDefaults() (Config, error) {
	if len(c.Dirs) == 0 {
		return c, fmt.Errorf("node: no directory given")
	}
	for _, d := range c.Dirs {
		if strings.TrimSpace(d) == "" {
			return c, fmt.Errorf("node: a directory's name is empty")
		}
	}
	if c.Listen == "" {
		c.Listen = defaultListen
	}
	host, port, err := net.SplitHostPort(c.Listen)
	if err != nil {
		return c, fmt.Errorf("node: listen on %q: want host:port: %w", c.Listen, err)
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return c, fmt.Errorf("node: listen on %q: the port is not a number", c.Listen)
	}
	if c.Advertise == "" {
		if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
			return c, fmt.Errorf("node: listening on %s: use --advertise to name the address that other nodes connect to", c.Listen)
		}
		c.Advertise = host
	}
	if err := checkPeerListen(c.PeerListen); err != nil {
		return c, fmt.Errorf("node: peer addresses: %w", err)
	}
	if c.GossipPort == 0 {
		c.GossipPort = defaultGossipPort
	}
	if err := state.CheckNodeName(c.Name); c.Name != "" && err != nil {
		return c, err
	}
	if c.VNodes < 0 {
		return c, fmt.Errorf("node: %d vnodes", c.VNodes)
	}
	if c.Class != "" {
		if err := state.CheckDriveClass(c.Class); err != nil {
			return c, fmt.Errorf("node: %w", err)
		}
	}
	if c.Net == nil {
		tcp := wire.TCP{}
		if ip := net.ParseIP(host); ip != nil && !ip.IsUnspecified() {
			tcp.From = host
		}
		c.Net, c.LinkBytes = tcp, (&links{host: c.Advertise, peers: c.PeerListen}).bytes
	}
	if c.Clock == nil {
		c.Clock = lease.Boottime
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	return c, nil
}

// addr is where others dial this node.
func (c *Config) addr() string {
	_, port, _ := net.SplitHostPort(c.Listen)
	return net.JoinHostPort(c.Advertise, port)
}

// host is where this node listens.
func (c *Config) host() string {
	host, _, _ := net.SplitHostPort(c.Listen)
	return host
}

// gossipAddr is how others reach its gossip.
func (c *Config) gossipAddr() string {
	return net.JoinHostPort(c.Advertise, strconv.Itoa(c.GossipPort))
}
