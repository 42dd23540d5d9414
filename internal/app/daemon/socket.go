package daemon

import (
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"

	"github.com/sheepdog-go/sheepdog/internal/app/bind"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// listenUnix creates a socket with its directory. A full XFS or btrfs has no room even for a
// socket. It is then created later, since the cluster needs the node's copies and its vote.
func (o *Options) listenUnix(u nbd.UnixSocket, log *slog.Logger) (net.Listener, error) {
	var err error
	if dir := filepath.Dir(u.Path); dir == filepath.Clean(o.Node.Dirs[0]) {
		err = os.MkdirAll(dir, 0o700) // this one is the node's
	} else {
		err = bind.MakeSocketDir(dir)
	}
	if err != nil {
		return nil, err
	}
	l, err := nbd.ListenUnix(u)
	if !vfs.NoRoom(err) {
		return l, err
	}
	log.Error("no space for a unix socket; its clients cannot connect until there is", "socket", u.Path, "err", err,
		"next", "free space on that file system")
	ctx, cancel := context.WithCancel(context.Background())
	late := &lateListener{path: u.Path, cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(late.done)
		for wait.Sleep(ctx, roomPause) == nil {
			l, failed := nbd.ListenUnix(u)
			if failed == nil {
				late.l = l
				log.Info("created the unix socket", "socket", u.Path)
				return
			}
			if failed.Error() != err.Error() { // no reason to end a node that serves
				err = failed
				log.Error("cannot create a unix socket; retrying", "socket", u.Path, "err", err, "next", "check that path")
			}
		}
	}()
	return late, nil
}

// lateListener is a unix socket that may not exist yet.
type lateListener struct {
	path   string
	cancel context.CancelFunc
	done   chan struct{} // closed when l is final
	l      net.Listener  // nil: it was closed first
}

func (s *lateListener) Addr() net.Addr { return &net.UnixAddr{Net: "unix", Name: s.path} }

func (s *lateListener) Accept() (net.Conn, error) {
	if <-s.done; s.l == nil {
		return nil, net.ErrClosed
	}
	return s.l.Accept()
}

func (s *lateListener) Close() error {
	s.cancel()
	if <-s.done; s.l == nil {
		return nil
	}
	return s.l.Close()
}
