package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// CheckProgress is where a check of the groups this node is primary of has got.
type CheckProgress struct {
	Groups, GroupsDone int
	Objects            int64
	Bytes              int64 // read and verified, on all replicas
	// groups that were compared since the last report
	Checked  []uint32 `json:",omitempty"`
	Findings []string `json:",omitempty"` // new since the last report
	// bad blocks, and objects whose tables were lost, of all replicas: those that Repair could
	// repair, and those that are bad still
	Repaired, Left int64
	// bad or missing shards, which are counted above too
	ShardsRepaired, ShardsLeft int64
}

// checkTries is how often a group is begun anew that changes its set, or its disk, while it is
// compared; checkPause is between.
const (
	checkTries = 25
	checkPause = 200 * time.Millisecond

	differTries = 5 // how often replicas must be found to differ
	// how often an object's bad blocks are repaired before some are called bad still
	repairTries = 2
)

// errMoved says that another node has to check the group.
var errMoved = errors.New("no longer its primary")

// Check compares every object on all in-sync replicas, versions and bytes (invariant 11), and
// reports as it goes. It looks at the groups that this node leads, or at those of them that only
// names. A group that gets another primary meanwhile is in no report: that primary checks it.
// Writes go on meanwhile: an object that changes is compared again when it is quiet.
func (e *Engine) Check(ctx context.Context, only []uint32, report func(CheckProgress)) error {
	return e.check(ctx, only, &check{}, report)
}

// Repair is Check, but repairs bad blocks and lost tables on all replicas, and looks again.
// Findings are what is left.
func (e *Engine) Repair(ctx context.Context, only []uint32, report func(CheckProgress)) error {
	return e.check(ctx, only, &check{repairs: true}, report)
}

// RepairFamily is Repair for the objects of one disk, its snapshots and clones: those whose keys
// have this root.
func (e *Engine) RepairFamily(ctx context.Context, root objstore.Vid, only []uint32, report func(CheckProgress)) error {
	return e.check(ctx, only, &check{repairs: true, root: root}, report)
}

// check does for each group what how says.
func (e *Engine) check(ctx context.Context, only []uint32, how *check, report func(CheckProgress)) error {
	var p CheckProgress
	var list []*group
	e.eachGroup(func(g *group) {
		g.mu.Lock()
		if g.leading.serves() && (len(only) == 0 || slices.Contains(only, uint32(g.id))) {
			list = append(list, g)
		}
		g.mu.Unlock()
	})
	p.Groups = len(list)
	for _, g := range list {
		err := g.check(ctx, &p, how)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, errMoved):
			p.Groups--
			continue
		case err != nil:
			p.Findings = append(p.Findings, fmt.Sprintf("group %d was not checked: %v", g.id, err))
		}
		p.GroupsDone++
		p.Checked = append(p.Checked, uint32(g.id))
		report(p)
		p.Checked, p.Findings = nil, nil
	}
	return nil
}

// check checks one group, again if it changes meanwhile.
func (g *group) check(ctx context.Context, p *CheckProgress, how *check) error {
	for try := 1; ; try++ {
		l := g.served()
		if l == nil {
			return errMoved
		}
		q := *p
		c := &check{worker: l.tenure.worker(), p: &q, repairs: how.repairs, root: how.root}
		err := c.run(ctx)
		// One that just left the set may know that before us, and have given its copy up.
		if again := c.differ && try < differTries; err == nil && !again || try == checkTries || errors.Is(err, errMoved) {
			if !errors.Is(err, errMoved) {
				*p = q
			}
			return err
		}
		p.Repaired, p.ShardsRepaired = q.Repaired, q.ShardsRepaired // of these the next try finds nothing
		if err := wait.Sleep(ctx, checkPause); err != nil {
			return err
		}
	}
}

// check compares the copies of one group, for a person or for the scrub (checktables.go).
type check struct {
	worker
	p       *CheckProgress
	repairs bool         // what is bad
	root    objstore.Vid // only objects of this family; 0: all
	differ  bool         // two replicas do
}

// run compares one group.
func (c *check) run(ctx context.Context) error {
	var now State
	var members []*member
	c.t.Inspect(func(v View) { now, members = v.State, v.members() })
	if !now.Serves {
		return errMoved
	}
	keys := map[objstore.Key]struct{}{}
	if err := now.Data.Objects(0, func(o objstore.ObjectInfo) bool { keys[o.Key] = struct{}{}; return true }); err != nil {
		return err
	}
	for _, m := range members {
		theirs, err := c.t.listOf(ctx, m, 0)
		if err != nil {
			return err
		}
		for key := range theirs {
			keys[key] = struct{}{}
		}
	}
	for key := range keys {
		if c.root != 0 && key.Root() != c.root {
			continue
		}
		if err := c.object(ctx, key); err != nil {
			return err
		}
		c.p.Objects++
	}
	if c.t.Coder() == nil {
		return nil
	}
	return c.t.Coder().Check(ctx, c.root, c.repairs, c.p)
}

