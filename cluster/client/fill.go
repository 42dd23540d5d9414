package client

import (
	"context"
	"fmt"
	"sync"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

const (
	// wantedTimeout is longer than a node holds a request for wanted objects.
	wantedTimeout = 8 * time.Second
	wantedPause   = 250 * time.Millisecond // after a request that failed
)

// OpenFill opens a fill for writing, and ends the session of its previous filler. The Client sets
// the request's Client and Owner. Of the options only Keys and Ciphertext count.
//
// The Disk has a size of whole objects, and takes whole blocks. A change affects only blocks that
// the fill lacks, and is durable when it is done. A read of a block that it lacks fails. Once the
// session has ended, all requests fail.
func (c *Client) OpenFill(ctx context.Context, v *state.VDI, r state.OpenFill, o OpenOptions) (_ *Disk, err error) {
	var cipher Cipher
	if !o.Ciphertext {
		if cipher, err = c.Unlock(ctx, v, o.Keys); err != nil {
			return nil, err
		}
	}
	defer c.asked(c.asks())
	r.Layer, r.Client, r.Owner = state.VidGen{Vid: v.Vid, Gen: v.Gen}, c.cfg.ID, c.cfg.Owner
	ses, m, err := c.grant(ctx, c.command(func(cmd *state.Command) { cmd.OpenFill = &r }))
	if err != nil {
		return nil, err
	}
	return &Disk{s: c.newSession(m, m.VDI(ses.Vid), ses, r.Name, "", true), cipher: cipher}, nil
}

// endFilling ends a filler's session that the map no longer has. Unlike others it is not renewed.
func (s *session) endFilling(b *wire.Batch) {
	s.kill(fmt.Errorf("the session that fills %s has ended: %w", s.name, syscall.EIO), b)
}

// WatchWanted calls f for the objects that requests wait for in the fills that this client has
// open, until ctx ends. It keeps one request at each node. f is called concurrently, and again each
// second while a request waits.
func (c *Client) WatchWanted(ctx context.Context, f func(layer state.VidGen, object uint32)) {
	callers := wire.NewCallers(c.cfg.Net)
	defer callers.Close()
	var polls sync.WaitGroup
	defer polls.Wait()
	next := 0 // nodes are numbered without gaps
	for m, err := c.Map(), error(nil); err == nil; m, err = c.WaitMap(ctx, m.Index+1) {
		for ; next < len(m.Nodes); next++ {
			node := state.NodeID(next)
			polls.Go(func() { c.pollWanted(ctx, callers, node, f) })
		}
	}
}

func (c *Client) pollWanted(ctx context.Context, callers *wire.Callers, node state.NodeID, f func(state.VidGen, uint32)) {
	for ctx.Err() == nil {
		m, err := WaitFor(ctx, c.cfg.Maps, func(m *state.Map) bool { return m.InService(m.Current(node)) })
		if err != nil {
			return
		}
		addr := m.Node(node).Addr
		poll, cancel := context.WithTimeout(ctx, wantedTimeout)
		h, list, err := callers.Do(poll, addr, wire.Header{Kind: wire.KindWanted}, []byte(c.cfg.ID))
		cancel()
		if err == nil && h.Status == wire.StatusOK {
			err = wire.EachWanted(list, func(w wire.Wanted) { f(state.VidGen{Vid: w.Vid, Gen: w.Gen}, w.Index) })
		}
		if err != nil || h.Status != wire.StatusOK {
			c.log.Debug("ask for wanted objects", "node", addr, "status", h.Status, "error", err)
			callers.Drop(addr)
			wait.Sleep(ctx, wantedPause)
		}
	}
}
