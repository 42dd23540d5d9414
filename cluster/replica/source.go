package replica

import (
	"cmp"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/numbering"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// source is a member from which we may fetch an object whose tables are lost here.
type source struct {
	*objectThere
	upTo uint64 // its object surely has the entries up to here
}

// sources orders the members for an object that entry lsn changed last, the best first. While we
// serve, they all have that entry. In a takeover some may lack it (R19).
func (v View) sources(there []*objectThere, lsn uint64) (list []source, err error) {
	l := v.l
	for _, o := range there {
		s := source{o, lsn}
		if equal := o.m.live && o.m.joiner == nil; l.takesOver() && !equal {
			switch pos := l.takeover.positions[o.m]; {
			case pos == nil:
				return nil, errLater
			case pos.Lost:
				continue
			default:
				s.upTo = min(lsn, numbering.LastCommon(l.where().Terms, l.log.last, pos.Terms, pos.Last.LSN))
			}
		} else if l.takesOver() && o.m.acked < min(lsn, l.log.last) { // the entry is on its way
			return nil, errLater
		}
		list = append(list, s)
	}
	slices.SortStableFunc(list, func(a, b source) int { return cmp.Compare(b.upTo, a.upTo) })
	return list, nil
}

// rewindBefore comes before an object of ours, which entry changed has changed last, is replaced by
// one that has the entries only up to upTo. Those between were never flushed, since a member lacks
// them, but after a resume they may have been acknowledged. Our log must not claim them any more,
// or clients would not send them again (R17, R19).
//
// Our copy is a mixture then, so the takeover begins again, and errLater ends the present one.
func (t *Tenure) rewindBefore(key objstore.Key, changed, upTo uint64) error {
	l := t.l
	var b wire.Batch
	defer b.End()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ended() {
		return errLater
	}
	l.local.endMove() // it takes versions for entries of this log
	data := l.local.data
	end := max(upTo, data.Flushed().LSN)
	// After a force, clients send everything again.
	if end >= min(changed, data.Last().LSN) || l.agree.RecoveredAt == l.agree.Resumes || l.forced() {
		if l.uncommitted(key, 0, objstore.BlocksPerObject, upTo) != 0 { // other members would still get it
			return errLater
		}
		return nil
	}
	if l.change != nil { // a new takeover would forget it (R9)
		return errLater
	}
	if err := data.Rewind(objstore.Number{Term: numbering.TermAt(historyOf(data).Terms, end), LSN: end}); err != nil {
		return err
	}
	l.stepDown(&b)
	l.local.state = mixture
	l.log.restart(end)
	l.lead(&b)
	l.stir()
	return errLater
}
