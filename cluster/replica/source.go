package replica

import (
	"cmp"
	"slices"
)

// source is a member from which we may fetch an object whose tables are lost here.
type source struct {
	*objectThere
	upTo uint64 // its object surely has the entries up to here
}

// sources orders the members for an object that entry lsn changed last, the best first. While we
// serve, they all have that entry. In a takeover some may lack it (R19). mu is held.
func (l *leading) sources(there []*objectThere, lsn uint64) (list []source, err error) {
	for _, o := range there {
		s := source{o, lsn}
		if equal := o.m.live && o.m.joiner == nil; l.takesOver() && !equal {
			switch pos := l.takeover.positions[o.m]; {
			case pos == nil:
				return nil, errLater
			case pos.Lost:
				continue
			case pos.Syncing:
				s.upTo = 0
			default:
				s.upTo = min(lsn, lastCommon(l.where().Terms, l.log.last, pos.Terms, pos.Last.LSN))
			}
		}
		list = append(list, s)
	}
	slices.SortStableFunc(list, func(a, b source) int { return cmp.Compare(b.upTo, a.upTo) })
	return list, nil
}

// setBack notes that an object of ours may lose the entries behind lsn. They were never flushed,
// since a member lacks them. Clients have to send them again (R17).
func (l *leading) setBack(lsn uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.local.undone == 0 || lsn < l.local.undone {
		l.local.undone = lsn + 1
	}
}
