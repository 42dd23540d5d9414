package node

import (
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/lease"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// renewEager is the period while the lease is not fresh: it is the first one, the leader is new, or
// an answer was lost.
const renewEager = 40 * time.Millisecond

// renew asks for the lease a few times a second, and echoes the leader's stamps (package lease).
func (s *service) renew() {
	t := time.NewTimer(0)
	defer t.Stop()
	var lastLeader string
	var stuck, again bool
	for {
		if s.holder.Valid() {
			s.leased.Store(int64(s.clock()))
		}
		uuid, changed := s.cons.Leader()
		if uuid != lastLeader {
			lastLeader = uuid
			s.holder.Applied()
		}
		d := max(s.stuck(), s.logStalled())
		if d > 0 && !stuck && !again {
			// Perhaps the whole machine stood still, and all that is late runs just now. So a
			// second look comes before a word about disks that hang.
			again = true
			t.Reset(renewEager)
			select {
			case <-t.C:
				continue
			case <-s.life.ctx.Done():
				return
			}
		}
		again = false
		s.hangs.Store(d > 0 && s.cons.Room().Waiting == 0)
		if d > 0 != stuck {
			switch stuck = d > 0; {
			case stuck && s.cons.Room().Waiting > 0:
				s.log.Error("no space for the raft log; releasing this node's lease so that other nodes take over", "for", d.Round(time.Millisecond),
					"next", "free space on that file system")
			case stuck:
				s.log.Error("a drive hangs; releasing this node's lease so that other nodes take over", "for", d.Round(time.Millisecond),
					"next", "check the drives: `sheep node disk list`, `dmesg`")
			default:
				s.log.Info("the drive responds again; renewing this node's lease")
			}
		}
		fresh := func() bool { return s.holder.Left() >= lease.Length-3*lease.Period }
		// A voter speaks before it is registered, too. Its registration may have to wait until the
		// lease of its former incarnation has run out. If most voters said nothing meanwhile, the
		// leases of all nodes would run out.
		if uuid != "" && !stuck {
			if s.askOnce(uuid, changed) && (!fresh() || s.votes()) {
				s.askOnce(uuid, changed) // an echo: this voter's word, and perhaps the grant
			}
		}
		wait := beat.Until(lease.Period)
		if !fresh() {
			wait = renewEager
		}
		t.Reset(wait)
		select {
		case <-t.C:
		case <-changed:
		case <-s.life.ctx.Done():
			return
		}
	}
}

// word turns the renewal of a node that is not registered into a voter's word, which asks for no
// lease. It says whether the node may speak. It may not if its directory does not know the
// incarnation in the map: then the directory is an older copy (R5), or the map is old. The leader
// compares with its own map, too.
func (s *service) word(r *wire.Renew) bool {
	me := s.Map().NodeByUUID(s.UUID())
	if me == nil || !s.knows(me.Inc) || !s.votes() || s.leaving.Load() || s.life.why() != nil {
		return false
	}
	r.Node, r.Inc, r.Former, r.Asked = uint32(me.ID), 0, me.Inc, 0
	return true
}

// askOnce sends one renewal, if there is one to send. It says whether the answer carried a stamp
// that is worth an echo.
func (s *service) askOnce(leader string, changed <-chan struct{}) (echo bool) {
	r := s.holder.Ask()
	registered := r.Node != uint32(state.NoNode)
	if !registered && !s.word(&r) {
		return false
	}
	// Ask has read the stamp. The term must be read after it (R12 b).
	r.Term, r.Applied, r.WriteCount = s.cons.Term(), s.cons.AppliedIndex(), s.dir.get().WriteCount
	var g wire.Grant
	var status wire.Status
	if leader == s.UUID() {
		g, status = s.leader.Keeper().Renew(&r)
	} else {
		var err error
		if g, status, err = s.renewals.send(s.life.ctx, s.cons.Addr(leader), &r, changed); err != nil {
			return false
		}
	}
	switch {
	case status == wire.StatusOK, status == wire.StatusWrongInc && !registered:
		return s.holder.Granted(&g) && (!registered || g.Granted != r.Asked)
	case status == wire.StatusWrongInc, status == wire.StatusGone:
		s.wake()
	}
	return false
}
