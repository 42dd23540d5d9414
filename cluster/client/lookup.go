package client

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

const (
	// bounds how long an unknown name is looked for: an election takes a second
	latestTimeout = 2 * time.Second
	latestPause   = 100 * time.Millisecond // between two tries to hear from a leader
)

// Lookup finds the working VDI of a name, or with snap (a tag or a number) its snapshot, and the
// map that has it. What is not known here is looked for again in a map as new as the leader's:
// whoever made it by way of another node is answered before all have heard of it. So is a snapshot
// whose disk is deleted: another disk may have the name by now. Errors wrap fs.ErrNotExist; the map
// is the one they are about.
func (c *Client) Lookup(ctx context.Context, name, snap string) (*state.VDI, *state.Map, error) {
	m := c.Map()
	if m.OutOfScope(name) {
		return nil, m, fmt.Errorf("this client follows only some VDIs, and %s is not among them: %w", name, fs.ErrInvalid)
	}
	if m.Hides(name) { // a node says why, and records the attempt; the tender ends a granted session
		if res, err := c.cfg.Propose(ctx, c.opensReader(name, snap, false)); err == nil && res.Code == state.Denied {
			return nil, m, res.Err()
		}
	}
	v, err := m.Lookup(name, snap)
	if c.cfg.Latest == nil || !errors.Is(err, fs.ErrNotExist) && !(err == nil && m.Outlived(v)) {
		return v, m, err
	}
	ctx, cancel := context.WithTimeout(ctx, latestTimeout)
	defer cancel()
	for {
		index, unknown := c.cfg.Latest(ctx)
		if unknown == nil {
			if newer, late := c.WaitMap(ctx, index); late == nil {
				v, err = newer.Lookup(name, snap)
				return v, newer, err
			}
		}
		if wait.Sleep(ctx, latestPause) != nil {
			return v, m, err
		}
	}
}

// WaitMap waits for a map of at least this index.
func (c *Client) WaitMap(ctx context.Context, index uint64) (*state.Map, error) {
	return waitIndex(ctx, c.cfg.Maps, index)
}

// WaitChange waits for another map than m. Unlike WaitMap, it lets a disk's view take its time
// with the changes of other disks.
func (c *Client) WaitChange(ctx context.Context, m *state.Map) (*state.Map, error) {
	return WaitFor(ctx, c.cfg.Maps, func(now *state.Map) bool { return now != m })
}

// WaitFor waits for a map that ok likes.
func WaitFor(ctx context.Context, maps Maps, ok func(*state.Map) bool) (*state.Map, error) {
	if m := maps.Map(); ok(m) {
		return m, nil
	}
	changed, cancel := maps.Subscribe()
	defer cancel()
	for {
		if m := maps.Map(); ok(m) {
			return m, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for the cluster map: %w", context.Cause(ctx))
		}
	}
}

// Latest is the index of the map that the cluster's leader has.
func (w *Watcher) Latest(ctx context.Context) (index uint64, err error) {
	who, err := askWho(func() ([]byte, error) { return w.ask(ctx, wire.KindWho, nil) })
	if err != nil || who.Lead {
		return who.Index, err
	}
	if who.Leader == "" {
		return 0, fmt.Errorf("%s knows no leader", who.Addr)
	}
	who, err = askWho(func() ([]byte, error) { return w.askAt(ctx, who.Leader, wire.KindWho, nil) })
	if err == nil && !who.Lead { // it was just elected, and is still applying its log
		err = fmt.Errorf("%s does not lead yet", who.Addr)
	}
	return who.Index, err
}

// catchUp waits for the leader's map, because the first node may lag or have just started. If the
// leader is out of reach, a formatted map counts after latestTimeout: its node has a lease. An
// unformatted map counts only if the node belongs to no cluster, or if the leader has it too.
func (w *Watcher) catchUp(ctx context.Context) error {
	for began := time.Now(); ; {
		try, cancel := context.WithTimeout(ctx, latestTimeout)
		index, err := w.Latest(try)
		if err == nil {
			_, err = waitIndex(try, w, index)
		} else if !w.Map().Formatted() {
			who, failed := askWho(func() ([]byte, error) { return w.ask(try, wire.KindWho, nil) })
			if failed == nil && who.Cluster == "" {
				err = nil
			}
		}
		cancel()
		if err == nil || w.Map().Formatted() && (time.Since(began) >= latestTimeout || ctx.Err() != nil) {
			return nil
		}
		if wait.Sleep(ctx, latestPause) != nil && !w.Map().Formatted() {
			return fmt.Errorf("the node is starting, and has no cluster map yet: %w (%w)", context.Cause(ctx), err)
		}
	}
}

func askWho(ask func() ([]byte, error)) (who wire.Who, err error) {
	b, err := ask()
	if err == nil {
		err = who.Parse(b)
	}
	return who, err
}
