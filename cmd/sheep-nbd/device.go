package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/claim"
	"github.com/sheepdog-go/sheepdog/internal/app/nbdkernel"
	"github.com/sheepdog-go/sheepdog/internal/logsink"
	"github.com/sheepdog-go/sheepdog/internal/plain"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// deviceFlags are those about devices of the kernel.
func deviceFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "connect", TakesFile: true, Aliases: []string{"c"}, Usage: "attach the VDI as the kernel's `DEVICE` (/dev/nbdN, or /dev/nbd for any free device)"},
		&cli.IntFlag{Name: "connections", Aliases: []string{"C"}, Value: int(wire.MachineLanes()), DefaultText: "one for every four processors, up to 8",
			Usage: "with -c: use `NUM` connections to the kernel"},
		&cli.StringFlag{Name: "block-size", Value: "512", Usage: "with -c: the sector size, 512 to 4096 `BYTES`"},
		&cli.DurationFlag{Name: "io-timeout", DefaultText: "15s", Usage: "with -c: how long the kernel waits before it resends a request"},
		&cli.DurationFlag{Name: "dead-timeout", DefaultText: "10m", Usage: "with -c: how long requests wait for sheep-nbd to restart before they fail"},
		&cli.BoolFlag{Name: "keep-device", Usage: "with -c: leave the device attached on exit, even if it is not in use"},
		&cli.StringFlag{Name: "ticket", Usage: "with -c: write the VDI only while one of its attributes has this `VALUE`"},
		&cli.StringFlag{Name: "disconnect", TakesFile: true, Aliases: []string{"d"}, Usage: "detach `DEVICE` and exit"},
		&cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "with -d: detach even if the device is in use; its users get errors"},
		&cli.BoolFlag{Name: "list", Aliases: []string{"l"}, Usage: "list the attached devices and exit"},
		&cli.BoolFlag{Name: "json", Usage: "with -l: print JSON"},
	}
}

// deviceOptions is what the command line says of a device of the kernel.
type deviceOptions struct {
	wanted bool // -c
	ticket string
	nbdkernel.Config
}

// parseDevice checks the flags of -c.
func parseDevice(c *cli.Context) (d deviceOptions, err error) {
	if !c.IsSet("connect") {
		for _, name := range []string{"connections", "block-size", "io-timeout", "dead-timeout", "keep-device", "ticket"} {
			if c.IsSet(name) {
				return d, usageError{fmt.Errorf("--%s requires -c DEVICE", name)}
			}
		}
		return d, nil
	}
	for _, name := range []string{"socket", "bind", "port", "persistent", "shared", "export-name", "description", "handshake-limit"} {
		if c.IsSet(name) {
			return d, usageError{fmt.Errorf("--%s cannot be used with -c DEVICE, where the kernel is the only client", name)}
		}
	}
	d.wanted, d.Keep, d.ticket = true, c.Bool("keep-device"), c.String("ticket")
	if d.Device, err = nbdkernel.ParseDevice(c.String("connect")); err != nil {
		return d, usageError{err}
	}
	block, err := units.ParseSize(c.String("block-size"))
	if err != nil || block < 512 || block > 4096 || block&(block-1) != 0 {
		return d, usageError{fmt.Errorf("invalid block size '%s': use 512, 1024, 2048 or 4096", c.String("block-size"))}
	}
	d.BlockSize, d.Connections, d.IOTimeout, d.DeadTimeout = block, c.Int("connections"), c.Duration("io-timeout"), c.Duration("dead-timeout")
	if d.Connections < 1 || d.Connections > 64 {
		return d, usageError{fmt.Errorf("invalid number of connections %d: use 1 to 64", d.Connections)}
	}
	if d.IOTimeout < 0 || d.DeadTimeout < 0 {
		return d, usageError{errors.New("a timeout is negative")}
	}
	return d, nil
}

// aboutDevices does what needs no cluster: -d and -l. done says that it was one of these. With -c,
// it may start the program again (becomeFlusher).
func aboutDevices(c *cli.Context, out io.Writer) (done bool, err error) {
	switch {
	case c.IsSet("disconnect"):
		index, err := nbdkernel.ParseDevice(c.String("disconnect"))
		if err != nil || index == nbdkernel.AnyDevice {
			return true, usageError{fmt.Errorf("'%s' is not an NBD device: use /dev/nbdN", c.String("disconnect"))}
		}
		if c.NArg() > 0 {
			return true, usageError{fmt.Errorf("-d takes no VDI")}
		}
		warn := func(text string) { fmt.Fprintln(c.App.ErrWriter, "sheep-nbd: warning: "+plain.Text(text)) }
		return true, withKernel(func(k nbdkernel.Kernel) error { return nbdkernel.Detach(c.Context, k, index, c.Bool("force"), warn) })
	case c.Bool("list"):
		return true, listDevices(out, c.Bool("json"))
	case c.Bool("json"):
		return true, usageError{errors.New("--json requires -l")}
	case c.Bool("force"):
		return true, usageError{errors.New("-f requires -d DEVICE")}
	case c.IsSet("connect"):
		// Newer kernels load the module when it is looked up. serveDevice reports a failure.
		_ = withKernel(func(nbdkernel.Kernel) error { becomeFlusher(); return nil })
	}
	return false, nil
}

