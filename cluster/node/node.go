package node

import (
	"cmp"
	"errors"
	"log/slog"
	"sync"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/collect"
	"github.com/sheepdog-go/sheepdog/cluster/consensus"
	"github.com/sheepdog-go/sheepdog/cluster/erasure"
	"github.com/sheepdog-go/sheepdog/cluster/events"
	"github.com/sheepdog-go/sheepdog/cluster/guard"
	"github.com/sheepdog-go/sheepdog/cluster/lead"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/transfer"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Node is one running storage node. Each part of it is a type that owns its data:
//
//	membership   who the node is, and what the cluster has agreed on
//	joiner       how it comes into its cluster, and back in
//	service      whether it may serve: its lease, and the map that it serves by
//	disks        its disks, and which groups are on them
//	port         its connections
//	networks     its peer addresses, and its paths to other nodes
//	control      what it answers to other nodes and to clients
type Node struct {
	*membership
	cfg     Config
	log     *slog.Logger
	life    *lifetime
	pulse   beat.Pulse
	strain  strain
	port    *port
	leader  *lead.Leader // what it does while it leads the cluster
	engine  *replica.Engine
	stores  *stores
	disks   *disks
	service *service
	joiner  *joiner
	levels  levels
	control *control
	rescuer *rescuer
	guard   *guard.Guard // nil: none

	events *events.Log // nil: none

	networks *networks

	transfers *transfer.Service
	erasure   *erasure.Service

	findings findings // about its metadata

	stopOnce sync.Once
	stopErr  error
}

// Start starts a node. It returns once the node's port answers. The node joins its cluster, or
// waits for one to be formatted, in the background.
func Start(cfg Config) (*Node, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	if cfg.BootID == "" {
		if cfg.BootID, err = bootID(); err != nil {
			return nil, err
		}
	}
	n, err := startOnce(cfg)
	if cfg.Replace && errors.Is(err, errNoIdentity) {
		if err := beginReplacement(&cfg); err != nil {
			return nil, err
		}
		return startOnce(cfg)
	}
	return n, err
}

func startOnce(cfg Config) (*Node, error) {
	n := &Node{cfg: cfg, life: newLifetime()}
	n.log = slog.New(namingHandler{cfg.Logger.Handler(), n})
	if err := n.start(); err != nil {
		n.teardown(false)
		return nil, err
	}
	return n, nil
}

func (n *Node) start() error {
	if err := n.open(); err != nil {
		return err
	}
	if err := n.join(); err != nil {
		return err
	}
	if n.rescuer.parked {
		n.joiner.gossip = noGossip{}
	} else if err := n.joiner.startGossip(); err != nil {
		return err
	}
	n.started.Store(true)
	run := n.life.wg.Go
	n.port.serve(run, n.control.connect)
	run(func() { n.port.net.Serve(n.life.ctx, n.port.through, n.nodeAt) })
	run(n.networks.run)
	run(n.keepHostNames)
	run(func() { n.networks.paths.Run(n.life.ctx) })
	run(n.followTrust)
	run(n.keepTrust)
	run(n.takePulse)
	run(n.watchStrain)
	run(n.service.follow)
	run(n.service.renew)
	run(n.joiner.live)
	run(n.announce)
	run(n.scrubMetadata)
	run(n.compareMaps)
	run(n.disks.moveGroups)
	run(n.disks.watchDrives)
	run(n.disks.reportClasses)
	run(n.balance)
	run(n.rescuer.run)
	run(n.saveMaps)
	run(n.keepHistory)
	if len(n.cfg.Guardian) > 0 {
		g, err := guard.Start(n.cfg.Guardian, n.log)
		if err != nil {
			return err
		}
		n.guard = g
		run(n.tellGuardian)
	}
	return nil
}

// open opens what the node has of its own: its directories and its port.
func (n *Node) open() error {
	if err := refuseWithoutFirst(&n.cfg); err != nil {
		return err
	}
	dir, err := openDir(n.cfg.Dirs[0], n.cfg.Store.FS)
	if err != nil {
		return err
	}
	n.openEvents(dir)
	n.rescuer, err = openRescuer(n, dir)
	n.membership = newMembership(dir, n.cfg.addr())
	if err != nil {
		return err
	}
	n.leaving.Store(n.rescuer.parked)
	// When the first disk is opened there is an engine.
	n.cfg.Store.OnBad = func(bad *objstore.BlockError) { n.engine.Rotten(bad) }
	n.cfg.Store.ScrubPeriod = cmp.Or(n.cfg.Store.ScrubPeriod, scrubPeriod)
	if n.stores, err = newStores(n.cfg, dir); err != nil {
		return err
	}
	n.stores.prepare = n.rescuer.markDiverged
	n.networks = newNetworks(n)
	if err := n.openTrust(); err != nil {
		return err
	}
	if err := n.openDoor(); err != nil {
		return err
	}
	if err := n.repairAtStart(); err != nil {
		return err
	}
	n.port, err = openPort(&n.cfg, n.trust, n.networks.paths)
	if err == nil {
		n.port.mux.Gate = doorGate{n.trust, n.door}
		n.port.mux.Tag = wire.TagOf(n.UUID(), n.addr)
		n.networks.listen()
		n.networks.update(nil)
	}
	return err
}

// join makes the parts that take part in the cluster.
func (n *Node) join() error {
	n.control = newControl(n)
	n.leader = lead.New(n.cfg.Clock, n.UUID(), n.log)
	n.leader.Keeper().Stretch = n.pulse.Stretch
	n.service = newService(n)
	n.joiner = newJoiner(n)
	if err := n.startRaft(); err != nil {
		return err
	}
	n.stores.agreed, n.stores.member = n.Map, n.Self
	// The engine calls its jobs only for a map or a frame, and gets none before they are started.
	n.engine = replica.New(replica.Config{Self: n.Self, Net: n.port.net, Store: n.stores.home, Drives: n.stores.drivesFor, SetStore: n.stores.setHome,
		Stores: n.stores.all, LostDisk: n.rescuer.lostCopies,
		Leased: n.service.holder.Valid, Propose: n.Propose, ReportClosed: n.control.reportClosed, Query: n.queryRoom,
		TransferFrame: func(c *wire.Conn, f *wire.Frame) { n.transfers.Frame(c, f) },
		NewCoder:      func(t *replica.Tenure, code state.Coding) replica.Coder { return n.erasure.NewCoder(t, code) },
		GiveWay:       func() { n.cons.GiveWay() }, ScrubPeriod: n.cfg.Store.ScrubPeriod, BacklogBytesMax: n.cfg.BacklogBytesMax, PartBlocksMax: n.cfg.PartBlocksMax,
		SharesNetwork: n.networks.paths.OnFallback, Detours: n.networks.paths.Detours, Doubt: n.networks.paths.Doubt,
		Pulse: &n.pulse, LinkBytes: n.cfg.LinkBytes, Resting: n.joiner.expiries.resting, Events: n.events, Logger: n.log})
	rt := n.engine.Runtime()
	collect.Start(rt)
	n.transfers = transfer.Start(rt)
	n.erasure = erasure.Start(rt, erasure.Config{StripeBlocksMin: n.cfg.StripeBlocksMin})
	n.service.engine = n.engine
	n.disks = newDisks(n)
	return nil
}

func (n *Node) startRaft() (err error) {
	dir := n.dir.raft()
	if n.cfg.Raft != nil {
		dir = ""
	}
	id := n.dir.get()
	n.cons, err = consensus.Open(consensus.Config{
		UUID: n.UUID(), Addr: n.addr, Cluster: n.rescuer.raftCluster, Dir: dir, Memory: n.cfg.Raft,
		Listen: n.port.raft, Net: n.port.net, Expect: n.port.net.Expect, Peers: n.port.peers, Lookup: n.joiner.lookup,
		Level:   func() int { return n.dir.get().Format },
		Saved:   n.rescuer.applied.get,
		Prepare: n.leader.Prepare, Begin: n.leader.Begin, Lead: n.leader.Run,
		Member: id.Formatted, Alone: id.Alone, Others: n.raftPeers,
		Pulse: &n.pulse, Applied: n.recordCommand(), Fatal: n.raftFailed, Logger: n.log})
	return explainRaft(err)
}
