package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/claim"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/waiting"
	"github.com/sheepdog-go/sheepdog/internal/logsink"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// stopTimeout bounds the end: answers under way, the last flush, giving the VDI back.
const stopTimeout = 20 * time.Second

// serve runs until the last client leaves, or a signal ends it.
func serve(ctx context.Context, o *options) error {
	var level slog.Level
	if err := level.UnmarshalText([]byte(o.level)); err != nil {
		return usageError{fmt.Errorf("invalid log level '%s': use debug, info, warn or error", o.level)}
	}
	errs := logsink.New(os.Stderr)
	defer errs.Flush()
	o.waits = waiting.Start(errs, waiting.For("VDI "+o.target+" to open"))
	defer o.waits.Stop()
	log := slog.New(versioned{slog.NewTextHandler(o.waits, &slog.HandlerOptions{Level: level})})
	if len(o.offline.dirs) > 0 {
		return serveOffline(ctx, o, log)
	}
	if o.device.wanted {
		return serveDevice(ctx, o, log)
	}
	file := socketFile(o)
	s, err := startService(ctx, o, claim.Processes{}, claimsBeside(file, claim.Processes{}), patience, log)
	if err != nil {
		return err
	}
	listening := func() { s.keep(file, false) }
	if o.vhost {
		err = serveVhost(s.ctx, o, claim.Vhost{Keeper: s.Keeper, Timeout: o.connect}, listening, s.observe(), log)
	} else {
		err = serveSockets(s.ctx, o, s, func() bool { return s.private(o) }, s.routing, listening, s.observe(), log)
	}
	ended, flush := s.close()
	if flush != nil {
		log.Warn("cannot close the VDI", "err", flush, "next", "see `sheep status`")
	}
	return errors.Join(err, ended)
}

// serveSockets serves a backend on the sockets that the options ask for. It calls listening before
// it accepts a client.
func serveSockets(ctx context.Context, o *options, b nbd.Backend, private func() bool, r *routing, listening func(), observe nbd.Observer, log *slog.Logger) error {
	backend := newCounted(b, o.clients)
	p, err := openPorts(ctx, o, backend, private, r, observe, log)
	if err != nil {
		return err
	}
	removePid, err := writePid(o.pidFile)
	if err != nil {
		p.close()
		return err
	}
	defer removePid()
	listening()
	defer r.start(p.local)()
	served := p.serve()
	if err := o.ready(); err != nil {
		return err
	}
	err = until(ctx, o, backend, served)
	end, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	return errors.Join(err, p.shutdown(end))
}

// until waits for what ends it: a signal, a broken listener, or the last client's leaving.
func until(ctx context.Context, o *options, backend *counted, served <-chan error) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case err := <-served:
			return err
		case <-backend.left:
			if !o.stay {
				return nil
			}
		}
	}
}

// disks is the cluster as this program sees it.
type disks struct {
	owner   string // of this process's sessions
	network wire.Network
	gate    *access.Gate
	watcher *client.Watcher
	client  *client.Client
	vdi     *state.VDI  // what the target names, as it was found
	keys    client.Keys // open it, if it is encrypted

	stopTrimming func()
}

func (d *disks) close() {
	d.stopTrimming()
	d.client.Close()
	d.watcher.Close()
	d.gate.Audit.Close()
}

// missingError says that a cluster map has no VDI with the target's name.
type missingError struct {
	error
	in *state.Map
}

func (e missingError) Unwrap() error { return e.error }