func withKernel(f func(nbdkernel.Kernel) error) error {
	k, done, err := nbdkernel.OpenKernel()
	if err != nil {
		return connectError{err}
	}
	defer done()
	return f(k)
}

const backendPrefix = "sheepdog:"

// backendName is the identity of what is behind a device. It is the same each time the same disk of
// the same cluster is served in the same way, and another one for a disk that was deleted and made
// anew: a file system that is mounted from the device would go on in that. A snapshot has the name
// of its disk here, also after another disk took that.
func backendName(cluster string, v *state.VDI, o *options) string {
	target := o.target
	if name, snap := vdi.SplitName(target); snap != "" {
		if disk, moved := state.CutOutlived(name); moved {
			target = disk + ":" + snap
		}
	}
	name := fmt.Sprintf("%s%s/%s/%d", backendPrefix, cluster, target, v.Identity())
	if o.readOnly {
		name += " read-only"
	}
	return name
}

// serveDevice attaches the VDI and serves the device until it is detached, or a signal ends it.
func serveDevice(ctx context.Context, o *options, log *slog.Logger) error {
	return asDeviceServer(log, func(k nbdkernel.Kernel) error {
		left, claims := leftDevice(o)
		var host claim.Kernel
		if o.device.Device != nbdkernel.AnyDevice {
			host.Device = nbdkernel.DeviceName(o.device.Device)
		}
		// The kernel is patient, and only the cluster can say whether the device has this VDI.
		grace := min(o.connect, cmp.Or(o.device.DeadTimeout/2, o.connect))
		s, err := startService(ctx, o, host, claims, grace, log)
		if missing, ok := errors.AsType[missingError](err); ok {
			abandonIfLost(k, left, claims, missing.in, log)
		}
		if err != nil {
			return err
		}
		b := deviceBackend{Backend: s, name: left.Backend, routing: s.routing, observe: s.observe(), sizes: s.sizes, detached: s.Forget,
			taken: func(index int, joined bool) { s.keep(nbdkernel.LockFile(index), !joined) }}
		if d := s.connected(); d != nil && !slices.ContainsFunc(claims, d.serves) {
			b.name = backendName(state.BaseIdentity(d.client.Map().Cluster), d.vdi, o)
			abandonIfLost(k, left, claims, d.client.Map(), log)
		}
		b.close = func() error { return errors.Join(s.close()) }
		return attachAndServe(s.ctx, k, o, log, b)
	})
}

// abandonIfLost fails the requests of a device whose VDI is gone (G2), since no server will come.
func abandonIfLost(k nbdkernel.Kernel, d nbdkernel.Device, claims []claim.Record, m *state.Map, log *slog.Logger) {
	if len(claims) == 0 || !claims[0].LostIn(m) {
		return
	}
	name := nbdkernel.DeviceName(d.Index)
	next := "end its users, and run `sheep-nbd -d " + name + "`"
	if err := nbdkernel.Abandon(k, d); err != nil {
		log.Error("a device has lost its VDI, and its requests wait for --dead-timeout", "device", name, "err", err, "next", next)
		return
	}
	log.Error("a device has lost its VDI, and its requests fail", "device", name, "why", "the VDI was deleted, rolled back or replaced", "next", next)
}

// serves says whether a claim is on the VDI that was found.
func (d *disks) serves(r claim.Record) bool {
	return r.Identity == d.vdi.Identity() && state.BaseIdentity(r.Cluster) == state.BaseIdentity(d.client.Map().Cluster)
}

// leftDevice returns the device that an earlier process has left attached to the target, and its
// claim. It returns no claim if there is no such device.
func leftDevice(o *options) (nbdkernel.Device, []claim.Record) {
	devices, _ := nbdkernel.List() // Attach reports it
	for _, d := range devices {
		if served, _ := nbdkernel.Served(d.Index); served || d.Detached || o.device.Device != nbdkernel.AnyDevice && o.device.Device != d.Index {
			continue
		}
		list := claimsBeside(nbdkernel.LockFile(d.Index), claim.Kernel{})
		if len(list) == 1 && d.Backend == backendName(state.BaseIdentity(list[0].Cluster), &state.VDI{Disk: list[0].Identity}, o) {
			return d, list
		}
	}
	return nbdkernel.Device{}, nil
}

