package image

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// This file has a copy show one moment of a VDI.
//
//	the VDI                             the copy
//	is a snapshot                       reads it
//	has no writer                       reads it, and fails if a writer comes
//	has a writer                        reads a temporary snapshot, or is refused
//	is shared, and has had a writer     the same, but an idle one is read if the snapshot is refused
//
// Opening a shared VDI leaves no trace in its entry of the map, so a writer that comes and goes can
// be excluded only if no session at all has begun in the cluster.

const (
	// snapshotTimeout bounds the tries to take a snapshot, each of which pauses the guest.
	snapshotTimeout = time.Minute
	// cleanUpTimeout is how long a cancelled copy waits for its snapshot, and then for the purge.
	cleanUpTimeout = 5 * time.Second
)

var (
	// ErrWritten says that a VDI may have changed while it was copied without a snapshot.
	ErrWritten = errors.New("the copy may mix data of different times")
	// ErrNoSnapshot says that a copy needs a snapshot, and cannot get one.
	ErrNoSnapshot = errors.New("a consistent copy needs a snapshot")
)

// WithMoment calls f with a source that shows one moment of d, which is open for reading. keys are
// those of WithVDI. It may close d.
func WithMoment(ctx context.Context, c staging.Cluster, d *client.Disk, keys client.Keys, f func(context.Context, *Source) error) error {
	m := c.Client.Map()
	v := m.Find(d.Ref())
	if v == nil {
		return fmt.Errorf("it was deleted or rolled back a moment ago: %w", fs.ErrNotExist)
	}
	if v.SnapID != 0 {
		return f(ctx, VDI(ctx, d))
	}
	// A tenant sees no sessions of others on a VDI that it may only read.
	if tenant := m.ViewerTenant(); tenant != "" && state.TenantOf(v.Name) != tenant && v.SessGen != 0 {
		return fmt.Errorf("a tenant cannot see whether %s is being written, so %w", v.Name, ErrNoSnapshot)
	}
	writers := manage.OwnersOf(m.SessionsOf(v.Vid))
	if len(writers) == 0 && (!v.Shared || v.SessGen == 0) {
		return whileIdle(ctx, c.Client, d, idle{m, v}, f)
	}
	snap, err := takeTemporary(ctx, c, v.Name)
	switch {
	case err == nil:
		return fromTemporary(ctx, c, d, snap, keys, f)
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case len(writers) == 0:
		return whileIdle(ctx, c.Client, d, idle{m, v}, f)
	}
	return fmt.Errorf("%s is being written by %s, so %w: %w", v.Name, strings.Join(writers, ", "), ErrNoSnapshot, err)
}

// takeTemporary takes a temporary snapshot. It outlasts ctx a little, because the cluster completes
// a snapshot that has begun, and the caller should purge that.
func takeTemporary(ctx context.Context, c staging.Cluster, name string) (*state.VDI, error) {
	late := errors.New("it was not complete within a minute, and `sheep status` shows why")
	taking, cancel := context.WithTimeoutCause(context.WithoutCancel(ctx), snapshotTimeout, late)
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(cleanUpTimeout, cancel) })()
	return c.Snapshot(taking, name, state.NewTemporaryTag())
}

// fromTemporary calls f with a temporary snapshot of live. It purges the snapshot first, so that
// the cluster frees it when this program's session ends, however that happens.
func fromTemporary(ctx context.Context, c staging.Cluster, live *client.Disk, snap *state.VDI, keys client.Keys, f func(context.Context, *Source) error) error {
	purge := sync.OnceFunc(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanUpTimeout)
		defer cancel()
		// A user may have the right to take snapshots, but not to delete them. The leader purges
		// what is left, so a failure needs no report.
		if m := c.Client.Map(); m.Access.Viewer == "" || m.ViewerTenant() != "" {
			c.Discard(ctx, snap)
		}
	})
	defer purge()
	if err := staging.Close(ctx, live); err != nil { // its session would keep the VDI from shrinking
		return err
	}
	if snap.Disk != live.Identity() {
		return errors.New("it was replaced or rolled back a moment ago: repeat the command")
	}
	o := client.OpenOptions{ReadOnly: true, Identity: snap.Identity(), Keys: keys}
	return WithVDI(ctx, c.Client, snap.Name, snap.Tag, o, func(d *client.Disk, _ client.Keys) error {
		purge()
		return f(ctx, VDI(ctx, d))
	})
}

// idle is a working VDI in a map in which it has no writer.
type idle struct {
	m *state.Map
	v *state.VDI
}

// check fails if a later map shows that the VDI may have changed. vid is its layer in that map.
func (was idle) check(m *state.Map, vid uint32) error {
	v := m.VDI(vid)
	if v == nil {
		return fmt.Errorf("%s was deleted or replaced meanwhile, so %w", was.v.Name, ErrWritten)
	}
	onlyLookedAt := v.Tentative() && v.Tenure.Kept <= was.v.SessGen // as by `qemu-img info`
	switch {
	case v.SessGen != was.v.SessGen && !onlyLookedAt:
		return fmt.Errorf("%s was opened for writing meanwhile, so %w", was.v.Name, ErrWritten)
	case v.Shared && v.SessGen != 0 && m.NextSess != was.m.NextSess:
		return fmt.Errorf("%s is shared, and may have been opened for writing meanwhile, so %w", was.v.Name, ErrWritten)
	}
	return nil
}

// whileIdle calls f with a VDI that has no writer. The copy ends as soon as one comes.
func whileIdle(ctx context.Context, cl *client.Client, d *client.Disk, was idle, f func(context.Context, *Source) error) error {
	copying, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	watching, endWatch := context.WithCancel(copying)
	defer endWatch()
	go func() {
		for m, err := was.m, error(nil); err == nil; m, err = cl.WaitChange(watching, m) {
			s := m.Session(d.Session())
			if s == nil {
				continue
			}
			if err := was.check(m, s.Vid); err != nil {
				fail(err)
			}
		}
	}()
	source := VDI(copying, d)
	source.confirm = func() error {
		endWatch()
		// The client's map may lag. The one in which its session has ended is newer than all reads.
		session, vid := d.Session(), d.Vid()
		m, err := cl.Map(), staging.Close(ctx, d)
		for err == nil && m.Session(session) != nil {
			m, err = cl.WaitChange(ctx, m)
		}
		if err != nil {
			return err
		}
		return was.check(m, vid)
	}
	err := f(copying, source)
	if err != nil && ctx.Err() == nil {
		return cmp.Or(context.Cause(copying), err)
	}
	return err
}
