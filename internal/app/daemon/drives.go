package daemon

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// shares says how the pools are spread over this node's drives.
func (l *localNode) shares() []manage.Share {
	locate := l.Locator()
	return manage.SharesOf(l.Map(), l.ID(), func(id state.GroupID) manage.Location { return manage.Location(locate(id)) })
}

// driveMeters are the measurements of the drives that work.
func (l *localNode) driveMeters() (list []monitor.DriveMeter) {
	m, self, disks := l.Map(), l.n.Self(), l.Disks()
	filling := slices.ContainsFunc(disks, func(d node.DiskInfo) bool { return d.State == node.DiskFilling || d.State == node.DiskRemoving }) ||
		receives(m, self)
	for _, d := range disks {
		if d.Store != nil && d.Store.Err() == nil {
			avoid := func(slow bool) { l.Engine().AvoidDrive(d.Store, slow) }
			list = append(list, monitor.DriveMeter{ID: d.UUID, Times: monitor.DriveTimes(d.Store.DriveTimes()), Filling: filling, Avoid: avoid})
		}
	}
	return list
}

// receives reports that the node gets groups that it has not had. Catching up after a short absence
// does not count: a slow drive causes that again and again.
func receives(m *state.Map, self state.Member) bool {
	return slices.ContainsFunc(m.Groups, func(g *state.Group) bool {
		return slices.Contains(g.Target, self.Node) && !slices.Contains(g.InSync, self) && !g.KeepsOld(self.Node)
	})
}
