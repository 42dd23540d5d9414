package trust

import (
	"crypto/tls"
	"net"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/pki"
)

// SavedKeys are a node's keys, as root reads them from its first directory. With them root can make
// the certificate that the node would give it, so it gains no right that it did not have.
type SavedKeys struct {
	member *Member
}

// stoppedNode has no map, and knows only its saved list. Signing calls none of its other methods.
type stoppedNode struct{ unused }

type unused = Cluster

func (stoppedNode) Agreed() *state.Trust { return nil }

// OpenSavedKeys opens the Config.Saved of the node with that uuid.
func OpenSavedKeys(uuid string, saved []byte) (*SavedKeys, error) {
	m, err := NewMember(Config{UUID: uuid, Saved: saved, Node: stoppedNode{}})
	return &SavedKeys{m}, err
}

// Others are the addresses of the other nodes in the list.
func (k *SavedKeys) Others() (addrs []string) {
	if t := k.member.Trust(); t != nil {
		for _, key := range t.Keys {
			if !key.Removed && key.UUID != k.member.cfg.UUID {
				addrs = append(addrs, key.Addr)
			}
		}
	}
	return addrs
}

// RootDialer is a Dialer that falls back on saved keys if this machine's node gives no certificate.
type RootDialer struct {
	*Dialer
	load func() *SavedKeys
	once sync.Once
}

// NewRootDialer calls load at the first Dial. load returns nil if there are no keys to be read.
func NewRootDialer(cfg DialerConfig, load func() *SavedKeys) *RootDialer {
	return &RootDialer{Dialer: NewDialer(cfg), load: load}
}

// Dial implements wire.Network.
func (d *RootDialer) Dial(addr string, timeout time.Duration) (net.Conn, error) {
	d.once.Do(func() {
		// A running node comes first, because its list may be newer.
		if k := d.load(); k != nil && speaksTLS(k.member.Trust()) {
			if d.askHome(askTimeout, addr); !d.equipped() {
				d.useSaved(k.member)
			}
		}
	})
	return d.Dialer.Dial(addr, timeout)
}

// useSaved leaves the Dialer without credentials if it fails. The node that is dialled then says
// what is missing.
func (d *Dialer) useSaved(m *Member) {
	key, err := pki.NewKey()
	if err != nil {
		return
	}
	der, err := m.SignLocal(key.Public())
	if err != nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.trust, d.home = newer(d.trust, m.Trust().Public()), m.cfg.UUID
	d.local = &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}