// sizes reports the VDI's new sizes, once the cluster is found.
func (s *service) sizes(last uint64) <-chan uint64 {
	resized := make(chan uint64)
	go func() {
		if <-s.found; s.disks == nil {
			return
		}
		changed, cancel := s.disks.watcher.Subscribe()
		defer cancel()
		from := sizes(s.ctx, s.disks.watcher.Map, changed, s.disks.vdi.Ref(), last)
		for to := (chan uint64)(nil); ; {
			select {
			case last = <-from:
				to = resized
			case to <- last:
				to = nil
			case <-s.ctx.Done():
				return
			}
		}
	}()
	return resized
}

// asDeviceServer prepares this process for serving a device of the kernel, and calls f.
func asDeviceServer(log *slog.Logger, f func(nbdkernel.Kernel) error) error {
	time.Local = time.UTC // /etc/localtime may lie on the very disk that waits for us
	return withKernel(func(k nbdkernel.Kernel) error {
		warnUnlessFlusher(log)
		return f(k)
	})
}

// deviceBackend is what stands behind a device.
type deviceBackend struct {
	nbd.Backend
	name    string // see backendName
	routing *routing
	observe nbd.Observer
	sizes   func(last uint64) <-chan uint64 // reports new sizes

	taken    func(index int, joined bool) // nbdkernel.Config.Taken
	detached func()                       // the device is gone; may be nil
	close    func() error                 // gives the VDI back; may be nil
}

func attachAndServe(ctx context.Context, k nbdkernel.Kernel, o *options, log *slog.Logger, b deviceBackend) (err error) {
	var a *nbdkernel.Attachment
	var removePid func()
	defer func() {
		if b.close != nil {
			err = errors.Join(err, b.close())
		}
		if a == nil {
			return
		}
		if err != nil {
			a.Fail(err)
		}
		if removePid != nil { // a script may start the next server as soon as the file is gone
			removePid()
		}
		a.Release() // last of all: sheep-nbd -d waits for this
	}()
	exports := nbdkernel.Watch(b.Backend)
	server, err := nbd.NewServer(b.routing.configure(bounded(nbd.Config{Logger: log, Observe: b.observe, OpenTimeout: o.connect})), exports)
	if err != nil {
		return err
	}
	defer func() {
		server.Close() // Shutdown would answer ESHUTDOWN, which the kernel passes on as EIO
		err = errors.Join(err, exports.WaitClosed(stopTimeout))
	}()
	defer b.routing.start(server)()
	cfg := o.device.Config
	if b.routing != nil {
		cfg.Passer = b.routing
	}
	cfg.Backend, cfg.OpenTimeout, cfg.Logger, cfg.Taken = b.name, o.connect, log, b.taken
	if a, err = nbdkernel.Attach(ctx, k, server, exports, cfg); err != nil {
		return err
	}
	defer func() {
		if a.Detached() && b.detached != nil {
			b.detached()
		}
	}()
	if removePid, err = writePid(o.pidFile); err != nil {
		return errors.Join(err, a.Leave())
	}
	return runDevice(ctx, a, o, b.sizes(a.Size()), log)
}

// runDevice serves the device, and announces it when its partitions are there.
func runDevice(ctx context.Context, a *nbdkernel.Attachment, o *options, resized <-chan uint64, log *slog.Logger) error {
	ctx, leave := context.WithCancel(ctx)
	defer leave()
	ended := make(chan error, 1)
	go func() { ended <- a.Run(ctx, resized) }()
	select {
	case err := <-ended:
		return err
	case <-a.Ready():
	case <-time.After(o.connect):
		log.Warn("the device is attached, but still waits for its partition table", "device", nbdkernel.DeviceName(a.Index()), "next", "see `sheep status`")
	}
	if o.device.Device == nbdkernel.AnyDevice {
		out := logsink.New(os.Stdout)
		fmt.Fprintln(out, nbdkernel.DeviceName(a.Index()))
		out.Flush()
	}
	err := o.ready()
	if err != nil {
		leave()
	}
	return errors.Join(err, <-ended)
}

// sizes tells the VDI's size when it is another than last. What another VDI of the same name has,
// once this one is deleted, is none of the device's business.
func sizes(ctx context.Context, newest func() *state.Map, changed <-chan struct{}, ref state.Ref, last uint64) <-chan uint64 {
	resized := make(chan uint64, 1)
	size := func() uint64 {
		v := newest().Find(ref)
		if v == nil {
			return 0
		}
		return v.Size
	}
	go func() {
		for {
			if now := size(); now != 0 && now != last {
				last = now
				select {
				case <-resized: // of before
				default:
				}
				resized <- now
			}
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
		}
	}()
	return resized
}
