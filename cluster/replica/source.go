package replica

import (
	"cmp"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/numbering"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
)

// source is a member from which we may fetch an object whose tables are lost here.
type source struct {
	*objectThere
	upTo uint64 // its object surely has the entries up to here
}

// sources orders the members for an object that entry lsn changed last, the best first. While we
// serve, they all have that entry. In a takeover some may lack it (R19). mu is held.
func (l *leading) sources(there []*objectThere, lsn uint64) (list []source, err error) {
	invariant.Held(&l.mu)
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
				s.upTo = min(lsn, numbering.LastCommon(l.where().Terms, l.log.last, pos.Terms, pos.Last.LSN))
			}
		}
		list = append(list, s)
	}
	slices.SortStableFunc(list, func(a, b source) int { return cmp.Compare(b.upTo, a.upTo) })
	return list, nil
}

// announceLoss comes before an object of ours is replaced by an older one. The entries between were
// never flushed, since a member lacks them, but after a resume they may have been acknowledged.
//
// Afterwards no log shows that they are missing, so a later primary could not tell the clients.
// Only the first word after a resume counts, and other objects may lose more. So we say that
// nothing survived, and clients send again all that they have not flushed (R17).
func (l *leading) announceLoss(term uint64) error {
	told := func() bool {
		g := l.e.agreed().Group(l.id)
		return g != nil && g.Term == term && g.RecoveredAt == g.Resumes
	}
	if !told() {
		nothing := []state.GroupRecovered{{Group: l.id, Term: term}}
		l.e.proposer.propose(&state.Command{Recovered: &state.Recovered{By: l.e.self(), Groups: nothing}})
	}
	if !told() {
		return errLater
	}
	return nil
}
