package nodes

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"path/filepath"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/metafile"
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/hostdir"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// CommandNetwork is Network for a command, which also works for root while this machine's node is
// down. Servers do not use it: it reads files when it dials, which may lie on a device that they
// serve.
func CommandNetwork(token *access.Token) wire.Network {
	if token != nil {
		return Network(token)
	}
	c := Configured()
	return trust.NewRootDialer(trust.DialerConfig{Home: Home(), Own: c.OwnNode()}, c.rootCredentials)
}

// ServerNetwork is Network for a server. spare, which may be nil, lets root in while this machine's
// node is down: see Config.Spare. own is that of Config.OwnNode.
func ServerNetwork(token *access.Token, spare *trust.Credentials, own *trust.OwnNode, home ...string) wire.Network {
	if token != nil {
		return Network(token)
	}
	return trust.NewDialer(trust.DialerConfig{Home: home, Spare: spare, Own: own})
}

// OwnNode describes the configured node, or is nil if there is none.
func (c Config) OwnNode() *trust.OwnNode {
	if c.Dir == "" {
		return nil
	}
	_, port := hostPort(c.Own)
	return &trust.OwnNode{Port: port, User: c.nodeUser}
}

// nodeUser returns the owner of the node's metadata, or root if that cannot be read. The package's
// configuration names a node on every machine, so it exists only if it has left files.
func (c Config) nodeUser() (uid int, exists bool) {
	for _, dir := range []string{filepath.Join(c.Dir, nodedir.Epoch), c.Dir} {
		var st syscall.Stat_t
		switch err := syscall.Stat(dir, &st); {
		case err == nil:
			return int(st.Uid), true
		case errors.Is(err, fs.ErrNotExist):
			return 0, hostdir.Default.HasNode()
		}
	}
	return 0, true
}

// Spare returns the credentials that this machine's node has left for root on the system disk. It
// returns nil if there are none, or if the user may not read them.
func (c Config) Spare() *trust.Credentials {
	if c.Dir == "" {
		return nil
	}
	return hostdir.Default.Credentials()
}

// rootCredentials prefers the node's own keys, which are never older than the spare credentials.
func (c Config) rootCredentials() *trust.Credentials {
	if keys := c.savedKeys(); keys != nil {
		return keys.RootCredentials()
	}
	if _, err := nodedir.ReadIdentity(c.Dir, nil); err == nil {
		return nil // a new node has begun there, which does not accept its predecessor's credentials
	}
	return c.Spare()
}

// savedKeys reads the keys of this machine's node. It returns nil if there are none, or if the user
// may not read them.
func (c Config) savedKeys() *trust.SavedKeys {
	if c.Dir == "" {
		return nil
	}
	read := func(name string) []byte {
		file := metafile.Mirror{FS: vfs.ReadOnly(vfs.OS{}), Name: filepath.Join(c.Dir, "epoch", name)}
		content, err := file.Read(func([]byte) bool { return true }) // an older version will do
		if err != nil {
			return nil
		}
		return content.JSON
	}
	var id struct {
		UUID string `json:"uuid"`
	}
	saved := read("keys.json")
	if saved == nil || json.Unmarshal(read("node.json"), &id) != nil {
		return nil
	}
	keys, err := trust.OpenSavedKeys(id.UUID, saved)
	if err != nil {
		return nil
	}
	return keys
}

// Others are the other nodes of this machine's cluster, as far as its keys and its options tell.
func (c Config) Others() (addrs []string) {
	if keys := c.savedKeys(); keys != nil {
		addrs = keys.Others()
	} else if spare := c.Spare(); spare != nil {
		addrs = spare.Others()
	}
	return append(addrs, Split(c.Peers, 0)...)
}

// Down reports whether no node responds at an address. One that refuses the caller does respond.
func Down(ctx context.Context, addr string) bool {
	err := ask(ctx, addr).err
	_, failed := errors.AsType[*manage.ConnError](err)
	return failed || errors.Is(err, context.DeadlineExceeded)
}