// connect finds the cluster and the VDI in it.
func connect(ctx context.Context, o *options, log *slog.Logger) (*disks, error) {
	host, _ := os.Hostname()
	owner := fmt.Sprintf("sheep-nbd %d on %s", os.Getpid(), host)
	id := nodes.ClientID("sheep-nbd", o.token)
	wait, cancel := context.WithTimeoutCause(ctx, o.connect, fmt.Errorf("none within %v", o.connect))
	defer cancel()
	network := nodes.ServerNetwork(o.token, o.spare, o.own, o.nodes...)
	connected := o.waits.Await(waiting.For("the cluster map from " + strings.Join(o.nodes, ", ")))
	w, err := client.Watch(wait, client.WatchConfig{Nodes: o.nodes, Net: network, ID: id, Logger: log, Disks: o.followed(), Known: o.claimed()})
	connected()
	if errors.Is(err, fs.ErrPermission) {
		return nil, err
	}
	if _, explained := errors.AsType[client.Adviser](err); err != nil && !explained && !errors.Is(err, state.ErrNewer) {
		err = fmt.Errorf("%w; is a sheep daemon running there? Name others with -a", err)
	}
	if err != nil {
		return nil, connectError{err}
	}
	c, err := client.New(client.Config{Maps: w, Net: network, Propose: w.Propose, Latest: w.Latest, ID: id, Owner: owner, Logger: log,
		Place: o.reads.place(w.Map(), log), RetainBytesMax: retainBytes, Ticket: o.device.ticket})
	if err != nil {
		w.Close()
		return nil, err
	}
	o.followClaims(c.Map())
	o.resolveTarget(func(name, snap string) bool {
		_, _, err := c.Lookup(ctx, name, snap)
		return err == nil
	})
	name, snap := vdi.SplitName(o.target)
	v, m, err := c.Lookup(ctx, name, snap)
	if o.at != nil && (err == nil || len(m.Snapshots(name)) > 0) {
		if err = o.resolveTime(m, log); err == nil {
			v, err = m.Lookup(vdi.SplitName(o.target))
		}
	}
	d := &disks{owner: owner, watcher: w, client: c, vdi: v, network: network, gate: newGate(c.Map, o, log)}
	d.stopTrimming = trimMemory(c.Resting)
	if denied := d.checkRights(m, o); denied != nil {
		err = denied
	}
	if err == nil && len(o.claims) == 0 { // a running guest needs its disk, also without the snapshot
		err = o.checkBitmaps(ctx, vdi.NewBackend(c, vdi.BackendOptions{Only: o.target}))
	}
	if err == nil {
		err = d.unlock(ctx, o.key)
	}
	if err != nil {
		d.close()
		if !m.Formatted() {
			err = fmt.Errorf("%w; %s", state.ErrUnformatted, nodes.FormatHint)
		} else if v == nil && errors.Is(err, fs.ErrNotExist) {
			err = missingError{suggestImport(suggestColon(err, o.target), o.target), m}
		}
		return nil, fmt.Errorf("open VDI %s: %w", o.target, err)
	}
	return d, nil
}

// writePid writes the process id, whole or not at all, and returns what removes it. The file of a
// process that lives is refused: it holds the file's lock.
func writePid(file string) (remove func(), err error) {
	if file == "" {
		return func() {}, nil
	}
	defer func() {
		if err != nil {
			err = fmt.Errorf("write the pid file: %w", err)
		}
	}()
	dir, err := os.Open(filepath.Dir(file))
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	// Of two processes that start, only one may take it. Each has the lock for a moment.
	for tries := 100; ; tries-- {
		if err = unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB); err == nil {
			break
		}
		if err != unix.EWOULDBLOCK && err != unix.EINTR || tries == 0 {
			return nil, fmt.Errorf("lock %s, which another process holds: %w", dir.Name(), err)
		}
		time.Sleep(10 * time.Millisecond)
	}
	if err := checkPid(file); err != nil {
		return nil, err
	}
	f, err := os.CreateTemp(filepath.Dir(file), "."+filepath.Base(file)+".*")
	if err != nil {
		return nil, err
	}
	tmp := f.Name()
	if err = f.Chmod(0o644); err == nil {
		_, err = fmt.Fprintln(f, os.Getpid())
	}
	if err == nil {
		err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	}
	if err == nil {
		err = os.Rename(tmp, file)
	}
	if err != nil {
		f.Close()
		os.Remove(tmp)
		return nil, err
	}
	return func() {
		mine, err := f.Stat()
		if now, e := os.Lstat(file); err == nil && e == nil && os.SameFile(mine, now) {
			os.Remove(file)
		}
		f.Close()
	}, nil
}

// checkPid refuses the pid file of a process that lives, and what is no file.
func checkPid(file string) error {
	st, err := os.Stat(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil && !st.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file", file)
	}
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); errors.Is(err, unix.EWOULDBLOCK) {
		pid, _ := io.ReadAll(io.LimitReader(f, 20))
		return fmt.Errorf("%s belongs to process %s, which is running", file, bytes.TrimSpace(pid))
	} else if err != nil {
		return fmt.Errorf("lock %s: %w", file, err)
	}
	return nil
}
