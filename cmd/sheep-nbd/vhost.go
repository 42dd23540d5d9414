package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/internal/block"
	"github.com/sheepdog-go/sheepdog/internal/vhost"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// checkVhost refuses the flags that are about NBD.
func checkVhost(c *cli.Context, o *options) error {
	if o.vhost = c.IsSet("vhost-user"); !o.vhost {
		return nil
	}
	if o.socket.Path == "" {
		return usageError{errors.New("the socket's path is empty")}
	}
	return exclude(c, "--vhost-user", "socket", "bind", "port", "connect", "direct", "shared", "description", "handshake-limit", "offline")
}

// exclude refuses some flags beside one that is set.
func exclude(c *cli.Context, set string, names ...string) error {
	for _, name := range names {
		if c.IsSet(name) {
			return usageError{fmt.Errorf("--%s cannot be used with %s", name, set)}
		}
	}
	return nil
}

// serveVhost serves the VDI as a vhost-user-blk device until a signal ends it. It calls listening
// before it accepts a hypervisor.
func serveVhost(ctx context.Context, o *options, b vhost.Backend, listening func(), observe nbd.Observer, log *slog.Logger) error {
	_, snap := vdi.SplitName(o.target)
	ops := [...]nbd.Op{block.Read: nbd.OpRead, block.Write: nbd.OpWrite, block.Flush: nbd.OpFlush, block.Trim: nbd.OpTrim, block.Zero: nbd.OpWriteZeroes}
	server, err := vhost.NewServer(vhost.Config{ReadOnly: o.readOnly || snap != "", Serial: cmp.Or(o.export, o.target), Logger: log,
		Observe: func(op block.Op, length uint64, took time.Duration, failed bool) {
			code := uint32(0)
			if failed {
				code = 1
			}
			observe(ops[op], length, took, code)
		}}, b)
	if err != nil {
		return err
	}
	l, err := listen(ctx, o, log)
	if err != nil {
		return err
	}
	defer l.Close()
	removePid, err := writePid(o.pidFile)
	if err != nil {
		return err
	}
	defer removePid()
	listening()
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	if err := o.ready(); err != nil {
		return err
	}
	select {
	case <-ctx.Done():
	case err = <-served:
	}
	end, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	return errors.Join(err, server.Shutdown(end))
}