// checkPart is how many blocks of an object are read while writes to it wait. Tests have shorter
// parts.
var checkPart = 4 << 10

// object compares one object on all replicas, a part at a time.
func (c *check) object(ctx context.Context, key objstore.Key) error {
	for r, more := c.e.layers(checkPart), true; more; {
		s, err := c.part(ctx, key, r)
		if err != nil {
			return err
		}
		r, more = behind(r, s.unit), s.more && len(s.differ) == 0
	}
	return nil
}

// part compares some layers of an object, and has what is bad repaired if it is to be.
func (c *check) part(ctx context.Context, key objstore.Key, r objstore.Range) (*sight, error) {
	var first, left int64
	var why error
	for try := 0; ; try++ {
		s, err := c.look(ctx, key, r)
		if err != nil {
			return nil, err
		}
		left = 0
		for _, x := range s.ills {
			left += x.count()
		}
		if try == 0 {
			first = left
		}
		if c.repairs && left > 0 && try < repairTries {
			why = c.repair(ctx, key, s)
			continue
		}
		c.p.Bytes += presentBytes(s.unit)
		for _, x := range s.ills {
			c.note(key, &x, why)
		}
		for _, m := range s.differ {
			c.differ = true
			c.p.Findings = append(c.p.Findings, c.differs(key, m))
		}
		c.p.Left, c.p.Repaired = c.p.Left+left, c.p.Repaired+max(0, first-left)
		return s, nil
	}
}

// sight is what a look at a part of an object on all replicas showed.
type sight struct {
	unit   *objstore.Unit // as it is here; nil: there is none, or its tables are lost
	more   bool           // other layers follow
	ills   []ill
	differ []*member // whose objects are not equal to ours, beyond blocks that are bad
}

// ill is what is bad in an object on one replica.
type ill struct {
	at     *member   // nil: here
	lost   bool      // its tables
	bad    int       // blocks
	blocks []blockID // they are known here only
}

func (x *ill) count() int64 {
	if x.lost {
		return 1
	}
	return int64(x.bad)
}

// look reads layers of an object on all replicas, at a moment when nothing of it is under way.
func (c *check) look(ctx context.Context, key objstore.Key, r objstore.Range) (*sight, error) {
	resume, err := c.t.pause(ctx, key)
	if err != nil {
		return nil, err
	}
	defer resume()
	here, there, err := c.t.object(ctx, key)
	if err != nil {
		return nil, err
	}
	s := new(sight)
	blocks, _, mine, more, err := here.verify(r)
	lost := errors.Is(err, objstore.ErrDamaged)
	if err != nil && !lost {
		return nil, err
	}
	s.unit, s.more = mine, more
	if lost || len(blocks) > 0 {
		s.ills = append(s.ills, ill{lost: lost, bad: len(blocks), blocks: blocks})
	}
	var sameTables []*objectThere
	for _, o := range there {
		bad, theirs, others, err := o.check(upTo(r, mine, more))
		if errors.Is(err, objstore.ErrDamaged) {
			s.ills = append(s.ills, ill{at: o.m, lost: true})
			continue
		}
		if err != nil {
			return nil, err
		}
		if bad > 0 {
			s.ills = append(s.ills, ill{at: o.m, bad: bad})
		}
		c.p.Bytes += presentBytes(mine)
		if !lost && (others || !alike(theirs, mine)) {
			s.differ = append(s.differ, o.m)
		} else {
			sameTables = append(sameTables, o)
		}
	}
	return s, s.checkDigests(here, sameTables)
}

// checkDigests finds the replicas that hold other bytes under the same checksums.
func (s *sight) checkDigests(here *objectHere, there []*objectThere) error {
	if s.unit == nil || len(there) == 0 {
		return nil
	}
	for _, v := range s.unit.Versions {
		ours, err := here.Digests(v.Vid, nil)
		if err != nil {
			return err
		}
		for _, o := range there {
			theirs, err := o.Digests(v.Vid, nil)
			if err != nil {
				return err
			}
			if ours.Contradict(theirs) && !slices.Contains(s.differ, o.m) {
				s.differ = append(s.differ, o.m)
			}
		}
	}
	return nil
}

// note adds a finding; why is what kept it from being repaired.
func (c *check) note(key objstore.Key, x *ill, why error) {
	node, text := c.e.self().Node, fmt.Sprintf("%d bad blocks", x.bad)
	if x.at != nil {
		node = x.at.Node
	}
	if x.lost {
		text = "its tables are lost"
	}
	text = fmt.Sprintf("object %v (group %d): %s on node %d", key, c.id, text, node)
	if why != nil {
		text += ": " + why.Error()
	}
	c.p.Findings = append(c.p.Findings, text)
}
