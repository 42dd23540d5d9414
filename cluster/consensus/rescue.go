package consensus

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/durable"
)

// End is the last entry of this node's log, or its newest snapshot if that covers more. It is zero
// while the node fetches its log.
func (c *Consensus) End() state.LogEnd {
	if c.Fetching() {
		return state.LogEnd{}
	}
	stats := c.raft.Stats()
	end := func(of string) (e state.LogEnd) {
		e.Term, _ = strconv.ParseUint(stats[of+"_term"], 10, 64)
		e.Index, _ = strconv.ParseUint(stats[of+"_index"], 10, 64)
		return e
	}
	log, snapshot := end("last_log"), end("last_snapshot")
	if snapshot.Index > log.Index {
		return snapshot
	}
	return log
}

// Replacement describes the raft that takes the place of a stopped node's own after a rescue.
type Replacement struct {
	Dir    string        // as in Config
	Memory medium.Medium // as in Config
	Keep   string        // the old directory is renamed to this

	// The founder begins with a snapshot of the encoded Map at End, and is the only voter. Other
	// nodes have no Map. They begin with an empty log, and wait for the leader.
	Map        []byte
	End        state.LogEnd
	UUID, Addr string

	// Fetch leaves the node without a log. It returns to a raft in which it has voted before, so
	// it may not vote until it has fetched the log.
	Fetch bool
}

// Replace sets the old raft aside and creates the new one. After a crash it must be called again
// before Open.
func Replace(r Replacement) error {
	var m medium.Medium = &directory{path: r.Dir}
	var err error
	if r.Dir == "" {
		m = r.Memory
		_, err = m.SetAside()
	} else {
		err = keepDirectory(r.Dir, r.Keep)
	}
	if err != nil {
		return fmt.Errorf("set the old raft log aside: %w", err)
	}
	if r.Fetch {
		return nil
	}
	if err := r.create(m); err != nil {
		return fmt.Errorf("create the new raft log: %w", typed(err))
	}
	return nil
}

// keepDirectory renames dir to keep. If keep exists, dir is what an interrupted Replace has left.
func keepDirectory(dir, keep string) error {
	if _, err := os.Stat(keep); err == nil {
		return os.RemoveAll(dir)
	}
	if err := os.Rename(dir, keep); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return durable.SyncDir(filepath.Dir(dir))
}

func (r *Replacement) create(m medium.Medium) error {
	if err := m.Open(false); err != nil {
		return err
	}
	s := newStore(m, medium.Content{Values: map[string][]byte{}})
	defer s.close()
	if r.Map == nil {
		return s.reseal()
	}
	if err := s.SetUint64(currentTerm, r.End.Term); err != nil {
		return err
	}
	self := raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(r.UUID), Address: serverAddress(r.UUID, r.Addr)}
	_, peers := raft.NewInmemTransport(self.Address) // only encodes the list of servers
	sink, err := m.CreateSnapshot(raft.SnapshotMeta{Version: raft.SnapshotVersionMax, Index: r.End.Index, Term: r.End.Term,
		Configuration: raft.Configuration{Servers: []raft.Server{self}}, ConfigurationIndex: r.End.Index}, peers)
	if err != nil {
		return err
	}
	if _, err := sink.Write(r.Map); err != nil {
		sink.Cancel()
		return err
	}
	return sink.Close()
}
