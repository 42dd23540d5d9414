package client

// Each VDI has its own budget of unflushed bytes: an equal share of Config.RetainBytesMax among the
// sessions that retain something. A session may exceed its share while the client has room.
//
//	the client retains     a session beyond its share     any other session
//	RetainBytesMax         is flushed by the client       is left alone
//	twice as much          also has its writers wait      is left alone
//
// So a bulk writer pays for its own data, and the client retains at most three times
// RetainBytesMax.

// bulkRetained is the amount of unflushed data from which a session counts as a bulk writer, which
// drives may ask to pause (store rule 28).
const bulkRetained = 4 << 20

// lightChanges is how many changes under way a light session may have (R42).
const lightChanges = 4

// overBudget says that a session retains its share or more. mu is held.
func (s *session) overBudget() bool {
	return s.changes.retained >= s.c.cfg.RetainBytesMax/max(1, s.c.retaining.Load())
}

// mustWait says that a change has to wait for a flush. mu is held.
func (s *session) mustWait() bool {
	return s.c.Stats.Retained.Load() >= 2*s.c.cfg.RetainBytesMax && s.changes.retained > 0 && s.overBudget()
}

// account adds to what is retained, has the tender flush when that is too much, and let go what
// waits when it is so no more. mu is held.
func (s *session) account(n int64) {
	was := s.changes.retained
	switch s.changes.retained += n; {
	case was == 0 && n > 0:
		s.c.retaining.Add(1)
	case was > 0 && s.changes.retained == 0:
		s.c.retaining.Add(-1)
	}
	now := s.c.Stats.Retained.Add(n)
	switch bound := s.c.cfg.RetainBytesMax; {
	case n > 0 && now >= bound && now-n < bound:
		s.c.wakeTender()
	case n < 0 && now < 2*bound && now-n >= 2*bound:
		s.c.wakeTender()
	}
}
