package wire

// Append begins the meta of KindAppend; the entry's head (objstore's format) follows, its data is
// the frame's.
//
//	┌────────┬──────┬──────┬──────────────────────┬────────┐
//	│ commit │ once │ part │ basis, if FlagBasis  │ head … │
//	└────────┴──────┴──────┴──────────────────────┴────────┘
type Append struct {
	Commit uint64   // how far the primary knows the group committed
	Once   ChangeID // of the request that the entry is of
	Part   Part     // which of its entries
	Basis  uint64   // the map index that the entry rests on (R27)
}

// FlagBasis says that the meta of KindAppend has a basis.
const FlagBasis = 0x40

// Flags are those that the frame's header needs.
func (m *Append) Flags() uint8 {
	if m.Basis == 0 {
		return 0
	}
	return FlagBasis
}

// Part says which of a request's entries one is: their count before it, and PartLast.
type Part uint8

const PartLast Part = 0x80

const appendBytes = 8 + changeIDBytes + 1

func (m *Append) Append(b []byte) []byte {
	b = append(m.Once.Append(le.AppendUint64(b, m.Commit)), byte(m.Part))
	if m.Basis != 0 {
		b = le.AppendUint64(b, m.Basis)
	}
	return b
}

// Parse returns the entry's head.
func (m *Append) Parse(b []byte, flags uint8) (head []byte, err error) {
	if len(b) < appendBytes || flags&FlagBasis != 0 && len(b) < appendBytes+8 {
		return nil, errShort
	}
	*m = Append{Commit: le.Uint64(b), Once: parseChangeID(b[8:]), Part: Part(b[appendBytes-1])}
	if b = b[appendBytes:]; flags&FlagBasis != 0 {
		m.Basis, b = le.Uint64(b), b[8:]
	}
	return b, nil
}

// GroupPos names a position in a group: in KindAcks the last entry the replica has, in KindCommits
// the last committed.
type GroupPos struct {
	Group uint32
	Term  uint64
	LSN   uint64
}

const groupPosBytes = 20

func (m *GroupPos) Append(b []byte) []byte {
	b = le.AppendUint32(b, m.Group)
	b = le.AppendUint64(b, m.Term)
	return le.AppendUint64(b, m.LSN)
}

// Credit is a replica's promise (store rule 19): bytes that one of its disks can still take. Disk
// numbers disks within one process of the node.
type Credit struct {
	Bytes uint64
	Disk  uint32
}

const creditBytes = 12

// AppendAcks begins the meta of KindAcks with the credit of the disk that the groups in it are on.
func AppendAcks(b []byte, c Credit) []byte {
	return le.AppendUint32(le.AppendUint64(b, c.Bytes), c.Disk)
}

// ParseAcks splits the meta of KindAcks.
func ParseAcks(b []byte) (c Credit, list []byte, err error) {
	if len(b) < creditBytes {
		return c, nil, errShort
	}
	return Credit{le.Uint64(b), le.Uint32(b[8:])}, b[creditBytes:], nil
}

// EachGroupPos calls f for every position in b.
func EachGroupPos(b []byte, f func(GroupPos)) error {
	if len(b)%groupPosBytes != 0 {
		return errShort
	}
	for ; len(b) > 0; b = b[groupPosBytes:] {
		f(GroupPos{le.Uint32(b), le.Uint64(b[4:]), le.Uint64(b[12:])})
	}
	return nil
}

// Number is a (term, lsn) on the wire.
type Number struct{ Term, LSN uint64 }

func (m *Number) Append(b []byte) []byte { return le.AppendUint64(le.AppendUint64(b, m.Term), m.LSN) }

// Position says where a replica stands: the answer to KindActivate and KindSyncStart.
type Position struct {
	Last    Number
	Commit  uint64
	Syncing bool // it is a mixture
	Lost    bool // it went with a disk: what there is is nothing, or a mixture that nobody finished
	Credit  Credit
	Terms   []Number // first number of each term, oldest first
}

func (m *Position) Append(b []byte) []byte {
	b = m.Last.Append(b)
	b = le.AppendUint64(b, m.Commit)
	b = AppendAcks(b, m.Credit)
	s := byte(0)
	if m.Syncing {
		s = 1
	}
	if m.Lost {
		s |= 2
	}
	b = append(b, s)
	for i := range m.Terms {
		b = m.Terms[i].Append(b)
	}
	return b
}

func (m *Position) Parse(b []byte) error {
	const head = 24 + creditBytes + 1
	if len(b) < head || (len(b)-head)%16 != 0 {
		return errShort
	}
	credit, _, _ := ParseAcks(b[24:])
	*m = Position{Last: Number{le.Uint64(b), le.Uint64(b[8:])}, Commit: le.Uint64(b[16:]), Credit: credit, Syncing: b[head-1]&1 != 0, Lost: b[head-1]&2 != 0}
	m.Terms = parseNumbers(b[head:])
	return nil
}

// parseNumbers decodes numbers of 16 bytes each; an odd rest is ignored.
func parseNumbers(b []byte) []Number {
	var list []Number
	for ; len(b) >= 16; b = b[16:] {
		list = append(list, Number{le.Uint64(b), le.Uint64(b[8:])})
	}
	return list
}
