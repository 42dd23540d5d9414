package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/audit"
	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/internal/app/claim"
	"github.com/sheepdog-go/sheepdog/internal/app/direct"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// serveDirect accepts the connections of sheep-nbd --direct. A simulation has no sockets to pass.
func (g *gateway) serveDirect(requests requestCounters) {
	if g.options.Node.Net != nil {
		return
	}
	var err error
	open := func(o direct.Offer, ending func() bool) (direct.Export, error) {
		return g.openLinked(o, ending, requests)
	}
	g.direct, err = direct.Listen(g.node.UUID(), open, g.log)
	if err != nil {
		g.log.Warn("cannot accept connections from sheep-nbd --direct", "err", err, "next", "restart this node; until then sheep-nbd serves them itself")
	}
}

func (g *gateway) stopDirect(ctx context.Context) {
	if g.direct != nil {
		g.direct.Shutdown(ctx)
	}
}

// linkedExport is the VDI of one sheep-nbd. It has a cluster client of its own, with an ID and an
// owner from sheep-nbd. So sheep-nbd can freeze the guest for its session, end that session, and
// continue it during a handover.
type linkedExport struct {
	*vdi.Backend
	g        *gateway
	offer    direct.Offer
	caller   *access.Caller
	client   *client.Client
	requests requestCounters
	traffic  nbd.Observer // nil: only its snapshots are left
	ending   func() bool  // see direct.Opener
}

func (g *gateway) openLinked(o direct.Offer, ending func() bool, requests requestCounters) (direct.Export, error) {
	x := &linkedExport{g: g, offer: o, ending: ending, requests: requests, traffic: g.observe(o.Target), caller: g.node.Gate().NBDCaller(nil, nil, nil, false)}
	if o.User != "" {
		x.caller.Admitted, x.caller.Identity = "", trust.Identity{Kind: trust.Client, Name: o.User, Key: o.Key}
	}
	if o.Target == "" || o.Client == "" {
		return nil, errors.New("the offer names no VDI or no client")
	}
	admitsAll := g.node.Gate().Security() < state.RequireTLS && !g.node.Door().Shut()
	if o.Unseen && o.User == "" && !admitsAll {
		return nil, errors.New("the node runs in a container, and cannot tell root from other containers: give sheep-nbd a token")
	}
	cfg := g.clientConfig()
	cfg.ID, cfg.Owner, cfg.Ticket, cfg.Propose = o.Client, o.Owner, o.Ticket, x.propose
	var err error
	if x.client, err = client.New(cfg); err != nil {
		return nil, err
	}
	x.Backend = vdi.NewBackend(x.client, vdi.BackendOptions{Only: o.Target, As: o.Export, Identity: o.Identity,
		Description: o.Description, ReadOnly: o.ReadOnly, Thin: o.Device, Steady: o.Device})
	if err := x.Allowed(); err != nil {
		x.record(err)
		x.client.Close()
		return nil, err
	}
	g.linked.Store(x.client, nil)
	return x, nil
}

func (x *linkedExport) writes() bool {
	_, snap := vdi.SplitName(x.offer.Target)
	return !x.offer.ReadOnly && snap == ""
}

func (x *linkedExport) record(err error) {
	e := audit.Entry{Kind: audit.Opened, Action: "openRead", VDIs: []string{x.Current()}, Detail: x.offer.Owner}
	if x.writes() {
		e.Action = "openWrite"
	}
	x.g.node.Gate().Record(x.caller, e, err)
}

// Allowed implements direct.Export.
func (x *linkedExport) Allowed() error {
	m := x.client.Map()
	name, snap := vdi.SplitName(x.Current())
	right, err := x.g.node.Gate().Export(m, x.caller, name, snap)
	switch v := m.Working(name); {
	case err != nil:
		return err
	case x.writes() && right < state.MayWrite:
		return &access.Denial{Why: fmt.Sprintf("%s may only read %s", x.offer.User, name)}
	case x.writes() && v != nil && v.Shared: // no generation would fence this node (DC3)
		return errors.New("the VDI is shared")
	}
	return nil
}

// Open implements nbd.Backend.
func (x *linkedExport) Open(ctx context.Context, name string) (nbd.Device, nbd.ExportInfo, error) {
	if err := x.Allowed(); err != nil {
		return nil, nbd.ExportInfo{}, err
	}
	d, info, err := x.Backend.Open(ctx, name)
	x.record(err)
	return d, info, err
}

// Borrow implements direct.Export.
func (x *linkedExport) Borrow(ctx context.Context, name string, t claim.Ticket) (nbd.Device, claim.Receipt, error) {
	if err := x.Allowed(); err != nil {
		return nil, claim.Receipt{}, err
	}
	d, receipt, err := claim.Borrow(ctx, x.client, x.Backend, name, t)
	x.record(err)
	return d, receipt, err
}

// Observe implements direct.Export.
func (x *linkedExport) Observe(op nbd.Op, length uint64, took time.Duration, code uint32) {
	if x.requests.observe(op, length, took, code); x.traffic != nil {
		x.traffic(op, length, took, code)
	}
}

// propose keeps a link that is ending out of sheep-nbd's way. It gets no new session, and the end
// of its session does not tell the target of a migration that the guest has left.
func (x *linkedExport) propose(ctx context.Context, cmd *state.Command) (state.Result, error) {
	if x.ending() {
		if cmd.OpenSess != nil {
			why := cmp.Or(x.Allowed(), errors.New("sheep-nbd has taken its clients back"))
			return state.Result{Code: state.Denied, Error: why.Error()}, nil
		}
		if cmd.CloseSess != nil {
			cmd.CloseSess.Silent = true
		}
	}
	return x.g.node.Propose(ctx, cmd)
}

// Close implements direct.Export. A session outlives its connections until its writes are flushed.
func (x *linkedExport) Close(ctx context.Context) {
	for x.client.Stats.Sessions.Load() > 0 && wait.Sleep(ctx, beat.Base) == nil {
	}
	client.WaitFor(ctx, nodeMaps{x.g.node}, func(m *state.Map) bool {
		for _, s := range m.Sessions {
			if s.Client == x.offer.Client {
				return false
			}
		}
		return true
	})
	x.g.linked.Delete(x.client)
	x.client.Close()
}
