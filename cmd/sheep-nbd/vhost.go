package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/block"
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vhost"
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

// serveVhost serves the VDI as a vhost-user-blk device until a signal ends it.
func serveVhost(ctx context.Context, o *options, b vhostBackend, observe nbd.Observer, log *slog.Logger) error {
	_, snap := vdi.SplitName(o.target)
	b.readOnly = o.readOnly || snap != ""
	ops := [...]nbd.Op{block.Read: nbd.OpRead, block.Write: nbd.OpWrite, block.Flush: nbd.OpFlush, block.Trim: nbd.OpTrim, block.Zero: nbd.OpWriteZeroes}
	server, err := vhost.NewServer(vhost.Config{ReadOnly: b.readOnly, Serial: cmp.Or(o.export, o.target), Logger: log,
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

// vhostBackend opens the VDI for a guest.
type vhostBackend struct {
	*disks
	names    *vdi.Backend // follows the VDI when it is renamed
	timeout  time.Duration
	readOnly bool
}

// Open implements vhost.Backend. The hypervisor has left the predecessor, so its session is ended
// at once instead of after 10 s. The new session has a newer generation (V4). A running guest never
// gets a VDI that was rolled back or recreated meanwhile.
func (b vhostBackend) Open(ctx context.Context, predecessor string) (vhost.Disk, error) {
	ctx, cancel := context.WithTimeout(ctx, b.timeout)
	defer cancel()
	number, last, _ := strings.Cut(predecessor, " ")
	identity, _ := strconv.ParseUint(number, 10, 64) // 0 stands for any
	if last != "" && last != b.client.ID() {
		stale := func(s *state.Session) bool {
			v := b.client.Map().VDI(s.Vid)
			return s.Client == last && v != nil && v.Identity() == b.vdi.Identity()
		}
		if err := b.endSessions(ctx, stale); err != nil {
			return nil, err
		}
	}
	name, snap := vdi.SplitName(b.names.Current())
	d, err := b.client.Open(ctx, name, snap, client.OpenOptions{ReadOnly: b.readOnly, Identity: identity, Keys: b.keys})
	if err != nil {
		return nil, err
	}
	m := b.client.Map()
	if v := m.Disk(name, d.Identity()); v != nil && snap == "" {
		b.names.Follow(m, v)
	}
	return vhostDisk{d, b.client.ID()}, nil
}

// endSessions ends some sessions of other clients, as their expiry would. If the cluster refuses
// one, the VDI opens once that has expired.
func (d *disks) endSessions(ctx context.Context, which func(*state.Session) bool) error {
	m := d.client.Map()
	for _, s := range m.Sessions {
		if !which(s) {
			continue
		}
		if _, err := d.watcher.Propose(ctx, &state.Command{CloseSess: &state.CloseSess{ID: s.ID, Silent: m.AtLevel(2)}}); err != nil {
			return fmt.Errorf("end the session of %s: %w", s.Owner, err)
		}
	}
	return nil
}

type vhostDisk struct {
	*client.Disk
	clientID string
}

func (d vhostDisk) NewDevice() block.Device { return vdi.NewBlockDevice(d.Disk) }
func (d vhostDisk) Signature() string       { return fmt.Sprint(d.Identity(), " ", d.clientID) }
func (d vhostDisk) Close() error            { return d.Disk.Close(context.Background()) }
