package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// compactReport is the time between two reports of a group that is being compacted.
const compactReport = time.Second

// Compact encodes the objects of one family now, in the groups that this node leads, or in those of
// them that only names. It examines each object once, so it ends although clients keep writing.
//
// It reports like Check. Bytes counts the data that was encoded, and Findings say why a group is
// incomplete. A group that gets another primary meanwhile is in no report.
func (e *Engine) Compact(ctx context.Context, root objstore.Vid, only []uint32, report func(CheckProgress)) error {
	var list []*group
	e.eachGroup(func(g *group) {
		if g.served() != nil && (len(only) == 0 || slices.Contains(only, uint32(g.id))) {
			list = append(list, g)
		}
	})
	c := &compaction{root: root, report: report, p: CheckProgress{Groups: len(list)}, reported: time.Now()}
	var all errgroup.Group
	all.SetLimit(cap(e.encoder.slots))
	for _, g := range list {
		all.Go(func() error {
			err := c.group(ctx, g)
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			c.groupDone(g, err)
			return nil
		})
	}
	return all.Wait()
}

// compaction is one call of Compact.
type compaction struct {
	root   objstore.Vid
	report func(CheckProgress)

	mu       sync.Mutex // guards what follows, and calls of report
	p        CheckProgress
	reported time.Time
}

// group compacts one group. It returns the last error of an object, or the first of the group.
func (c *compaction) group(ctx context.Context, g *group) (last error) {
	l := g.served()
	if l == nil {
		return errNotPrimary
	}
	if l.encoding == nil {
		return nil
	}
	here, _, err := l.object(ctx, 0)
	if err != nil {
		return err
	}
	var keys []objstore.Key
	err = here.data.Objects(0, func(o objstore.ObjectInfo) bool {
		if o.Key.Root() == c.root {
			keys = append(keys, o.Key)
		}
		return true
	})
	for _, key := range keys {
		if err != nil && !concernsObject(err) {
			break
		}
		if err = c.object(ctx, l, key); err != nil {
			last = err
		}
	}
	if last == nil {
		return err
	}
	return last
}

// object examines an object, again if a passing change gets in the way.
func (c *compaction) object(ctx context.Context, l *leading, key objstore.Key) error {
	for try := 1; ; try++ {
		bytes, err := l.encodeObject(ctx, key)
		ends := err == nil || try == checkTries || concernsObject(err) || isNoSpace(err) || errors.Is(err, errNotPrimary)
		c.add(bytes, ends)
		if ends {
			return err
		}
		if err := wait.Sleep(ctx, checkPause); err != nil {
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

func (c *compaction) groupDone(g *group, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if errors.Is(err, errNotPrimary) {
		c.p.Groups--
		return
	}
	c.p.GroupsDone++
	p := c.p
	p.Checked = []uint32{uint32(g.id)}
	if err != nil {
		p.Findings = []string{fmt.Sprintf("group %d is not completely encoded: %v", g.id, err)}
	}
	c.report(p)
}
