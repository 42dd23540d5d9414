package consensus

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Stored is what a node's raft log and snapshots hold.
type Stored struct {
	// Map is the newest snapshot with all of the log applied, including entries that may never have
	// been committed.
	Map *state.Map
	// Term and Index are those of the log's last entry, or of the snapshot if that is newer.
	Term, Index uint64
	// CurrentTerm is the highest term that the node has seen.
	CurrentTerm uint64
	// Servers is raft's latest configuration.
	Servers []Server
	// Entries and Snapshots count what was verified.
	Entries, Snapshots int
	// Unneeded are the errors of damaged snapshots that the map does not depend on.
	Unneeded []error
}

// Newer reports whether s ends later than o, as raft's elections compare logs.
func (s *Stored) Newer(o *Stored) bool {
	return s.Term > o.Term || s.Term == o.Term && s.Index > o.Index
}

// Read verifies and replays the raft directory of a stopped node. It never writes. Its error wraps
// fs.ErrNotExist if there is no log, and ErrDamaged if the log or a needed snapshot is damaged.
func Read(dir string) (*Stored, error) {
	d := &directory{path: dir}
	unlock, err := d.lockShared()
	if err != nil {
		return nil, err
	}
	defer unlock()
	return ReadMedium(d)
}

// Read is the function Read for a running node. It fails while the node fetches its log.
func (c *Consensus) Read() (*Stored, error) {
	if c.Fetching() {
		return nil, errFetching
	}
	// The log first: a snapshot that is taken meanwhile can only cover more.
	in := inspection{Content: *c.logs.now.Load()}
	if err := in.addSnapshots(c.logs.medium); err != nil {
		return nil, err
	}
	return in.replay(c.logs.medium)
}

// ReadMedium is Read for any medium.
func ReadMedium(m medium.Medium) (*Stored, error) {
	in, err := inspect(m)
	if err != nil {
		return nil, err
	}
	return in.replay(m)
}

// inspection is a medium's verified content.
type inspection struct {
	medium.Content
	sealed bool
	snaps  survey
}

// inspect reads and verifies everything on a medium.
func inspect(m medium.Medium) (in inspection, err error) {
	if in.Content, in.sealed, err = loadVerified(m); err != nil {
		return in, err
	}
	return in, in.addSnapshots(m)
}

func loadVerified(m medium.Medium) (c medium.Content, sealed bool, err error) {
	c, tx, err := m.Load()
	if err == nil {
		sealed, err = c.Verify(tx)
	}
	if errors.Is(err, ErrDamaged) {
		err = fmt.Errorf("%s is %w", LogName, err)
	}
	delete(c.Values, medium.ReserveKey)
	return c, sealed, err
}

// addSnapshots verifies the snapshots, and that the log continues the newest intact one.
func (in *inspection) addSnapshots(s medium.Shelf) (err error) {
	if in.snaps, err = surveySnapshots(s); err != nil {
		return err
	}
	end := in.base().Index
	for _, e := range in.tail() {
		if end++; e.Index != end {
			if len(in.snaps.bad) > 0 {
				return in.snaps.bad[0].err
			}
			return fmt.Errorf("%s is %w", LogName, medium.Damaged("entry %d is missing, and no snapshot covers it", end))
		}
	}
	for _, bad := range in.snaps.bad {
		if bad.index > end {
			return bad.err
		}
	}
	return nil
}

// base describes the newest intact snapshot; it is zero if there is none.
func (in *inspection) base() raft.SnapshotMeta {
	if len(in.snaps.good) == 0 {
		return raft.SnapshotMeta{}
	}
	return in.snaps.good[0].SnapshotMeta
}

// tail returns the entries that follow base.
func (in *inspection) tail() []*raft.Log {
	at, _ := in.Find(in.base().Index + 1)
	return in.Entries[at:]
}

func (in *inspection) replay(s medium.Shelf) (*Stored, error) {
	base, f := in.base(), newFSM()
	if base.ID != "" {
		r, err := s.SnapshotData(base.ID)
		if err == nil {
			err = f.Restore(r)
		}
		if err != nil {
			return nil, err
		}
	}
	st := &Stored{Term: base.Term, Index: base.Index, CurrentTerm: in.Number(medium.TermKey),
		Servers: serversOf(base.Configuration), Entries: len(in.Entries), Snapshots: len(in.snaps.good)}
	for _, e := range in.tail() {
		if f.Apply(e); f.stuck != nil {
			return nil, f.stuck
		}
		st.Term, st.Index = e.Term, e.Index
		if e.Type == raft.LogConfiguration {
			var conf raft.Configuration
			if err := decodeMsgpack(e.Data, &conf); err != nil {
				return nil, fmt.Errorf("%s is %w", LogName, medium.Damaged("entry %d: %v", e.Index, err))
			}
			st.Servers = serversOf(conf)
		}
	}
	for _, bad := range in.snaps.bad {
		st.Unneeded = append(st.Unneeded, bad.err)
	}
	st.Map = f.cur.Load()
	return st, nil
}
