package offline

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
	"github.com/sheepdog-go/sheepdog/objstore/stripe"
)

// shardIndex remembers which drives have shards.
type shardIndex struct {
	mu      sync.Mutex // guards what follows
	located map[shard.ID][]*drive
	counted map[state.GroupID]int // drives that have some shard of the group
}

// locatedMax bounds the shards whose drives are remembered. Reads are mostly sequential.
const locatedMax = 4096

// readEncoded reads blocks of which some are encoded.
func (v *View) readEncoded(o object, first int, dst []byte) error {
	runs, err := o.data.ReadAround(o.key, o.chain, first, len(dst)/blockSize, dst, nil, false)
	for i := 0; i < len(runs) && err == nil; i++ {
		run := &runs[i]
		err = run.Record.Read(run.Place, dst[(run.First-first)*blockSize:], run.CRCs, func(at stripe.Range) ([]byte, error) {
			return v.readShard(o, run.Record, at)
		})
	}
	return err
}

// readShard reads a range of a shard from any drive that has it. A shard never changes, so the age
// of the drive does not matter (E1).
func (v *View) readShard(o object, r *stripe.Record, at stripe.Range) ([]byte, error) {
	id := shard.ID{Group: uint32(o.data.ID()), Key: r.Name.Key, Term: r.Name.Term, N: r.Name.N, Index: uint8(at.Shard), Size: uint32(r.ShardSize())}
	var cause error
	for _, d := range v.drivesWith(id) {
		b, err := readShardFrom(d, id, r, at, v.foreign(d) || v.foreign(o.drive))
		if err == nil {
			return b, nil
		}
		cause = cmp.Or(cause, fmt.Errorf("%s: %w", d.Path, err))
	}
	if cause != nil {
		return nil, cause
	}
	if g := v.m.Group(state.GroupID(id.Group)); g != nil && len(g.Holders) == r.Code.Shards() {
		if n := v.m.Node(g.Holders[r.Name.Position(at.Shard, len(g.Holders))]); n != nil {
			return nil, fmt.Errorf("not found, expected on node %d at %s", n.ID, n.Addr)
		}
	}
	return nil, errors.New("not found")
}

// readShardFrom reads from one drive. With compare, the whole shard has to match the record: the
// two sides of a rescue may have given one name to different stripes.
func readShardFrom(d *drive, id shard.ID, r *stripe.Record, at stripe.Range, compare bool) ([]byte, error) {
	if !compare {
		b := make([]byte, at.Len)
		err := shard.ReadAt(d.FS, d.Path, id, b, int64(at.Off))
		if errors.Is(err, shard.ErrCorrupt) {
			err = badPageError{err}
		}
		return b, err
	}
	b := make([]byte, id.Size)
	if err := shard.ReadAt(d.FS, d.Path, id, b, 0); err != nil {
		return nil, err
	}
	return b[at.Off:][:at.Len], r.CheckShard(at.Shard, b)
}

// badPageError tells the stripe that other parts of the range may be good.
type badPageError struct{ error }

func (e badPageError) Unwrap() []error { return []error{e.error, stripe.ErrCorrupt} }

// drivesWith returns the drives that have a file for a shard. Shards need no catalog, so a drive
// whose store is damaged counts too.
func (v *View) drivesWith(id shard.ID) []*drive {
	x := &v.shards
	x.mu.Lock()
	list, ok := x.located[id]
	x.mu.Unlock()
	if ok {
		return list
	}
	for _, d := range v.drives {
		if err := shard.ReadAt(d.FS, d.Path, id, make([]byte, 1), 0); !errors.Is(err, fs.ErrNotExist) {
			list = append(list, d)
		}
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.located == nil || len(x.located) >= locatedMax {
		x.located = map[shard.ID][]*drive{}
	}
	x.located[id] = list
	return list
}

// lacksShards reports that a VDI has encoded blocks in a copy of a group, and that fewer than K
// drives have shards of that group. It reads no record, so a single missing shard is not noticed.
func (v *View) lacksShards(x *state.VDI, data *objstore.Group) bool {
	id := state.GroupID(data.ID())
	if k := v.m.CodeOf(id).Data; k == 0 || v.drivesWithShards(id) >= k {
		return false
	}
	for a := x; a != nil; a = v.m.VDI(a.Parent) {
		if u := data.Used(a.Vid); u.Gen == a.Gen && u.Encoded > 0 {
			return true
		}
	}
	return false
}

func (v *View) drivesWithShards(id state.GroupID) int {
	x := &v.shards
	x.mu.Lock()
	n, ok := x.counted[id]
	x.mu.Unlock()
	if ok {
		return n
	}
	for _, d := range v.drives {
		// A folder that cannot be listed has no shards that could be read.
		if names, _ := d.FS.ReadDir(filepath.Dir(shard.Path(d.Path, shard.ID{Group: uint32(id)}))); len(names) > 0 {
			n++
		}
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.counted == nil {
		x.counted = map[state.GroupID]int{}
	}
	x.counted[id] = n
	return n
}
