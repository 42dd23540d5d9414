package consensus

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
	"github.com/sheepdog-go/sheepdog/cluster/metafile"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// ErrOnlyCopy reports a damaged or missing log on a node that is its cluster's only one.
var ErrOnlyCopy = errors.New("no other node has a copy of it")

// openStore verifies and opens raft's log and snapshots. If they are damaged or missing, it opens
// empty ones, and a member begins to fetch the log.
func (c *Consensus) openStore() (raft.LogStore, raft.StableStore, raft.SnapshotStore, error) {
	var m medium.Medium = &directory{path: c.cfg.Dir}
	if c.cfg.Dir == "" {
		m = c.cfg.Memory
	}
	in, err := inspect(m)
	if d, ok := m.(*directory); ok && errors.Is(err, ErrDamaged) {
		// A drive that is away for a moment must not cost the log, least of all on every node.
		if err := vfs.Probe(vfs.OS{}, d.path); vfs.DriveError(err) || vfs.Timeout(err) || vfs.Shortage(err) {
			return nil, nil, nil, fmt.Errorf("raft's log cannot be read, and its drive does not work: %w", err)
		}
		in, err = inspect(m)
	}
	if errors.Is(err, ErrDamaged) || errors.Is(err, fs.ErrNotExist) {
		in, err = inspection{Content: medium.Content{Values: map[string][]byte{}}}, c.beginAgain(m, err)
	}
	if err == nil {
		err = m.Open(c.Fetching())
	}
	if err != nil {
		return nil, nil, nil, typed(err)
	}
	c.logs = newStore(m, in.Content)
	if err := c.tidy(in); err != nil && !noRoom(err) { // without room, the next write seals the log
		c.closeStore()
		return nil, nil, nil, fmt.Errorf("open raft's log in %s: %w", c.cfg.Dir, err)
	}
	if d, ok := m.(*directory); ok {
		c.room.filled(fillReserve(c.logs, d))
	}
	return c.logs, c.logs, snapshots{m, c.suspectDamage}, nil
}

// beginAgain sets aside what is left of a log that cannot be used.
func (c *Consensus) beginAgain(m medium.Medium, why error) error {
	lost := errors.Is(why, fs.ErrNotExist)
	if lost {
		why = errors.New(LogName + " is missing")
	}
	if c.cfg.Member && c.cfg.Alone {
		return fmt.Errorf("raft's log in %s cannot be used: %w; %w", c.cfg.Dir, why, ErrOnlyCopy)
	}
	where, err := m.SetAside()
	if err != nil {
		return fmt.Errorf("set raft's log aside (%v): %w", why, err)
	}
	switch {
	case c.cfg.Member:
		c.fetch.begin(why)
		c.log.Error("raft's log cannot be used: fetching it from the other nodes", "why", why, "kept", where,
			"next", "check the drive of the node's first directory; the node repairs itself")
	case !lost:
		c.log.Warn("raft's log is damaged and was set aside: the node had not joined a cluster yet",
			"why", why, "kept", where, "next", "check the drive of the node's first directory")
	}
	return nil
}

// tidy sets damaged snapshots aside that are not needed, and adds the checksums that an older
// program left out.
func (c *Consensus) tidy(in inspection) error {
	for _, bad := range in.snaps.bad {
		c.log.Warn("an outdated raft snapshot is damaged and is set aside", "why", bad.err,
			"next", "check the drive of the node's first directory")
		if err := c.logs.medium.SetSnapshotAside(bad.id); err != nil {
			return err
		}
	}
	for _, s := range in.snaps.good {
		if err := c.logs.medium.SealSnapshot(s.ID); err != nil && !errors.Is(err, metafile.ErrDamaged) {
			return err
		}
	}
	if in.sealed {
		return nil
	}
	return c.logs.reseal()
}

func (c *Consensus) closeStore() { c.logs.close() }

// refusesDamaged refuses entries that do not match their checksums. They come from a leader with
// bad memory, or from an older program whose log is damaged.
func (c *Consensus) refusesDamaged(rpc raft.RPC) bool {
	r, ok := rpc.Command.(*raft.AppendEntriesRequest)
	if !ok {
		return false
	}
	for _, e := range r.Entries {
		if err := medium.CheckEntry(e); err != nil {
			c.log.Error("refusing a damaged raft entry from the leader", "leader", c.Addr(string(r.ID)), "why", err,
				"next", "stop the leader, and run `sheep disk check` on its first directory")
			rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: rpcHeader}, err)
			return true
		}
	}
	return false
}

var rpcHeader = raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}
