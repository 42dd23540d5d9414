package takeover

// Proposal is what the primary asks of raft. It replaces no proposal that is undecided (R9).
type Proposal struct {
	Remove []int // indexes of Situation.Members
	To     int   // the next primary: such an index, Self, or Nobody
	NoCopy bool  // no member that answers has a copy
}

// IsEmpty reports whether the set is to stay as it is.
func (p *Proposal) IsEmpty() bool { return len(p.Remove) == 0 && p.To == Nobody && !p.NoCopy }

// SlowCopies is how many copies stay in sync, at least, when a slow one leaves (R36).
const SlowCopies = 2

func (s *Situation) proposal() Proposal {
	p := Proposal{To: Nobody}
	switch {
	case s.Phase == Serving:
		return p
	case s.Disputed: // we only confirm that we serve no more
		p.NoCopy = !s.ReportedLost
		return p
	case s.DriveFailed:
		// Any other member does better. But if all drives have failed, the members must not pass
		// the group around without end.
		if !s.Listens {
			p.To = s.successor()
		}
	case KnowsCopy(s):
		p.Remove, p.To = Leavers(s.Members, 1+len(s.Members), s.MinCopies), s.chosen()
	case s.chosen() != Nobody:
		p.To = s.chosen()
	case !s.Listens: // a silent member may have a copy where we have none
		p.To = s.find(Member.silent)
	}
	p.NoCopy = p.IsEmpty() && s.knowsOfNoCopy()
	return p
}

// Leavers returns the members that leave a set of some size, if the group has a copy without them.
// A primary that serves goes by it too. Those that are gone leave before any that still runs, and
// the set keeps min-copies (R10).
func Leavers(members []Member, size, minCopies int) (list []int) {
	for i, m := range members {
		if m.Gone && size-len(list) > max(minCopies, 1) {
			list = append(list, i)
		}
	}
	for i, m := range members {
		switch left := size - len(list); {
		case m.Gone:
		case m.Suspected && left > max(minCopies, 1), m.Slow && left > max(minCopies, SlowCopies):
			list = append(list, i)
		}
	}
	return list
}

// successor returns who gets the group because our drive has failed, or Nobody. A suspected member
// comes last, but it is in service and still does better.
func (s *Situation) successor() int {
	found := Nobody
	for i, m := range s.Members {
		if m.Gone || !m.InService || m.Failed {
			continue
		}
		if found == Nobody || m.goesBefore(s.Members[found]) {
			found = i
		}
	}
	return found
}

func (m Member) goesBefore(other Member) bool {
	if m.Suspected != other.Suspected {
		return other.Suspected
	}
	return m.Rank < other.Rank
}

// knowsOfNoCopy reports whether we have nothing of the group, no member that answers has, and the
// cluster map does not say so yet.
func (s *Situation) knowsOfNoCopy() bool {
	hasNone := s.DriveFailed || s.Copy.Lost && !s.Forced
	return hasNone && !s.ReportedLost && !s.has(func(m Member) bool {
		// One that is in service is given the group, whether it has answered us or not.
		if m.Failed || m.Suspected && !m.InService {
			return false
		}
		return m.Copy == nil || !m.Copy.Lost
	})
}
