package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/gossip"
	"github.com/sheepdog-go/sheepdog/cluster/metafile"
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// keysName is the file beside node.json in which package trust keeps the node's keys.
const keysName = "keys.json"

// Trust says who is at the other end of the node's connections.
func (n *Node) Trust() *trust.Member { return n.trust }

func keysFile(fsys vfs.FS, path string) metafile.Mirror {
	return metafile.Mirror{FS: fsys, Name: filepath.Join(path, epochDir, keysName)}
}

// HasKeys says whether the node in a first directory has begun to take part in a secure cluster.
func HasKeys(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, epochDir, keysName))
	return err == nil
}

func (n *Node) openTrust() error {
	saved, _, err := readKeys(n.dir.fs, n.dir.path, n.dir.get())
	if err == nil || errors.Is(err, fs.ErrNotExist) && !n.dir.get().Keys {
		n.trust, err = trust.NewMember(trust.Config{UUID: n.UUID(), Addr: n.addr, Gossip: n.cfg.gossipAddr(), Name: n.cfg.Name, Boot: n.cfg.BootID,
			Hosts: n.cfg.hosts(), Seeds: n.cfg.seeds(), Locked: n.cfg.Secure && n.Cluster() == "", GossipPing: gossip.Ping,
			Saved: saved, Node: trusting{n}, Net: n.networks.paths.Direct(), Logger: n.log, APICertificate: n.cfg.APICertificate, OpenProtocol: n.cfg.OpenProtocol})
	}
	if err != nil {
		return identityLost(fmt.Errorf("read the node's keys in %s: %w; restore the file", keysFile(n.dir.fs, n.dir.path).Name, err))
	}
	n.dir.keys = saved
	return nil
}

// readKeys reads keys.json, or its spare if it is damaged, and changes nothing.
func readKeys(fsys vfs.FS, path string, id identity) (saved []byte, sealed bool, err error) {
	c, err := keysFile(fsys, path).Read(func([]byte) bool { return id.Format >= nodedir.ChecksumLevel })
	if err == nil && !c.Sealed {
		err = trust.CheckSaved(c.JSON, metafile.DecodeStrictly)
	}
	return c.JSON, c.Sealed, err
}

// saveKeys replaces keys.json durably.
func (d *dir) saveKeys(b []byte) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	err := keysFile(d.fs, d.path).Write(b)
	if err == nil {
		d.keys = b
	}
	return err
}

// followTrust has connections judged by each new map.
func (n *Node) followTrust() {
	sub := n.cons.Subscribe()
	defer sub.Cancel()
	for {
		n.trust.Changed()
		select {
		case <-sub.C:
		case <-n.life.ctx.Done():
			return
		}
	}
}

func (n *Node) keepTrust() {
	if err := n.trust.Run(n.life.ctx); err != nil && n.life.ctx.Err() == nil {
		n.service.fail(err)
	}
}

// trusting is a node as package trust wants to see it (trust.Cluster).
type trusting struct{ *Node }

func (t trusting) Agreed() *state.Trust {
	if !t.started.Load() || t.cons.Fetching() {
		return nil
	}
	return t.Map().Trust
}

func (t trusting) Leader() string {
	uuid, _ := t.cons.Leader()
	return uuid
}

func (t trusting) Save(b []byte) error {
	if err := t.dir.saveKeys(b); err != nil || t.dir.get().Keys {
		return err
	}
	return t.dir.change(func(id *identity) { id.Keys = true })
}

func (t trusting) UseGossipKey(key []byte, addrs []string) {
	if err := t.joiner.gossip.UseKey(key, addrs); err != nil {
		t.service.fail(fmt.Errorf("change the gossip key: %w", err))
	}
}

// Join makes a blank node a member of the secure cluster that made the token. The node comes into
// service in the background.
func (n *Node) Join(ctx context.Context, token trust.Token) error {
	if !n.joiner.formatMu.TryLock() {
		return fmt.Errorf("this node is already joining or formatting: %w", syscall.EBUSY)
	}
	defer n.joiner.formatMu.Unlock()
	switch {
	case n.Cluster() != "" || n.trust.Trust() != nil:
		return &state.Error{Code: state.Exists, Text: "this node already belongs to a cluster"}
	case n.trust.Mode() == state.SecurityOff:
		return &state.Error{Code: state.Wrong, Text: "this node is not secure: start it with --secure"}
	case trust.Loopback(n.addr) && !trust.Loopback(token.Addr):
		return &state.Error{Code: state.Wrong, Text: "other machines cannot reach this node at " + n.addr + ": start it with --listen and its address"}
	}
	cluster, err := n.trust.Join(ctx, token)
	if err != nil {
		return err
	}
	return n.joiner.adopt(cluster)
}

// FormatWith is Format. A secure node takes an authority over; nil: it makes one.
func (n *Node) FormatWith(ctx context.Context, f state.Format, authority *trust.AuthorityPair) error {
	return n.joiner.format(ctx, f, authority)
}

// founding is what a format adds on a secure node; nil on an open one.
func (j *joiner) founding(authority *trust.AuthorityPair) (*state.Founding, error) {
	switch {
	case j.trust.Trust() != nil:
		return nil, &state.Error{Code: state.Formatted, Text: "the cluster is formatted already"}
	case j.trust.Mode() != state.SecurityOff:
		return j.trust.Found(authority)
	case authority != nil:
		return nil, &state.Error{Code: state.Invalid, Text: "an open cluster has no certificate authority: start the node with --secure"}
	}
	return nil, nil
}

var hostName = regexp.MustCompile(`^[\w-]+(\.[\w-]+)*$`)

// hosts are the names and addresses for the node's certificate.
func (c *Config) hosts() []string {
	machine, _ := os.Hostname()
	list := []string{c.Advertise, machine, "localhost", "127.0.0.1", "::1"}
	for _, addr := range []string{c.Listen, c.NBD} {
		host, _, err := net.SplitHostPort(addr)
		if err == nil && (host == "" || net.ParseIP(host).IsUnspecified()) {
			list = append(list, trust.OwnAddresses()...)
		} else {
			list = append(list, host)
		}
	}
	slices.Sort(list)
	return slices.DeleteFunc(slices.Compact(list), func(h string) bool { return net.ParseIP(h) == nil && !hostName.MatchString(h) })
}

// seeds are the hosts of Join, with this node's port: the nodes of a cluster mostly share it.
func (c *Config) seeds() (list []string) {
	_, port, _ := net.SplitHostPort(c.Listen)
	for _, host := range c.Join {
		if h, _, err := net.SplitHostPort(host); err == nil {
			host = h
		}
		list = append(list, net.JoinHostPort(strings.Trim(host, "[]"), port))
	}
	return list
}
