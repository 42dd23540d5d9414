// Nvme2nbd attaches an NVMe/TCP export and serves it over NBD, on the socket that it inherits by
// socket activation. With nbdfuse and a loop device, it stands in for a kernel that lacks nvme-tcp.
// SIGTERM shuts its paths down.
//
//	nvme2nbd HOSTNQN SUBSYSTEM PORTAL...
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/nvme"
	"github.com/sheepdog-go/sheepdog/internal/nvme/initiator"
	"github.com/sheepdog-go/sheepdog/nbd"
)

func main() {
	listeners, err := nbd.SystemdListeners()
	if err != nil || len(listeners) != 1 || len(os.Args) < 4 {
		log.Fatal("usage: nbdfuse FILE [ nvme2nbd HOSTNQN SUBSYSTEM PORTAL... ]")
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	d := disk{initiator.Open(initiator.Config{Host: os.Args[1], Subsystem: os.Args[2], Reconnect: time.Second}, os.Args[3:]...), ctx}
	defer d.paths.Disconnect()
	srv, err := nbd.NewServer(nbd.Config{}, d)
	if err != nil {
		log.Fatal(err)
	}
	go srv.Serve(listeners[0])
	<-ctx.Done()
}

// disk is both the backend and its only device.
type disk struct {
	paths *initiator.Disk
	ctx   context.Context
}

func (d disk) List(context.Context) ([]nbd.ExportInfo, error) { return nil, nil }

func (d disk) Info(ctx context.Context, _ string) (nbd.ExportInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	err := d.paths.Flush(ctx) // the size is known once a path works
	return nbd.ExportInfo{Size: d.paths.Size(), CanTrim: true, CanZero: true, MinBlock: nvme.BlockSize}, err
}

func (d disk) Open(ctx context.Context, name string) (nbd.Device, nbd.ExportInfo, error) {
	info, err := d.Info(ctx, name)
	return d, info, err
}

func (d disk) Submit(r *nbd.Request) { go func() { r.Done(d.do(r)) }() }
func (d disk) Push()                 {}
func (d disk) Close() error          { return nil }

func (d disk) do(r *nbd.Request) error {
	switch r.Op {
	case nbd.OpRead:
		return d.paths.Read(d.ctx, r.Data, r.Offset)
	case nbd.OpWrite:
		return d.paths.Write(d.ctx, r.Data, r.Offset)
	case nbd.OpTrim, nbd.OpWriteZeroes:
		return d.paths.Zero(d.ctx, r.Offset, r.Length)
	case nbd.OpFlush:
		return d.paths.Flush(d.ctx)
	}
	return errors.ErrUnsupported
}
