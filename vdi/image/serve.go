package image

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"github.com/sheepdog-go/sheepdog/nbd"
)

// stopTimeout bounds how long a server's last client may take to leave.
const stopTimeout = 15 * time.Second

var plainPath = regexp.MustCompile(`^[\w/.-]+$`)

// socketDir makes a private directory for a unix socket.
func socketDir() (string, error) {
	const parentBytesMax = 80 // a socket's path has at most 107
	parent := os.TempDir()
	// Some versions of QEMU decode an address twice, so the path must not need escapes.
	if len(parent) > parentBytesMax || !plainPath.MatchString(parent) {
		parent = "/tmp"
	}
	dir, err := os.MkdirTemp(parent, "sheep-")
	if err != nil {
		return "", fmt.Errorf("make a temporary directory: %w; TMPDIR names another place for it", err)
	}
	return dir, nil
}

// Serve has other programs of this user reach a disk by uri, until stop is called.
func Serve(ctx context.Context, b nbd.Backend) (uri string, stop func() error, err error) {
	dir, err := socketDir()
	if err != nil {
		return "", nil, err
	}
	socket := filepath.Join(dir, "nbd")
	l, err := nbd.ListenUnix(nbd.UnixSocket{Path: socket})
	if err != nil {
		return "", nil, errors.Join(err, os.RemoveAll(dir))
	}
	server, err := nbd.NewServer(nbd.Config{}, b)
	if err != nil {
		return "", nil, errors.Join(err, l.Close(), os.RemoveAll(dir))
	}
	served := make(chan struct{})
	go func() {
		defer close(served)
		server.Serve(l)
	}()
	stop = func() error {
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
		defer cancel()
		err := server.Shutdown(end)
		<-served
		return errors.Join(err, os.RemoveAll(dir))
	}
	return socketURI(socket, ""), stop, nil
}
