package nbdkernel

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/nbd"
)

// Watch wraps the backend of the server that Attach is given, so that Attach learns when a
// connection has ended.
func Watch(b nbd.Backend) *Watched {
	return &watched{Backend: b, ended: make(chan struct{}, 1)}
}

// Watched is a Backend that counts its open disks.
type Watched = watched

type watched struct {
	nbd.Backend
	mu     sync.Mutex
	open   int
	failed error         // of a disk that did not close well
	ended  chan struct{} // has a value after a connection ended

	disconnected atomic.Bool // the kernel has sent DISC, which it does only to detach the device
}

// Open implements nbd.Backend.
func (w *watched) Open(ctx context.Context, name string) (nbd.Device, nbd.ExportInfo, error) {
	d, info, err := w.Backend.Open(ctx, name)
	if err != nil {
		return nil, info, err
	}
	w.add(1)
	peer, _ := nbd.PeerFromContext(ctx)
	return nbd.OnClose(d, func(err error) { w.closed(peer.Disconnected(), err) }), info, nil
}

func (w *watched) add(n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.open += n
}

func (w *watched) count() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.open
}

// WaitClosed waits until no disk is open, so that the next process finds the disk free. The error
// says that one did not close in time, or failed to close. Call it after Run and the server's
// Close.
func (w *Watched) WaitClosed(most time.Duration) error {
	late := time.After(most)
	for w.count() > 0 {
		select {
		case <-w.ended:
		case <-late:
			return fmt.Errorf("the VDI did not close within %v", most)
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.failed
}

// closed is told that a disk was closed, and how that went.
func (w *watched) closed(disconnected bool, err error) {
	if disconnected {
		w.disconnected.Store(true)
	}
	w.mu.Lock()
	w.failed = err // of the last one: it flushes for all
	w.open--
	w.mu.Unlock()
	select {
	case w.ended <- struct{}{}:
	default:
	}
}
