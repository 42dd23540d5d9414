package balance

import (
	"cmp"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const (
	// A drive may be fuller than the mean by this part of the mean, and always by toleranceMin.
	// Within a node it is larger. Otherwise each group that a node gives away would lower the
	// node's mean and start another move.
	clusterTolerance = 0.04
	nodeTolerance    = 0.045
	toleranceMin     = 0.01
	// A drive that is so many tolerances below the mean attracts groups from all above it.
	emptyTolerances = 4
	// roundShare is the part of its space that a drive gives, or takes, in one round of moves.
	roundShare = 0.1
	// movesMax bounds the moves of one round.
	movesMax = 1024
)

// drive is a Drive while moves are planned.
type drive struct {
	node      state.NodeID
	index     int // in its node's report
	class     string
	usable    int64
	used      int64
	room      int64
	copies    []Copy // that may still move in this round
	shards    []Copy // of erasure codes; only the leader moves them by themselves
	moved     int64  // bytes given or taken in this round
	mean      float64
	tolerance float64
}

func drivesOf(m *state.Map, r *Report) []*drive {
	list := make([]*drive, len(r.Drives))
	for i, d := range r.Drives {
		list[i] = &drive{node: r.Member.Node, index: i, class: d.Class, usable: max(d.Usable, 1), room: d.Room, copies: slices.Clone(d.Copies)}
		for _, c := range d.Copies {
			list[i].used += c.Bytes
		}
		sortShards(m, list[i])
	}
	return list
}

// with is the drive's fullness with so many more bytes.
func (d *drive) with(bytes int64) float64 { return float64(d.used+bytes) / float64(d.usable) }

// fits counts the group's tables as the receiving node does.
func (d *drive) fits(bytes int64) bool { return bytes == 0 || bytes+bytes/64 <= d.room }

func (d *drive) takes(class string) bool { return class == "" || d.class == class }

func (d *drive) add(bytes int64) { d.used, d.room = d.used+bytes, d.room-bytes }

func (d *drive) busy() bool { return float64(d.moved) >= roundShare*float64(d.usable) }

// shift moves the i-th copy of a drive to another.
func (d *drive) shift(i int, to *drive) Copy {
	c := d.copies[i]
	d.copies = slices.Delete(d.copies, i, i+1)
	d.add(-c.Bytes)
	to.add(c.Bytes)
	d.moved, to.moved = d.moved+c.Bytes, to.moved+c.Bytes
	return c
}

// emptiest is the drive that is the least full with a new copy; nil if none has the room.
func emptiest(drives []*drive, class string, bytes int64) (best *drive) {
	for _, d := range drives {
		if d.takes(class) && d.fits(bytes) && (best == nil || d.with(bytes) < best.with(bytes)) {
			best = d
		}
	}
	return best
}

// setMeans gives each drive the fullness that it should have: the mean of its class, or of all
// drives if that is lower, since groups without a class can move to other classes.
func setMeans(drives []*drive, tolerance float64) {
	used, usable := map[string]float64{}, map[string]float64{}
	for _, d := range drives {
		for _, class := range []string{d.class, state.AnyClass} {
			used[class] += float64(d.used)
			usable[class] += float64(d.usable)
		}
	}
	for _, d := range drives {
		d.mean = min(used[d.class]/usable[d.class], used[state.AnyClass]/usable[state.AnyClass])
		d.tolerance = max(toleranceMin, d.mean*tolerance)
	}
}

// even moves copies from the fullest drives to the emptiest, and calls moved for each. may says
// whether the rules allow a move.
func even(drives []*drive, tolerance float64, may func(c Copy, from, to *drive) bool, moved func(c Copy, from, to *drive)) {
	setMeans(drives, tolerance)
	drives = slices.Clone(drives)
	stuck := map[*drive]bool{}
	slack := slackOf(drives)
	for range movesMax {
		slices.SortStableFunc(drives, func(a, b *drive) int { return cmp.Compare(a.with(0), b.with(0)) })
		i, from, to := -1, (*drive)(nil), (*drive)(nil)
		for _, from = range slices.Backward(drives) {
			if stuck[from] || from.busy() || from.with(0) <= from.mean {
				continue
			}
			if i, to = relief(from, drives, slack, may); to != nil {
				break
			}
			stuck[from] = true
		}
		if to == nil {
			return
		}
		moved(from.shift(i, to), from, to)
	}
}

// slackOf is the part of the tolerance that a round aims at. If many drives are too full, that is
// half. Otherwise many would rest just below it, and every small change would start moves.
func slackOf(drives []*drive) float64 {
	over := 0
	for _, d := range drives {
		if d.with(0) > d.mean+d.tolerance {
			over++
		}
	}
	if over*20 > len(drives) {
		return 0.5
	}
	return 1
}

// relief finds a copy that a drive should give away, and the drive that should take it. drives has
// the emptiest first.
func relief(from *drive, drives []*drive, slack float64, may func(c Copy, from, to *drive) bool) (int, *drive) {
	limit := from.with(0) - from.tolerance/2
	tooFull := from.with(0) > from.mean+slack*from.tolerance
	for _, to := range drives {
		if to.with(0) >= limit {
			break
		}
		limit := limit
		if !tooFull { // then only a drive that is far too empty justifies a move
			if to.with(0) >= to.mean-emptyTolerances*to.tolerance {
				continue
			}
			limit = min(limit, to.mean)
		}
		// The best copy is the largest that takes neither drive across the mean, or else the
		// smallest.
		ideal := min((from.with(0)-from.mean)*float64(from.usable), (from.mean-to.with(0))*float64(to.usable))
		best := -1
		for i, c := range from.copies {
			if c.Bytes > 0 && !to.busy() && to.with(c.Bytes) <= limit && to.fits(c.Bytes) &&
				(best < 0 || closer(c.Bytes, from.copies[best].Bytes, ideal)) && may(c, from, to) {
				best = i
			}
		}
		if best >= 0 {
			return best, to
		}
	}
	return -1, nil
}

func closer(a, b int64, ideal float64) bool {
	if float64(max(a, b)) <= ideal {
		return a > b
	}
	return a < b
}
