package wire

// Mark is how far a client has seen a group's log (R26). The zero value has seen nothing.
//
//	 0         8         16        24        32
//	┌─────────┬─────────┬─────────┬─────────┐
//	│ term    │ commit  │ last    │ index   │
//	└─────────┴─────────┴─────────┴─────────┘
type Mark struct {
	Term   uint64
	Commit uint64 // the entries up to here are committed
	Last   uint64 // the last entry that had a number when a read was answered; 0: no read was
	Index  uint64 // of the primary's map
}

// markBytes is the length of a Mark. In the answer to a read it follows the checksums.
const markBytes = 32

func (m *Mark) Append(b []byte) []byte {
	b = le.AppendUint64(b, m.Term)
	b = le.AppendUint64(b, m.Commit)
	b = le.AppendUint64(b, m.Last)
	return le.AppendUint64(b, m.Index)
}

func (m *Mark) Parse(b []byte) error {
	if len(b) != markBytes {
		return errShort
	}
	*m = Mark{le.Uint64(b), le.Uint64(b[8:]), le.Uint64(b[16:]), le.Uint64(b[24:])}
	return nil
}

// Raise adds what one more answer showed. Answers may be added in any order.
func (m *Mark) Raise(to Mark) {
	switch {
	case to.Term > m.Term:
		*m = to
	case to.Term == m.Term:
		m.Commit, m.Last, m.Index = max(m.Commit, to.Commit), max(m.Last, to.Last), max(m.Index, to.Index)
	}
}

// OwnReader is a Submitter whose secondaries answer reads, too (R26).
type OwnReader interface {
	// ReadOwn answers a read with the bytes that the object had at r.Mark. Any status but StatusOK
	// sends the client to the primary. ReadOwn does not wait for the disk.
	ReadOwn(r *Request, b *Batch)
}
