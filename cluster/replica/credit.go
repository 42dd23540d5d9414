package replica

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Space is promised before a number is given (store rule 19). With every acknowledgement a replica
// says how much the group's disk can still take. A primary numbers no write beyond the least of
// these promises.

// roomFresh is how long a replica's word counts that it has no room. Its word comes with
// acknowledgements, and there are none while nothing is numbered. So an older word is asked for
// again before a request is refused.
const roomFresh = 100 * time.Millisecond

// credit is what we promise for this group. mu is held.
func (g *group) credit() wire.Credit {
	return wire.Credit{Bytes: uint64(creditOf(g.local.store.Space())), Disk: g.e.disks.number(g.local.store)}
}

// disks numbers our disks, for as long as this process lives.
type disks struct {
	numbers sync.Map // *objstore.Store → uint32
	last    atomic.Uint32
	writers sync.Map // *objstore.Store → *journalWriter
	loaders sync.Map // *objstore.Store → *loader
	rooms   sync.Map // *objstore.Store → *driveRoom
}

func (d *disks) number(s *objstore.Store) uint32 {
	if n, ok := d.numbers.Load(s); ok {
		return n.(uint32)
	}
	n, _ := d.numbers.LoadOrStore(s, d.last.Add(1))
	return n.(uint32)
}

// peerDrive is what another node reported last about one of its drives.
type peerDrive struct {
	bytes atomic.Uint64 // that it can still take

	filled atomic.Uint32 // its flags of transferroom.go and encoderoom.go
	polled moment        // when the encoder last asked for them
	watch  roomWatch

	refused  atomic.Bool // a write failed because of it, and its node does not know yet
	notified moment      // when its node was last notified of that

	// See pressure.go.
	roomComes atomic.Bool
	wait      atomic.Bool
	large     atomic.Bool
	bulk      atomic.Bool
	slow      atomic.Bool
	until     atomic.Int64 // writes are held back until then, as time since start; 0: they are not
}

// takeCredit notes a promise. All groups on that disk share what it returns, which always holds the
// newest promise.
func (p *peer) takeCredit(c wire.Credit) *peerDrive {
	p.creditsMu.Lock()
	room := p.credits[c.Disk]
	if room == nil {
		room = new(peerDrive)
		p.credits[c.Disk] = room
	}
	p.creditsMu.Unlock()
	room.bytes.Store(c.Bytes)
	room.watch.see(c.Bytes)
	return room
}

// askRoom asks a replica where it stands, since its answer brings its credit. Then parked requests
// are looked at again. mu is held.
func (l *leading) askRoom(m *member) {
	invariant.Held(&l.mu)
	if !m.asking.IsZero() {
		return
	}
	m.asking = time.Now()
	term := l.term
	var notice []byte
	if m.room != nil {
		notice = m.room.takeRefusal()
	}
	l.e.wg.Go(func() {
		var b wire.Batch
		defer b.End()
		h := wire.Header{Kind: wire.KindSyncStart, Group: uint32(l.id), Term: term, From: l.e.self().Inc, To: m.Inc}
		answered := func(a *wire.Frame, b *wire.Batch) {
			var pos wire.Position
			l.mu.Lock()
			defer l.mu.Unlock()
			m.asking = time.Time{}
			if a != nil && a.Status == wire.StatusOK && pos.Parse(a.Meta) == nil {
				m.room, m.asked = m.peer().takeCredit(pos.Credit), time.Now()
				m.room.takePressure(&a.Header, l.e.now())
				l.rerun(b)
			}
		}
		if !m.peer().call(&h, notice, nil, nil, callLimit, answered, &b) {
			answered(nil, &b)
		}
	})
}
