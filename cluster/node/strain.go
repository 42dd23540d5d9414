package node

import (
	"maps"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// This file measures what the node is short of, for the status. Nothing acts on it.

const (
	strainPeriod = time.Second
	strainLooks  = 10 // a shortage counts if more than half of the last so many looks saw it

	// Processors are short if threads wait for waitedLeast of the time, or use usedLeast of all.
	waitedLeast = 0.5
	usedLeast   = 0.9
	// A drive is full of reads if readsLeast are under way on average, and each takes readLeast.
	readsLeast = 4
	readLeast  = 20 * time.Millisecond
	// It is full of writes if it syncs for half of the time, and each sync takes syncLeast. The
	// store need not feel any pressure then, because the queues are at the clients (R37).
	syncLeast = 100 * time.Millisecond

	// A link loses packets if it does so in half of the last lossPeriods, and in one of the last
	// lossRecent.
	lossLooks   = 5 // make a period
	lossPeriods = 8
	lossRecent  = 3
	lossLeast   = 0.01
)

// strain holds the latest looks.
type strain struct {
	mu     sync.Mutex
	looks  []look                     // oldest first; empty while the node is idle
	losses []map[string]wire.Segments // by address, for each period
}

// look is the state of the node's resources in one strainPeriod.
type look struct {
	counters
	in, out    float64 // bytes a second
	processors bool    // they are short
	drives     []string
	queues     map[state.NodeID]time.Duration
}

type counters struct {
	at             time.Time
	received, sent uint64
	ran, waited    time.Duration
	times          map[string]objstore.DriveTimes
}

// watchStrain runs as long as the node.
func (n *Node) watchStrain() {
	s := &n.strain
	for i := 1; ; i++ {
		select {
		case <-beat.After(strainPeriod):
		case <-n.life.ctx.Done():
			return
		}
		// Only this goroutine changes s, so it reads without the lock.
		looks, losses := s.looks[max(0, len(s.looks)-strainLooks+1):], s.losses
		if !n.busy() {
			looks = nil
		} else {
			looks = append(slices.Clip(looks), n.look(looks))
		}
		if i%lossLooks == 0 {
			losses = append(slices.Clip(losses[max(0, len(losses)-lossPeriods+1):]), n.port.net.TakeSegments())
		}
		s.mu.Lock()
		s.looks, s.losses = looks, losses
		s.mu.Unlock()
	}
}

// look compares the counters with those of the last of the earlier looks.
func (n *Node) look(earlier []look) look {
	l := look{counters: counters{at: time.Now(), times: map[string]objstore.DriveTimes{}}, queues: n.engine.Queues()}
	if n.cfg.LinkBytes != nil {
		l.received, l.sent = n.cfg.LinkBytes()
	}
	if !n.simulated() {
		l.ran, l.waited = processorTimes()
	}
	var was counters
	if len(earlier) > 0 {
		was = earlier[len(earlier)-1].counters
	}
	span := l.at.Sub(was.at)
	if len(earlier) > 0 && l.received >= was.received && l.sent >= was.sent {
		l.in, l.out = float64(l.received-was.received)/span.Seconds(), float64(l.sent-was.sent)/span.Seconds()
		l.processors = (l.waited-was.waited).Seconds() >= waitedLeast*span.Seconds() ||
			(l.ran-was.ran).Seconds() >= usedLeast*float64(runtime.GOMAXPROCS(0))*span.Seconds()
	}
	for _, d := range n.stores.disks() {
		if d.store == nil {
			continue
		}
		p, now := d.store.Pressure(), d.store.DriveTimes()
		l.times[d.Dir] = now
		before, known := was.times[d.Dir]
		if p.Wait || p.Delay > 0 && !p.Bulk || known && !l.processors && keptBusy(before, now, span) {
			l.drives = append(l.drives, d.Dir)
		}
	}
	return l
}

// keptBusy reports whether slow calls have occupied a drive for a span.
func keptBusy(before, now objstore.DriveTimes, span time.Duration) bool {
	reads, read := time.Duration(now.Reads-before.Reads), now.ReadTime-before.ReadTime
	syncs, synced := time.Duration(now.Syncs-before.Syncs), now.SyncTime-before.SyncTime
	return read/readsLeast >= span && read >= reads*readLeast || 2*synced >= span && synced >= syncs*syncLeast
}

// sumLooks takes the looks that are missing for ones that saw nothing.
func sumLooks(looks []look) (sum health.Strain) {
	processors, drives, queues := 0, map[string]int{}, map[state.NodeID]int{}
	for _, l := range looks {
		sum.In, sum.Out = sum.In+uint64(l.in)/uint64(len(looks)), sum.Out+uint64(l.out)/uint64(len(looks))
		if l.processors {
			processors++
		}
		for _, dir := range l.drives {
			drives[dir]++
		}
		for id, d := range l.queues {
			if d >= health.QueueLeast {
				queues[id]++
			}
		}
	}
	seldom := func(n int) bool { return 2*n <= strainLooks }
	maps.DeleteFunc(drives, func(_ string, n int) bool { return seldom(n) })
	maps.DeleteFunc(queues, func(_ state.NodeID, n int) bool { return seldom(n) })
	sum.Processors, sum.Drives, sum.Queues = !seldom(processors), slices.Sorted(maps.Keys(drives)), slices.Sorted(maps.Keys(queues))
	return sum
}

// lossTo returns the share of the segments to a node that are lost; 0: too few to tell.
func lossTo(periods []map[string]wire.Segments, addr string) float64 {
	var sent, lost float64
	lossy, recent := 0, false
	for i, p := range periods {
		// Heavy traffic before the loss began would hide it until that has left the periods.
		if lost == 0 && float64(p[addr].Lost) < lossLeast*float64(p[addr].Sent) {
			continue
		}
		sent, lost = sent+float64(p[addr].Sent), lost+float64(p[addr].Lost)
		if p[addr].Lost > 0 {
			lossy, recent = lossy+1, len(periods)-i <= lossRecent
		}
	}
	if !recent || 2*lossy < lossPeriods || lost < lossLeast*sent {
		return 0
	}
	return lost / max(sent, lost)
}

// Strain returns what the node has lately been short of; nil: it is idle, and nothing is wrong.
func (n *Node) Strain() *health.Strain {
	n.strain.mu.Lock()
	looks, losses := n.strain.looks, n.strain.losses
	n.strain.mu.Unlock()
	sum := sumLooks(looks)
	for _, x := range n.Map().Nodes {
		if share := lossTo(losses, x.Addr); share > 0 {
			sum.Losses = append(sum.Losses, health.LinkLoss{To: x.ID, Share: share})
		}
	}
	sum.Flaps, sum.Rest = n.joiner.expiries.flaps()
	if len(looks) == 0 && sum.Flaps == 0 && sum.Losses == nil {
		return nil
	}
	return &sum
}
