package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/internal/app/cli/cliflags"
	"github.com/sheepdog-go/sheepdog/internal/app/nbdkernel"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/offline"
)

func offlineFlags() []cli.Flag {
	return append([]cli.Flag{
		&cli.StringFlag{Name: "offline", Usage: "serve the VDI read-only from the directories of stopped nodes, without a cluster: `DIR,...`"},
	}, cliflags.Offline("with --offline: ")...)
}

// offlineOptions is what the command line says about reading without a cluster.
type offlineOptions struct {
	dirs []offline.Dir // none: the VDI is served from a cluster
	read offline.Options
}

// parseOffline checks the flags of --offline.
func parseOffline(c *cli.Context) (o offlineOptions, err error) {
	if !c.IsSet("offline") {
		for _, name := range []string{"stale", "holes", "layer"} {
			if c.IsSet(name) {
				return o, usageError{fmt.Errorf("--%s requires --offline DIR", name)}
			}
		}
		return o, nil
	}
	if c.IsSet("token-file") {
		return o, usageError{errors.New("--token-file cannot be used with --offline: no cluster is contacted")}
	}
	if o.dirs, err = offline.ParseDirs(c.String("offline")); err == nil {
		o.read, err = cliflags.OfflineOptions(c, func(offline.Gap) {}) // openOffline has the log
	}
	if err != nil {
		return o, usageError{err}
	}
	return o, nil
}

// serveOffline serves a VDI from the directories of stopped nodes.
func serveOffline(ctx context.Context, o *options, log *slog.Logger) error {
	view, err := offline.Open(ctx, o.offline.dirs, nil)
	if err != nil {
		return fmt.Errorf("read the directories: %v", err) // not %w: exit code 5 is for a missing VDI
	}
	defer view.Close()
	im, err := openOffline(ctx, view, o, log)
	if err != nil {
		return fmt.Errorf("open VDI %s: %w", o.target, err)
	}
	backend := offline.Backend(im, cmp.Or(o.export, o.target), cmp.Or(o.describe, "read from stopped nodes"), nil)
	if err := o.checkBitmaps(ctx, backend); err != nil {
		return fmt.Errorf("open VDI %s: %w", o.target, err)
	}
	if !o.device.wanted {
		return serveSockets(ctx, o, backend, func() bool { return true }, nil, func() {}, nil, log)
	}
	return asDeviceServer(log, func(k nbdkernel.Kernel) error {
		// Its own name keeps it from taking over a device that the cluster served.
		name := backendName(view.Map().Cluster, im.VDI(), o) + " offline"
		return attachAndServe(ctx, k, o, log, deviceBackend{Backend: backend, name: name, sizes: func(uint64) <-chan uint64 { return nil }})
	})
}

// openOffline opens the VDI, and logs what is missing or doubtful.
func openOffline(ctx context.Context, view *offline.View, o *options, log *slog.Logger) (*offline.Image, error) {
	warn := func(text string) {
		log.Warn(text, "vdi", o.target, "next", "see `sheep disk list`")
	}
	for _, w := range view.Warnings() {
		warn(w)
	}
	read := o.offline.read
	if read.Holes != nil {
		read.Holes = func(g offline.Gap) {
			log.Warn("missing data is served as zeros", "vdi", o.target, "offset", g.Offset, "length", g.Length, "why", g.Cause,
				"next", "add the directories of more nodes")
		}
	}
	if err := o.resolveTime(view.Map(), log); err != nil {
		return nil, err
	}
	name, snap := vdi.SplitName(o.target)
	im, err := view.Open(ctx, name, snap, read)
	if err != nil {
		return nil, err
	}
	h := view.Health(im.VDI())
	if why := cliflags.Unreadable(h, read); why != "" {
		warn("some reads will fail: " + why)
	}
	for _, w := range cliflags.Doubts(h, read, im) {
		warn(w)
	}
	return im, nil
}
