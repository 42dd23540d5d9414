package consensus

import "github.com/sheepdog-go/sheepdog/cluster/state"

// credentials are what a leader or a candidate says about itself. They travel in fields of raft's
// requests that raft no longer reads (Leader and Candidate), so older programs ignore them.
//
//	0     1       2         3           11      19
//	┌─────┬───────┬─────────┬───────────┬───────┬───────────────────────────────┐
//	│ 'L' │ level │ partial │ committed │ index │ marks: after, number, time …  │
//	└─────┴───────┴─────────┴───────────┴───────┴───────────────────────────────┘
//
// A node without marks sends only the first two bytes, as levels 2 and 3 expect of a candidate.
// Older programs have their address in these fields, which counts as level 1 without marks.
type credentials struct {
	level     int           // the highest that its program can do
	history   state.History // of its whole log
	partial   bool          // it has older marks than those shown
	committed uint64        // the index up to which it knows its log to be committed
}

const (
	credentialsHead = 19
	markBytes       = 24
)

func (c credentials) encode() []byte {
	b := []byte{'L', byte(c.level)}
	if len(c.history.Marks) == 0 {
		return b
	}
	if b = append(b, 0); c.partial {
		b[2] = 1
	}
	b = be.AppendUint64(be.AppendUint64(b, c.committed), c.history.Index)
	for _, k := range c.history.Marks {
		b = be.AppendUint64(be.AppendUint64(be.AppendUint64(b, k.After), k.Number), uint64(k.At))
	}
	return b
}

// parseCredentials takes whatever it cannot read for the weakest claim.
func parseCredentials(b []byte) credentials {
	if len(b) < 2 || b[0] != 'L' {
		return credentials{level: 1}
	}
	c := credentials{level: int(b[1])}
	if len(b) <= credentialsHead || (len(b)-credentialsHead)%markBytes != 0 {
		return c
	}
	h := state.History{Index: be.Uint64(b[11:])}
	for k := b[credentialsHead:]; len(k) > 0; k = k[markBytes:] {
		h.Marks = append(h.Marks, state.Mark{After: be.Uint64(k), Number: be.Uint64(k[8:]), At: int64(be.Uint64(k[16:]))})
	}
	if h.Check() == nil {
		c.history, c.partial, c.committed = h, b[2] != 0, min(be.Uint64(b[3:]), h.Index)
	}
	return c
}
