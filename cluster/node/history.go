package node

import (
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/metafile"
	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// A node records how far it has come, so that an older history cannot pass for the current one
// (docs/design/lineage.md):
//
//	epoch/applied.json   the commands that it has applied    others were restored: it is forked
//	its write count      that it has stored writes           it was restored: its copies are old

const (
	appliedName = "applied.json"
	// historyPeriod is how often both records are brought up to date.
	historyPeriod = 2 * time.Second
)

// appliedFile is epoch/applied.json. Raft does not store how much of its log is committed, and a
// node that restarts without a quorum never learns it. The file is a lower bound for that. If it is
// damaged or missing, raft's newest snapshot takes its place.
type appliedFile struct {
	Format  int    `json:"format"`
	Cluster string `json:"cluster"`
	state.History
	// Changed is the time of the last command.
	Changed time.Time `json:"changed,omitzero"`
}

// applied keeps epoch/applied.json.
type applied struct {
	dir *dir
	log *slog.Logger

	mu   fileMutex
	file atomic.Pointer[appliedFile]
}

func openApplied(d *dir, log *slog.Logger) *applied {
	a, f := &applied{dir: d, log: log, mu: make(fileMutex, 1)}, new(appliedFile)
	err := metafile.Read(d.fs, d.epochFile(appliedName), f)
	if err != nil || f.Format != rescueFormat || f.Cluster != d.get().Cluster || f.Check() != nil {
		f = new(appliedFile)
	}
	a.file.Store(f)
	return a
}

// get returns the history as it was saved.
func (a *applied) get() state.History { return a.file.Load().History }

// save records m, unless the file has a later map. A failure only leaves the bound lower.
func (a *applied) save(m *state.Map) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !m.Formatted() || m.Index <= a.get().Index {
		return
	}
	f := &appliedFile{Format: rescueFormat, Cluster: m.Cluster, History: m.History(), Changed: m.LastChange()}
	if err := metafile.Write(a.dir.fs, a.dir.epochFile(appliedName), f); err != nil {
		a.log.Debug("save the applied index", "err", err)
		return
	}
	a.file.Store(f)
}

// keepHistory updates both records until the node stops.
func (n *Node) keepHistory() {
	var counted int64
	for n.life.ctx.Err() == nil {
		select {
		case <-beat.After(historyPeriod):
			counted = n.countWrites(counted)
		case <-n.life.ctx.Done():
		}
		n.rescuer.applied.save(n.Map())
	}
}

// countWrites raises the write count if the map has the present one, and the drives have stored
// writes that it does not cover. It takes and returns the number of writes that the count covers.
func (n *Node) countWrites(counted int64) int64 {
	m, id := n.Map(), n.dir.get()
	if id.Format < 4 || !n.Leased() || id.WriteCount > m.WriteCounts[n.Self().Node] {
		return counted
	}
	var writes int64
	for _, st := range n.stores.all() {
		metrics := st.Metrics()
		writes += metrics.WritesSmall + metrics.WritesLarge
	}
	if writes == counted {
		return counted
	}
	if err := n.dir.change(func(id *identity) { id.WriteCount++ }); err != nil {
		n.log.Debug("save the write count", "err", err)
		return counted
	}
	return writes
}

// checkWriteCount finds out whether the directory is an old image (L2). If it is, the node has to
// restart, and then its copies count as lost until they are resynced or forced. The map must be at
// least as new as the node's registration.
func (j *joiner) checkWriteCount(self state.NodeID) error {
	id, agreed := j.dir.get(), j.Map().WriteCounts[self]
	if id.WriteCount >= agreed {
		return nil
	}
	j.log.Error("this node's directory is an old image: it lacks writes that the node had stored. Its copies are resynced from other nodes, and not served before that",
		"write count", id.WriteCount, "expected", agreed, "next", "see `sheep status`")
	var drives []string
	for _, k := range id.Disks {
		drives = append(drives, k.UUID)
	}
	err := j.rescuer.distrustDrives(drives)
	if err == nil {
		err = j.dir.change(func(id *identity) { id.WriteCount, id.Since = agreed, 0 })
	}
	if err != nil {
		return fmt.Errorf("record that the directory is an old image: %w", err)
	}
	return fmt.Errorf("the directory is an old image: %w", ErrRestart)
}

// Fork describes why this node follows no leader, if another node contradicts its history.
func (n *Node) Fork() *rescue.Fork {
	f := n.cons.Fork()
	if f == nil {
		return nil
	}
	return &rescue.Fork{Addr: n.addr, Other: f.Addr, Since: f.Since, Changed: n.rescuer.applied.file.Load().Changed}
}
