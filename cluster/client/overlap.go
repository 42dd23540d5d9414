package client

// overlap holds the unanswered changes of a session, so that there is at most one for each 4 KiB
// block (R15). A later change waits behind all earlier ones that touch its blocks. Each bucket is a
// chain, oldest first. The number of buckets grows: four connections that zero 128 MiB with each
// request have 8,192 objects under way.
type overlap struct {
	buckets []*piece
	n       int
}

const (
	overlapBuckets     = 128
	overlapBucketsMost = 8192
)

// add takes p in and says whether it may go at once.
func (o *overlap) add(p *piece) bool {
	if o.n >= len(o.buckets) {
		o.grow()
	}
	o.n++
	p.chain, p.blockers = nil, 0
	at := o.bucket(p)
	for q := *at; q != nil; q = *at {
		if q.index() == p.index() && q.touches(p) {
			p.blockers++
		}
		at = &q.chain
	}
	*at = p
	return p.blockers == 0
}

func (o *overlap) bucket(p *piece) **piece { return &o.buckets[int(p.index())&(len(o.buckets)-1)] }

// grow makes twice as many buckets. Those of one object stay in their order.
func (o *overlap) grow() {
	old, n := o.buckets, overlapBuckets
	switch len(old) {
	case 0:
	case overlapBucketsMost:
		return
	default:
		n = 2 * len(old)
	}
	o.buckets = make([]*piece, n)
	for _, p := range old {
		for p != nil {
			next := p.chain
			p.chain = nil
			at := o.bucket(p)
			for *at != nil {
				at = &(*at).chain
			}
			*at, p = p, next
		}
	}
}

// remove takes a settled piece out and returns those that may go now.
func (o *overlap) remove(p *piece) (free callList) {
	if len(o.buckets) == 0 {
		return free
	}
	at := o.bucket(p)
	for *at != p {
		if *at == nil {
			return free
		}
		at = &(*at).chain
	}
	*at = p.chain
	o.n--
	for q := p.chain; q != nil; q = q.chain {
		if q.index() == p.index() && q.touches(p) {
			if q.blockers--; q.blockers == 0 {
				free.push(&q.call)
			}
		}
	}
	p.chain = nil
	return free
}

// touches says whether two pieces of one object have a block in common.
func (p *piece) touches(q *piece) bool {
	a, b := p.blocks()
	c, d := q.blocks()
	return a < d && c < b
}
