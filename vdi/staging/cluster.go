package staging

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// againPause is the wait before an aborted snapshot is tried again.
const againPause = time.Second

// Cluster is how backups, imports and mirrors change a cluster: it runs the operations of package
// manage on the map of their data client.
type Cluster struct {
	Client *client.Client
	// Propose has a command agreed on. A refusal is no error: the Result's Code says so.
	Propose func(ctx context.Context, cmd *state.Command) (state.Result, error)
}

// On returns the Cluster of a client.
func On(c *client.Client, propose func(context.Context, *state.Command) (state.Result, error)) Cluster {
	return Cluster{c, propose}
}

// Do proposes a command. A refusal is an error.
func (c Cluster) Do(ctx context.Context, cmd state.Command) (state.Result, error) {
	return c.manager().Do(ctx, cmd)
}

func (c Cluster) manager() *manage.Manager { return &manage.Manager{Cluster: wired{c}} }

// wired is the cluster as the client sees it, for package manage.
type wired struct{ c Cluster }

func (w wired) Map(ctx context.Context) (*state.Map, error)              { return w.c.current(ctx), nil }
func (w wired) Family(ctx context.Context, _ string) (*state.Map, error) { return w.Map(ctx) }

func (w wired) FamilyAfter(ctx context.Context, _ string, index uint64) (*state.Map, error) {
	return w.c.Client.WaitMap(ctx, index+1)
}

func (w wired) Propose(ctx context.Context, cmd *state.Command) (state.Result, error) {
	return w.c.Propose(ctx, cmd)
}

// Latest returns the newest map, or an error if the cluster is not formatted.
func (c Cluster) Latest(ctx context.Context) (*state.Map, error) { return c.latest(ctx, "") }

func (c Cluster) latest(ctx context.Context, name string) (*state.Map, error) {
	// A name that is not known is looked for in the newest map.
	_, m, err := c.Client.Lookup(ctx, state.RestoringName(name), "")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if !m.Formatted() {
		return nil, state.ErrUnformatted
	}
	return m, nil
}

func (c Cluster) current(ctx context.Context) *state.Map { return Newest(ctx, c.Client) }

// Newest returns the cluster's newest map, or the client's own if the leader does not answer.
func Newest(ctx context.Context, c *client.Client) *state.Map {
	name := "" // no VDI has this name, so the leader is asked
	if tenant := c.Map().ViewerTenant(); tenant != "" {
		name = tenant + "./" // one of its own, which is not refused
	}
	_, m, _ := c.Lookup(ctx, state.RestoringName(name), "")
	return m
}

// Snapshot takes a snapshot of any disk, and tries again while not every group can take part.
func (c Cluster) Snapshot(ctx context.Context, name, tag string) (*state.VDI, error) {
	return c.Snapshots(ctx, []string{name}, tag)
}

// Snapshots takes snapshots of several VDIs at one moment, and returns that of the first.
func (c Cluster) Snapshots(ctx context.Context, names []string, tag string) (*state.VDI, error) {
	return c.Take(ctx, manage.GroupSnapshotRequest{VDIs: names, Tag: tag})
}

// Take is Snapshots for any request.
func (c Cluster) Take(ctx context.Context, r manage.GroupSnapshotRequest) (*state.VDI, error) {
	for {
		v, err := c.manager().Freeze(ctx, r)
		if manage.ReasonOf(err) != manage.SnapshotAborted {
			return v, err
		}
		if err := wait.Sleep(ctx, againPause); err != nil {
			return nil, err
		}
	}
}

// Discard purges a tagged snapshot that the program took for its own use. It may be gone already.
// It stays if a person has protected it.
func (c Cluster) Discard(ctx context.Context, snap *state.VDI) error {
	m := c.Client.Map()
	v := m.VDI(snap.Vid) // it may have been renamed
	gone := v == nil || v.Gen != snap.Gen || v.State != state.Frozen
	if gone || v.Protected() {
		return nil
	}
	_, err := c.Do(ctx, state.Command{DeleteVDI: &state.DeleteVDI{Name: v.Name, Snap: v.Tag, Purge: true}})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("delete the snapshot %s: %w", v.Address(), err)
	}
	return nil
}
