package replica

import "time"

// R36: a node is taken out of a set only if that makes guests faster. There are three questions.
// This file answers the first two, and load.Judge the third, from what slow.go reports to it.
//
//	silent     It owes an answer, and nothing arrives from it.             2 s
//	neglects   It talks, but one request gets no answer.                   that request's limit
//	slow       Its signs of life are late, and the other nodes'            1 s
//	           links can carry several times what its own does.
//
// Time in which this process had no processor counts for none of them. Time behind earlier data on
// a connection that makes progress does not count for the second. A link that is merely full fails
// the third.

// queueMost bounds the time that is put down to a queue, since a sign of life may get lost too.
const queueMost = time.Minute

// silenceMax is replicaSilenceMax, and the time that this process has lost meanwhile.
func (e *Engine) silenceMax() time.Duration { return e.cfg.Pulse.Stretch(replicaSilenceMax) }

// silent reports whether nothing has arrived from a node since some time, and that is too long.
func (e *Engine) silent(silence time.Duration) bool {
	return silence > replicaSilenceMax && silence > e.silenceMax()
}

// grace is how much longer than its limit an answer on this lane may take now.
func (p *peer) grace(now time.Time) time.Duration {
	lost := p.e.silenceMax() - replicaSilenceMax
	if p.e.silent(p.silenceHere(now)) {
		return lost
	}
	delay, _, _ := p.e.slow.Delay(&p.signs, now)
	return lost + min(delay, queueMost)
}

// neglects reports whether a member that talks has owed an acknowledgement for too long. It has not
// while our own drive is no quicker with the same entries. mu of the group is held.
func (l *leading) neglects(m *member, now time.Time) bool {
	owed := now.Sub(m.owing)
	return owed > syncSilenceMax && owed > syncSilenceMax+m.peer().grace(now) && l.log.journaled > m.acked
}
