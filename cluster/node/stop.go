package node

import (
	"context"
	"errors"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Stop ends the node in order. First the node hands its groups over to other primaries, if there
// are any and as long as ctx allows. Then it tells the leader that it is gone, so that no node has
// to wait for its lease to run out. Stop may be called more than once.
func (n *Node) Stop(ctx context.Context) error {
	n.stopOnce.Do(func() {
		n.leaving.Store(true)
		if n.Err() == nil && n.Self().Node != state.NoNode && n.service.holder.Valid() {
			n.leaveService(ctx)
		}
		n.stopErr = n.teardown(true)
	})
	return n.stopErr
}

// Crash ends the node as a kill does, for simulations. Others notice only by its connections.
func (n *Node) Crash() {
	n.stopOnce.Do(func() {
		n.leaving.Store(true)
		n.stopErr = n.teardown(false)
	})
}

// leaveService hands over and says goodbye.
func (n *Node) leaveService(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	n.engine.AwaitLastFlushes(ctx)
	if m := n.Map(); m.Formatted() && !m.ShutDown && n.othersServe(m) {
		if err := n.engine.Resign(ctx); err != nil {
			n.log.Info("not every placement group could be handed over before stopping", "err", err)
		}
	}
	n.cons.HandOver(handOverTimeout)
	self := n.Self()
	n.service.holder.Drop()
	ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), goodbyeTimeout)
	defer cancel()
	if err := n.sayExited(ctx, self, false); err != nil {
		n.log.Debug("say goodbye", "err", err)
	}
}

const (
	stopTimeout     = 5 * time.Second
	handOverTimeout = time.Second
	goodbyeTimeout  = 500 * time.Millisecond
)

func (n *Node) othersServe(m *state.Map) bool {
	self := n.Self()
	for _, o := range m.Nodes {
		if o.Up && o.ID != self.Node && o.VNodes > 0 {
			return true
		}
	}
	return false
}

// teardown ends whatever was started. inOrder says that the node had time to end well.
func (n *Node) teardown(inOrder bool) error {
	n.life.end()
	if n.guard != nil {
		n.guard.Stop()
	}
	if n.service != nil {
		n.service.holder.Drop()
	}
	if n.joiner != nil && n.joiner.gossip != nil {
		n.joiner.gossip.Close()
	}
	if n.port != nil {
		n.port.close()
	}
	if n.engine != nil {
		n.engine.Close()
	}
	if n.membership != nil && n.cons != nil {
		n.cons.Close()
	}
	if n.port != nil {
		n.port.peers.Close()
	}
	if n.service != nil {
		n.service.renewals.close()
	}
	n.life.wg.Wait()
	if n.events != nil {
		if inOrder {
			n.events.EndRun()
		}
		n.events.Close()
	}
	if n.control != nil {
		n.control.gate.Audit.Close()
	}
	var errs []error
	if n.stores != nil {
		err := n.stores.close()
		if inOrder && err == nil {
			err = n.stores.stopped()
		}
		errs = append(errs, err)
		n.stores.unlock()
	}
	if n.membership != nil {
		n.dir.close()
	}
	return errors.Join(errs...)
}
