package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/consensus"
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// A node's metadata is node.json, keys.json, and raft's log and snapshots. This file scrubs them,
// and records repairs. compare.go checks the cluster map in memory. See docs/design/metadata.md.

const (
	// metadataScrubPeriod is shorter than the scrub's period for data, since the files are small.
	metadataScrubPeriod = time.Hour
	metadataRetry       = 10 * time.Second // after a repair that failed, and at least between scrubs
)

// Metadata is the health of a node's metadata.
type Metadata struct {
	Repairs
	Fetching  string   // why the node is fetching raft's log; "": it is not
	Damage    string   // what the scrub could not repair
	Different []string // voters whose cluster map differs from this node's
	Outvoted  bool     // it differs from the majority's, and the node does not serve
}

// findings are the parts of Metadata that last only as long as the process.
type findings struct {
	mu        sync.Mutex
	damage    string
	different []string
	outvoted  bool
}

// Metadata reports the health of this node's metadata.
func (n *Node) Metadata() Metadata {
	n.findings.mu.Lock()
	m := Metadata{Damage: n.findings.damage, Different: n.findings.different, Outvoted: n.findings.outvoted}
	n.findings.mu.Unlock()
	m.Repairs = n.dir.get().Repairs
	if why := n.cons.FetchReason(); why != nil {
		m.Fetching = why.Error()
		if m.Refetch {
			m.Fetching = m.Last
		}
	}
	return m
}

// Fetching reports whether this node has lost raft's log and does not have it back yet. Meanwhile
// it neither votes nor serves.
func (n *Node) Fetching() bool { return n.cons.Fetching() }

// noteRepair records damage in node.json.
func (n *Node) noteRepair(what string, count func(*Repairs)) error {
	return n.dir.change(func(id *identity) {
		id.Repairs.LastAt, id.Repairs.Last = time.Now().Unix(), what
		count(&id.Repairs)
	})
}

// noteFetching counts a lost log once, however often the node starts before it has the log back.
// A damaged log is always news at a start: while the node fetches, the log is missing.
func (n *Node) noteFetching(start bool) error {
	switch why, counted := n.cons.FetchReason(), n.dir.get().Repairs.Refetch; {
	case why != nil && (!counted || start && errors.Is(why, consensus.ErrDamaged)):
		return n.noteRepair(why.Error(), func(r *Repairs) { r.Files, r.Refetch = r.Files+1, true })
	case why == nil && counted:
		return n.dir.change(func(id *identity) { id.Repairs.Refetch = false })
	}
	return nil
}

// restoreFiles makes both copies of node.json and of keys.json hold what memory holds.
func (d *dir) restoreFiles() (found []error, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	names, err := nodedir.IdentityFile(d.fs, d.path).Restore(d.get().encode())
	if d.keys != nil {
		more, keysErr := keysFile(d.fs, d.path).Restore(d.keys)
		names, err = append(names, more...), errors.Join(err, keysErr)
	}
	for _, name := range names {
		found = append(found, fmt.Errorf("%s is damaged", name))
	}
	return found, err
}

// repairAtStart repairs node.json and keys.json, and adds the checksums that an older program left
// out. On a full file system that is left to the scrub.
func (n *Node) repairAtStart() error {
	found, err := n.dir.restoreFiles()
	if err = n.reportScrub(found, err); vfs.NoRoom(err) {
		return nil
	}
	return err
}

// ScrubMetadata reads the node's metadata from the drive, and replaces what is damaged by what the
// node has in memory. It returns an error if damage remains.
func (n *Node) ScrubMetadata() error {
	found, err := n.dir.restoreFiles()
	more, raftErr := n.cons.Scrub()
	return n.reportScrub(append(found, more...), errors.Join(err, raftErr))
}

func (n *Node) reportScrub(found []error, err error) error {
	damage := ""
	switch all := errors.Join(found...); {
	case all != nil && err != nil:
		damage = found[0].Error()
		n.log.Error("damaged metadata cannot be repaired", "dir", n.dir.path, "damage", all, "err", err,
			"next", "check the drive of the node's first directory, and its free space")
	case all != nil:
		n.log.Warn("damaged metadata was repaired", "dir", n.dir.path, "damage", all,
			"next", "check the drive of the node's first directory")
		err = n.noteRepair(found[0].Error(), func(r *Repairs) { r.Files += len(found) })
	}
	n.findings.mu.Lock()
	defer n.findings.mu.Unlock()
	n.findings.damage = damage
	return err
}

// scrubMetadata runs the periodic scrub. If the scrub of data is switched off, it runs only when
// raft has met damage.
func (n *Node) scrubMetadata() {
	period := min(n.cfg.Store.ScrubPeriod, metadataScrubPeriod)
	for retry := false; ; {
		var due <-chan time.Time
		if retry {
			due = beat.After(beat.Base)
		} else if period > 0 {
			due = beat.After(max(period.Truncate(beat.Base), beat.Base))
		}
		select {
		case <-due:
		case <-n.cons.Suspect():
		case <-n.life.ctx.Done():
			return
		}
		err := n.ScrubMetadata()
		if err != nil && !retry && n.life.ctx.Err() == nil {
			n.log.Warn("the scrub of the node's metadata failed; retrying", "dir", n.dir.path, "err", err,
				"next", "check the drive of the node's first directory")
		}
		retry = err != nil
		select {
		case <-beat.After(metadataRetry):
		case <-n.life.ctx.Done():
		}
	}
}

// raftFailed ends the node's service. If raft's log is damaged, the next start repairs it.
func (n *Node) raftFailed(err error) {
	if errors.Is(err, consensus.ErrDamaged) {
		err = fmt.Errorf("%w: %w", err, ErrRestart)
	}
	n.service.fail(err)
}

// explainRaft adds the next step to the refusal of a node that cannot get its log back.
func explainRaft(err error) error {
	if !errors.Is(err, consensus.ErrOnlyCopy) {
		return err
	}
	return fmt.Errorf("this node has lost raft's log: %w. Nothing was changed. "+
		"Save the VDIs with `sheep disk export`: see \"Damaged metadata\" in the manual", err)
}

// raftPeers lists the other nodes of this cluster that gossip knows.
func (n *Node) raftPeers() (list []consensus.Peer) {
	if !n.started.Load() {
		return nil
	}
	for _, m := range n.joiner.sameCluster() {
		list = append(list, consensus.Peer{UUID: m.UUID, Addr: m.Addr, Level: cmp.Or(m.Level, 1)})
	}
	return list
}

func (k *control) answerReport(_ context.Context, _ wire.Header, meta []byte) (wire.Status, []byte) {
	b, err := k.n.cons.Report(meta)
	if err != nil {
		return wire.StatusInvalid, []byte(err.Error())
	}
	return wire.StatusOK, b
}
