package vdi

import (
	"context"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/audit"
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/nbd"
)

// visitor is an NBD client whose rights are checked. A nil visitor may do everything.
type visitor struct {
	gate   *access.Gate
	caller *access.Caller
	peer   nbd.Peer
	listed bool // BackendOptions.AccessFile
}

func (b *Backend) visitor(ctx context.Context) *visitor {
	peer, known := nbd.PeerFromContext(ctx)
	if !known || b.o.Gate == nil {
		return nil
	}
	return &visitor{b.o.Gate, b.o.Gate.NBDCaller(peer.Addr, peer.LocalAddr(), peer.TLS, b.o.AccessFile), peer, b.o.AccessFile}
}

// mayList refuses a stranger.
func (v *visitor) mayList(m *state.Map) error {
	if v == nil {
		return nil
	}
	_, err := v.gate.Require(m, v.caller, access.Client)
	v.gate.Record(v.caller, audit.Entry{Action: "list"}, err)
	return err
}

func (v *visitor) sees(m *state.Map, target string) bool {
	_, err := v.right(m, target)
	return err == nil
}

func (v *visitor) right(m *state.Map, target string) (state.Right, error) {
	if v == nil {
		return state.MayWrite, nil
	}
	name, snap := SplitName(target)
	return v.gate.Export(m, v.caller, name, snap)
}

// mayOpen says how the client may open a target, and records a refusal.
func (v *visitor) mayOpen(m *state.Map, target string) (readOnly bool, err error) {
	right, err := v.right(m, target)
	if err != nil {
		v.gate.Record(v.caller, audit.Entry{Action: "open", VDIs: []string{target}}, err)
	}
	return right < state.MayWrite, err
}

// opened records that the client has a disk. Until ctx ends, the loss of its right to that disk
// ends its connection.
func (v *visitor) opened(ctx context.Context, c *client.Client, d *client.Disk) error {
	if v == nil {
		return nil
	}
	e, need := audit.Entry{Kind: audit.Opened, Action: "openWrite", VDIs: []string{d.Name()}}, state.MayWrite
	if d.ReadOnly() {
		e.Action, need = "openRead", state.MayRead
	}
	_, err := v.gate.Keeps(c.Map(), v.caller, d.Vid(), need) // the map is as new as the session now
	local := v.caller.Admitted == access.LocalClient
	// Closing loopback disconnects only clients of nodes: the operator is not shown the others.
	if err == nil && (!local || v.caller.Unproven && v.gate.Member != nil) {
		go v.follow(ctx, c, d, need)
	}
	if (err != nil || local) && v.gate.Security() != state.SecurityOff {
		e.Detail = v.peer.Client()
	}
	v.gate.Record(v.caller, e, err)
	return err
}

// follow looks at the client's right with each new map, and when its token ends.
func (v *visitor) follow(ctx context.Context, c *client.Client, d *client.Disk, need state.Right) {
	caller, forget := v.caller, v.gate.NoteClient(v.caller, d.Name())
	defer func() { forget() }()
	for ctx.Err() == nil {
		m := c.Map()
		// The cluster may have adopted its authority or its certificate.
		if caller.Kind != trust.Client && !caller.Unproven {
			caller = v.gate.NBDCaller(v.peer.Addr, v.peer.LocalAddr(), v.peer.TLS, v.listed)
			last := forget
			forget = v.gate.NoteClient(caller, d.Name())
			last()
		}
		rights, err := v.gate.Keeps(m, caller, d.Vid(), need)
		if err != nil {
			v.peer.Reconnect()
			v.gate.Record(caller, audit.Entry{Action: "disconnect", VDIs: []string{d.Name()}}, err)
			return
		}
		valid, cancel := ctx, func() {}
		if !rights.Until.IsZero() {
			valid, cancel = context.WithDeadline(ctx, rights.Until)
		}
		c.WaitChange(valid, m)
		cancel()
	}
}
