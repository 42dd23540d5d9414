package portal

import (
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// twinShown is how long a machine that was refused for its host ID stays in the cluster map.
const twinShown = time.Hour

var errTwin = fmt.Errorf("another machine with this NQN, but with another host ID, has the grant: %w", fs.ErrPermission)

// end is how the last controller of a host has ended (NV10).
type end struct {
	inc      uint64
	shutDown bool
}

// twin is a machine that has used the NQN of another (NV11).
type twin struct {
	id, address string
	until       time.Time
}

// isOf reports whether the controller belongs to this grant, and to its machine. h may be nil.
func (a *attachment) isOf(h *state.ExportHost) bool {
	return h != nil && a.host == h.NQN && a.inc == h.Inc && (h.ID == "" || a.id == h.ID)
}

// machineOf is the host ID that may use a grant, as far as this node knows; "": any.
func (e *export) machineOf(h *state.ExportHost) string {
	for _, a := range slices.Backward(e.attached) {
		if a.isOf(h) {
			return a.id
		}
	}
	return h.ID
}

func (e *export) noteTwin(a *attachment, now time.Time) {
	e.twins[a.host] = twin{a.id, a.address, now.Add(twinShown)}
}

// noteEnd remembers how a controller has ended. The shutdown of one does not make up for the loss
// of another: only a new controller does that.
func (e *export) noteEnd(a *attachment, shutDown bool) {
	if earlier, ok := e.ends[a.host]; !ok || earlier.inc != a.inc || !shutDown {
		e.ends[a.host] = end{a.inc, shutDown}
	}
}

// newsOf is what this node has to say about a host.
func (e *export) newsOf(h *state.ExportHost) state.HostReport {
	r := state.HostReport{NQN: h.NQN, Inc: h.Inc, Twin: e.twins[h.NQN].address}
	for _, a := range e.attached {
		if a.isOf(h) { // the newest is last
			r.ID, r.Secret = a.id, a.secret
		}
	}
	if last, ok := e.ends[h.NQN]; ok && last.inc == h.Inc && r.ID == "" {
		r.Lost, r.ShutDown = !last.shutDown, last.shutDown
	}
	return r
}

// dropOldNews forgets the ends that the map has, and twins that are past. x may be nil.
func (e *export) dropOldNews(now *moment, x *state.Export) {
	if x == nil {
		clear(e.ends)
		clear(e.twins)
		return
	}
	for _, a := range e.attached { // two machines have connected at the same moment
		if h := x.Host(a.host); h != nil && a.inc == h.Inc && !a.isOf(h) {
			e.noteTwin(a, now.time)
		}
	}
	maps.DeleteFunc(e.twins, func(host string, t twin) bool {
		h := x.Host(host)
		return h == nil || e.machineOf(h) == "" || e.machineOf(h) == t.id || now.time.After(t.until)
	})
	_, underWay := e.p.reporting[e.uuid]
	maps.DeleteFunc(e.ends, func(host string, last end) bool {
		h := x.Host(host)
		return h == nil || h.Inc != last.inc || !underWay && e.newsOf(h).ID == "" && h.Seen[x.Slot(now.self.Node)].Open != last.shutDown
	})
}
