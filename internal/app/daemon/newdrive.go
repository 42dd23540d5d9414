package daemon

import (
	"fmt"
	"io/fs"
	"net/netip"

	"github.com/sheepdog-go/sheepdog/cluster/admin/doctor"
	"github.com/sheepdog-go/sheepdog/internal/mounttable"
)

// checkNewDrive refuses a directory in which a power failure would lose flushed writes. A node that
// no other machine can reach is a trial, and takes any directory.
func (o *Options) checkNewDrive(dir string) error {
	at, err := netip.ParseAddrPort(o.Node.Listen)
	trial := o.Node.Listen == "" || err == nil && at.Addr().IsLoopback() && len(o.Node.PeerListen) == 0
	if trial || o.UnsafeDrives {
		return nil
	}
	why, remedy := doctor.LosesWrites(mountOf(dir))
	if why == "" {
		return nil
	}
	return &unsafeDrive{fmt.Sprintf("%s %s: %s. To accept that risk, start the node with --unsafe-drives, or with SHEEP_UNSAFE_DRIVES=1 in its environment",
		mounttable.Resolve(dir), why, remedy)}
}

type unsafeDrive struct{ text string }

func (e *unsafeDrive) Error() string { return e.text }
func (e *unsafeDrive) Unwrap() error { return fs.ErrInvalid }
