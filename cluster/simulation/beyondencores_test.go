package simulation

import (
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// encores are episodes of TestBeyondRedundancy whose failures have to meet at the right moment. One
// of them ends most runs.
var encores = []episode{
	{"dies-while-collecting", (*beyond).diesWhileCollecting},
	{"resync-breaks-off", (*beyond).resyncBreaksOff},
	{"restart-while-away", (*beyond).restartWhileAway},
}

func (s *beyond) intercept(m *world.Message) world.Fate {
	if m.Kind == wire.KindSyncEnd && !m.Answer && s.resyncsBreak.Load() {
		return m.Refuse(wire.StatusFailed)
	}
	return world.Arrives
}

// layers takes two snapshots, each with writes below and above it.
func (s *beyond) layers() (tags []string) {
	for range 2 {
		s.write(s.someCells(2))
		tags = append(tags, s.snapshot())
	}
	s.write(s.someCells(4))
	return tags
}

func (s *beyond) awaitCollector() {
	s.until("the collector is done", func() bool { return s.w.Map().Freeing() == 0 })
}

// diesWhileCollecting: a is away, and b dies while a failed drive holds up the merge of a snapshot.
// a's copies have to merge it again.
func (s *beyond) diesWhileCollecting(a, b *world.Machine) {
	tags := s.layers()
	held := s.leave(a)
	trouble := s.failDrive(b)
	s.delete(tags[1])
	time.Sleep(10 * time.Second)
	s.w.Kill(world.Power, b)
	trouble.End()
	a.Start()
	s.until("no group has a current copy", func() bool {
		plan, err := s.admin().PreviewForce(s.w.Ctx, struct{}{})
		return err == nil && len(plan.Groups) == len(s.w.Map().Groups)
	})
	s.force(held)
	s.awaitCollector()
}

// resyncBreaksOff: a gets all that it has missed, but goes away again before it is in sync. Then
// the new snapshots are deleted, and b dies.
func (s *beyond) resyncBreaksOff(a, b *world.Machine) {
	s.leave(a)
	tags := s.layers()
	s.resyncsBreak.Store(true)
	a.Start()
	s.until("it serves", func() bool { return s.w.AllServe() })
	time.Sleep(10 * time.Second)
	for _, store := range a.Node().Stores() {
		s.ok(store.Checkpoint(), "checkpoint") // the end of a resync would have made it durable
	}
	s.leave(a)
	s.resyncsBreak.Store(false)
	time.Sleep(10 * time.Second) // the map shows its end
	for _, tag := range tags {
		s.delete(tag)
	}
	s.awaitCollector()
	s.w.Kill(world.Power, b)
	a.Start()
	s.awaitForce()
	_, err := s.admin().ForceRecovery(s.w.Ctx, manage.ForceRequest{})
	s.ok(err, "force")
	s.until("all groups serve", s.w.Served)
	s.awaitCollector()
}

// restartWhileAway is badSectorWhileAway when only b's tables tell which blocks have changed.
func (s *beyond) restartWhileAway(a, b *world.Machine) {
	restart := func() {
		s.ok(b.Stop(), "stop")
		b.Start()
		s.until("it serves", func() bool { return s.w.AllServe(b) && s.w.Served() })
	}
	s.write(s.someCells(1))
	held := s.leave(a)
	restart()
	s.write(s.someCells(2))
	restart()
	cells := s.spoilSome(b, held, func(int) bool { return true })
	a.Start()
	s.heal(cells)
}
