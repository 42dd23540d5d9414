package admin

import (
	"context"

	"github.com/sheepdog-go/sheepdog/cluster/events"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// Features are what a node can do beyond LocalNode. Each field may be nil.
type Features struct {
	// Latest returns the index of the leader's map; nil: the node's own map is the newest.
	Latest func(ctx context.Context) (index uint64, err error)
	// Resting reports that the node is idle or untroubled, so that it is polled less often.
	Resting func() bool
	// Member reports from the node's own files that it has been part of a formatted cluster.
	Member func() bool
	// Replacing reports that the node has yet to take over the drives of the node it replaces.
	Replacing func() bool
	// Formatting reports that the node is formatting a cluster now.
	Formatting func() bool
	// LastLevel is the level that another node's program supported when it was last met, or 0.
	LastLevel func(uuid string) int
	// JoinTargets returns the outcome for each address of the node's --join.
	JoinTargets func() []manage.JoinTarget
	// Clones returns the addresses of other nodes that run with this node's identity.
	Clones func() []string
	// DiskDoubt says why a directory may be the wrong one to add as a drive; "": no doubt.
	DiskDoubt func(dir string) string
	// SetVNodes returns nil once the node serves with this weight.
	SetVNodes func(ctx context.Context, vnodes int) error
	// Drives measures the drives that work; nil: none is ever found slow.
	Drives func() []monitor.DriveMeter
	// CheckFamily is LocalNode.Check for the objects with one root vid; nil: all are checked.
	CheckFamily func(ctx context.Context, root uint32, only []uint32, event func(manage.CheckEvent)) error
	// Compact encodes the objects with one root vid now, in those of the groups that the node is
	// primary of. It reports as CheckFamily does.
	Compact func(ctx context.Context, root uint32, groups []uint32, event func(manage.CheckEvent)) error
	// Footprints are those of the groups that the node is primary of, in a new map.
	Footprints func() manage.Footprints

	// Trust and Join, both or neither, let the node belong to a secure cluster. Join returns nil
	// once the cluster has admitted the node.
	Trust *trust.Member
	Join  func(context.Context, trust.Token) error

	// Pull serves the standby of a mirror set. Written is replica.Engine.Written; nil: no set is
	// ever found idle.
	Pull    manage.PullSource
	Written func(vids []uint32) (written []uint32, groups []state.GroupID)

	// HostSecrets returns the secrets of an NVMe host as of a map; nil: the node has none.
	HostSecrets func(m *state.Map, host string) (manage.HostSecrets, error)

	Rescuer Rescuer
	// RescueSplit returns nil unless both sides of a rescue run.
	RescueSplit func() *rescue.Split
	// Fork returns nil unless the node refuses to follow another history.
	Fork func() *rescue.Fork
	// RescueUndo returns nil once the node's next start is in the cluster from before the rescue.
	RescueUndo func(ctx context.Context, dryRun bool) (rescue.Undo, error)

	Machine Machine
	// Paths lists the network paths to the node at addr; none: there is only Config.Network.
	Paths func(addr string) []Path

	// Events is the node's event log; nil: one in memory, and what the cluster map shows.
	Events *events.Log
}

// Path is one of several ways to a node.
type Path struct {
	To      string         // host:port
	Network manage.Network // connects over this path alone
}

func (f Features) withDefaults() Features {
	for _, is := range []*func() bool{&f.Resting, &f.Member, &f.Replacing, &f.Formatting} {
		if *is == nil {
			*is = func() bool { return false }
		}
	}
	if f.Clones == nil {
		f.Clones = func() []string { return nil }
	}
	if f.Paths == nil {
		f.Paths = func(string) []Path { return nil }
	}
	if f.Events == nil {
		f.Events = events.InMemory("")
	}
	if f.Fork == nil {
		f.Fork = func() *rescue.Fork { return nil }
	}
	if f.RescueSplit == nil {
		f.RescueSplit = func() *rescue.Split { return nil }
	}
	if f.Footprints == nil {
		f.Footprints = func() manage.Footprints { return manage.Footprints{} }
	}
	return f
}

// forMonitor adds the features to the configuration of a monitor.
func (f Features) forMonitor(c monitor.Config) monitor.Config {
	c.Resting, c.Member, c.Replacing, c.Formatting, c.Clones = f.Resting, f.Member, f.Replacing, f.Formatting, f.Clones
	c.RescueSplit, c.Fork, c.Events, c.LastLevel, c.JoinTargets, c.Drives, c.Trust = f.RescueSplit, f.Fork, f.Events, f.LastLevel, f.JoinTargets, f.Drives, f.Trust
	if c.RescuePending = func() rescue.Pending { return rescue.Pending{} }; f.Rescuer != nil {
		c.RescuePending = f.Rescuer.RescuePending
	}
	return c
}
