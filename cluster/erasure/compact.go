package erasure

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// compactReport is the time between two reports of a group that is being compacted.
const compactReport = time.Second

// Compact encodes the objects of one family now, in the groups that this node leads, or in those of
// them that only names. It examines each object once, so it ends although clients keep writing.
//
// It reports like replica.Engine.Check. Bytes counts the data that was encoded, and Findings say
// why a group is incomplete. A group that gets another primary meanwhile is in no report.
func (svc *Service) Compact(ctx context.Context, root objstore.Vid, only []uint32, report func(replica.CheckProgress)) error {
	var list []state.GroupID
	for _, sg := range svc.rt.Map().Groups {
		if svc.rt.Tenure(sg.ID) != nil && (len(only) == 0 || slices.Contains(only, uint32(sg.ID))) {
			list = append(list, sg.ID)
		}
	}
	c := &compaction{root: root, report: report, p: replica.CheckProgress{Groups: len(list)}, reported: time.Now()}
	var all errgroup.Group
	all.SetLimit(cap(svc.slots))
	for _, id := range list {
		all.Go(func() error {
			err := c.group(ctx, svc.rt.Tenure(id))
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			c.groupDone(id, err)
			return nil
		})
	}
	return all.Wait()
}

// compaction is one call of Compact.
type compaction struct {
	root   objstore.Vid
	report func(replica.CheckProgress)

	mu       sync.Mutex // guards what follows, and calls of report
	p        replica.CheckProgress
	reported time.Time
}

// group compacts one group. It returns the last error of an object, or the first of the group.
func (c *compaction) group(ctx context.Context, t *replica.Tenure) (last error) {
	if t == nil {
		return replica.ErrNotPrimary
	}
	pg, coded := t.Coder().(*group)
	if !coded {
		return nil
	}
	now := t.State()
	if !now.Serves || now.Data == nil {
		return replica.ErrNotPrimary
	}
	var keys []objstore.Key
	err := now.Data.Objects(0, func(o objstore.ObjectInfo) bool {
		if o.Key.Root() == c.root {
			keys = append(keys, o.Key)
		}
		return true
	})
	for _, key := range keys {
		if err != nil && !concernsObject(err) {
			break
		}
		if err = c.object(ctx, pg, key); err != nil {
			last = err
		}
	}
	if last == nil {
		return err
	}
	return last
}

// object examines an object, again if a passing change gets in the way.
func (c *compaction) object(ctx context.Context, pg *group, key objstore.Key) error {
	for try := 1; ; try++ {
		bytes, err := pg.encodeObject(ctx, key)
		ends := err == nil || try == triesMax || concernsObject(err) || vfs.NoRoom(err) || errors.Is(err, replica.ErrNotPrimary)
		c.add(bytes, ends)
		if ends {
			return err
		}
		if err := wait.Sleep(ctx, tryPause); err != nil {
			return err
		}
	}
}

func (c *compaction) add(bytes int64, objectDone bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.p.Bytes += bytes; objectDone {
		c.p.Objects++
	}
	if time.Since(c.reported) >= compactReport {
		c.reported = time.Now()
		c.report(c.p)
	}
}

func (c *compaction) groupDone(id state.GroupID, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if errors.Is(err, replica.ErrNotPrimary) {
		c.p.Groups--
		return
	}
	c.p.GroupsDone++
	p := c.p
	p.Checked = []uint32{uint32(id)}
	if err != nil {
		p.Findings = []string{fmt.Sprintf("group %d is not completely encoded: %v", id, err)}
	}
	c.report(p)
}
