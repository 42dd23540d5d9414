package image

import (
	"context"
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"github.com/sheepdog-go/sheepdog/nbd"
)

// stopTimeout bounds how long a server's last client may take to leave.
const stopTimeout = 15 * time.Second

var remote = regexp.MustCompile(`^nbd(\+tcp|\+unix)?://`)

// Remote says that an image is a disk of an NBD server.
func Remote(name string) bool { return remote.MatchString(name) }

// Serve has other programs of this user reach a disk by uri, until stop is called.
func Serve(ctx context.Context, b nbd.Backend) (uri string, stop func() error, err error) {
	dir, err := os.MkdirTemp("", "sheep-")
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
	return "nbd+unix:///?socket=" + url.PathEscape(socket), stop, nil
}
