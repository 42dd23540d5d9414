package node

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/consensus"
	"github.com/sheepdog-go/sheepdog/cluster/events"
	"github.com/sheepdog-go/sheepdog/cluster/metafile"
	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

const (
	rescueName = "rescue.json"
	// rescueFormat is the version of rescue.json and applied.json.
	rescueFormat = 1
	// rewindFormat is that of a rescue.json with Rewind, which an older program must not skip.
	rewindFormat = 2
)

// rescueFile is epoch/rescue.json. It exists only while one of its fields is set.
type rescueFile struct {
	Format int `json:"format"`
	rescue.Pending
	// Switch is a move to the rescued cluster that is decided. The next start completes it.
	Switch *raftSwitch `json:"switch,omitempty"`
	// Diverged means that the node joined with data of the lost history, and that an in-sync set
	// may still name it for that data. Unmarked are the drives whose groups are not yet marked as
	// mixtures.
	Diverged bool     `json:"diverged,omitempty"`
	Unmarked []string `json:"unmarked,omitempty"`
	// Rewind is set if that history is a rescued cluster which the node has left again.
	Rewind *rewind `json:"rewind,omitempty"`
	// Outlived are the times of the rescues that do not supersede this node (N6).
	Outlived []time.Time `json:"outlived,omitempty"`
}

func (f *rescueFile) outlive(rescuedAt time.Time) {
	if !slices.ContainsFunc(f.Outlived, rescuedAt.Equal) {
		f.Outlived = append(slices.Clip(f.Outlived), rescuedAt)
	}
}

// raftSwitch names the cluster that a node moves to. The founder also has its first snapshot.
type raftSwitch struct {
	Cluster string       `json:"cluster"`
	Map     []byte       `json:"map,omitempty"`
	End     state.LogEnd `json:"end,omitzero"`
	// Back is set for a return to the cluster from before the rescue at the time Outlived.
	Back     *rewind   `json:"back,omitempty"`
	Outlived time.Time `json:"outlived,omitzero"`
}

func (f *rescueFile) pending() bool { return f.Plan != nil || f.Successor != nil }

func (d *dir) epochFile(name string) string { return filepath.Join(d.path, epochDir, name) }

func (r *rescuer) load() error {
	f, name := new(rescueFile), r.dir.epochFile(rescueName)
	switch err := metafile.Read(r.dir.fs, name, f); {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return identityLost(fmt.Errorf("%w: restore the file", err))
	case f.Format != rescueFormat && f.Format != rewindFormat:
		return fmt.Errorf("%s has format %d, but this program supports up to %d: %w", name, f.Format, rewindFormat, state.ErrNewer)
	}
	r.file.Store(f)
	return nil
}

// change makes a change of the file durable, unless edit returns an error.
func (r *rescuer) change(edit func(*rescueFile) error) (err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f, name := *r.file.Load(), r.dir.epochFile(rescueName)
	if err := edit(&f); err != nil {
		return err
	}
	if f.Format = rewindFormat; f.Rewind == nil || !f.Rewind.Keys && len(f.Unmarked) == 0 && f.Switch == nil {
		f.Format, f.Rewind = rescueFormat, nil
	}
	if f.pending() || f.Switch != nil || f.Diverged || f.Rewind != nil || len(f.Unmarked)+len(f.Outlived) > 0 {
		err = metafile.Write(r.dir.fs, name, &f)
	} else {
		err = metafile.Remove(r.dir.fs, name)
	}
	if err != nil {
		return fmt.Errorf("save the state of the rescue: %w", err)
	}
	r.file.Store(&f)
	return nil
}

// completeSwitch runs at a start, before raft is opened. Each step can be repeated.
func (r *rescuer) completeSwitch() error {
	f := r.file.Load()
	if f.Switch == nil {
		return nil
	}
	_, suffix, _ := strings.Cut(f.Switch.Cluster, "+")
	next := consensus.Replacement{Memory: r.cfg.Raft, Map: f.Switch.Map, End: f.Switch.End, UUID: r.dir.get().UUID, Addr: r.cfg.addr(),
		Fetch: f.Switch.Back != nil}
	if r.cfg.Raft == nil {
		next.Dir, next.Keep = r.dir.raft(), r.dir.raft()+".before-"+suffix
		if next.Fetch {
			next.Keep = fmt.Sprintf("%s.undone-%d", r.dir.raft(), f.Switch.Outlived.UnixMilli())
		}
	}
	if err := consensus.Replace(next); err != nil {
		return err
	}
	err := r.dir.change(func(id *identity) {
		id.Cluster, id.Format = f.Switch.Cluster, max(id.Format, state.RescueLevel)
		if f.Diverged {
			id.Since = 0 // no set may resume at once on its word (whole.go)
		}
		if next.Fetch { // the log is missing on purpose, which counts as no damage
			id.Alone, id.Repairs.Refetch = false, true
		}
	})
	if err != nil {
		return err
	}
	r.log.Info("this node has moved to the other side of a rescue", "cluster", f.Switch.Cluster, "old log", next.Keep)
	return r.change(func(f *rescueFile) error {
		f.Switch = nil
		return nil
	})
}

// distrustDrives records that drives hold data of a lost history. Call it before they are opened.
func (r *rescuer) distrustDrives(drives []string) error {
	return r.change(func(f *rescueFile) error {
		f.Diverged, f.Unmarked = true, drives
		return nil
	})
}

// markDiverged marks all groups of a drive as mixtures if the drive holds data of a lost history.
// It runs before the drive is used, which for a missing drive is long after the node has joined.
func (r *rescuer) markDiverged(st *objstore.Store) error {
	drive := st.Identity().Disk
	mark, f := markMixtures, r.file.Load()
	if !slices.Contains(f.Unmarked, drive) {
		return nil
	}
	if f.Rewind != nil {
		mark = f.Rewind.drive
	}
	if err := mark(st); err != nil {
		return err
	}
	if err := st.SyncWait(); err != nil {
		return err
	}
	r.dir.events.Note(events.Entry{Kind: events.Deletion, Operation: "disown", Warning: true, Text: "gave up the data of another history on drive " + drive})
	return r.change(func(f *rescueFile) error {
		f.Diverged = true
		f.Unmarked = slices.DeleteFunc(slices.Clone(f.Unmarked), func(d string) bool { return d == drive })
		return nil
	})
}

func markMixtures(st *objstore.Store) error {
	for _, id := range st.Groups() {
		if err := st.Group(id).Disown(); err != nil {
			return err
		}
	}
	return nil
}

// lostCopies reports whether mixtures on this node count as lost copies, which are never served
// (package replica, lost.go).
func (r *rescuer) lostCopies() bool {
	return r.n.stores.lostDisk() || r.n.stores.inDoubt() || r.file.Load().Diverged
}

// endDivergence clears the flag once no in-sync set names this node for a diverged copy.
func (r *rescuer) endDivergence() error {
	if !r.file.Load().Diverged || !r.n.Leased() || r.n.engine.LostGroups() > 0 {
		return nil
	}
	return r.change(func(f *rescueFile) error {
		f.Diverged = false
		return nil
	})
}
