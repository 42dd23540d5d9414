package wire

// ClientHello begins a client's connection (R15): at most one connection per client and primary is
// served; a higher epoch supersedes.
type ClientHello struct {
	Client string // unique per client process
	Epoch  uint64
}

func (m *ClientHello) Append(b []byte) []byte {
	b = le.AppendUint64(b, m.Epoch)
	return append(b, m.Client...)
}

func (m *ClientHello) Parse(b []byte) error {
	if len(b) < 9 || len(b) > 8+256 {
		return errShort
	}
	m.Epoch, m.Client = le.Uint64(b), string(b[8:])
	return nil
}

// Flags of IO requests, in Header.Flags.
const (
	FlagFUA   = 1 // durable on every in-sync replica before the answer
	FlagAgain = 2 // of a change: it was answered before, and lost since (R17)
	FlagMark  = 4 // of a read: the answer is to have a Mark (R26)
	FlagBulk  = 8 // of a write: its VDI has much unflushed data (store rule 28); of a read: a copy makes it (F9)
	// Of a read (R26). FlagOwn: it is for a secondary, and a Mark takes the place of the
	// checksums in IO. FlagProbe: the answer is a Mark without data.
	FlagOwn   = 16
	FlagProbe = 32
	// The request is a filler's, and IO.SessGen is the number of its session (F2).
	FlagFill = 64
	// Of a write and of KindAppend: objstore.Entry.Soon.
	FlagSoon = FlagMark // which only reads have
	// Of a write: its VDI has few changes under way, and little unflushed data (R42).
	FlagLight = FlagOwn // which only reads have
	FlagMore  = 1       // KindUnitList answers, KindMap: more follows
	// Of a reader's request: it is refused if IO.Vid has become a snapshot.
	FlagWorking = FlagAgain // which only changes have
)

// IO is what a client asks of an object: KindRead, KindWrite, KindZero, KindTrim, KindFlush,
// KindExtents.
//
//	 0         8         16   20   24         32   36    40     48         72
//	┌─────────┬─────────┬────┬────┬──────────┬────┬─────┬──────┬──────────┬────────┐
//	│ key     │ gen     │ vid│ off│ sess gen │ len│ sum │ index│ once     │ crcs … │
//	└─────────┴─────────┴────┴────┴──────────┴────┴─────┴──────┴──────────┴────────┘
type IO struct {
	Key     uint64 // root<<32 | object index
	Gen     uint64 // of the vid (store rule 11)
	Vid     uint32
	Off     uint32   // bytes within the object
	SessGen uint64   // R14; 0: a reader without a session
	Len     uint32   // bytes
	Sum     uint32   // KindWrite whose range is not whole blocks: CRC-32C of the data
	Index   uint64   // map index this was made under: the primary waits until it has applied it
	Once    ChangeID // changes of a shared VDI, which are done once
	CRCs    []byte   // KindWrite of whole blocks: 4 bytes each, CRC-32C of each 4 KiB
}

const ioBytes = 48 + changeIDBytes

// ChangeID names a change of a VDI that has several writers. The change is done once, however often
// it is sent (invariant 7). Zero: the VDI has one writer, whose changes may be repeated until they
// are answered.
//
//	 0         8         16        24
//	┌─────────┬─────────┬─────────┐
//	│ sess    │ seq     │ low     │
//	└─────────┴─────────┴─────────┘
type ChangeID struct {
	Sess uint64 // number of the session it was first sent in
	Seq  uint64 // unique within the session, and rising
	// Low says that the session has the answers to all its changes of this group that come before,
	// and sends none of them again.
	Low uint64
}

const changeIDBytes = 24

func (m *ChangeID) Append(b []byte) []byte {
	return le.AppendUint64(le.AppendUint64(le.AppendUint64(b, m.Sess), m.Seq), m.Low)
}

func parseChangeID(b []byte) ChangeID {
	return ChangeID{le.Uint64(b), le.Uint64(b[8:]), le.Uint64(b[16:])}
}

func (m *IO) Append(b []byte) []byte {
	b = le.AppendUint64(b, m.Key)
	b = le.AppendUint64(b, m.Gen)
	b = le.AppendUint32(b, m.Vid)
	b = le.AppendUint32(b, m.Off)
	b = le.AppendUint64(b, m.SessGen)
	b = le.AppendUint32(b, m.Len)
	b = le.AppendUint32(b, m.Sum)
	b = le.AppendUint64(b, m.Index)
	b = m.Once.Append(b)
	return append(b, m.CRCs...)
}

func (m *IO) Parse(b []byte) error {
	if len(b) < ioBytes || (len(b)-ioBytes)%4 != 0 {
		return errShort
	}
	*m = IO{Key: le.Uint64(b), Gen: le.Uint64(b[8:]), Vid: le.Uint32(b[16:]), Off: le.Uint32(b[20:]), SessGen: le.Uint64(b[24:]),
		Len: le.Uint32(b[32:]), Sum: le.Uint32(b[36:]), Index: le.Uint64(b[40:]), Once: parseChangeID(b[48:]), CRCs: b[ioBytes:]}
	return nil
}

// Done answers a write: its number (R17), and the map index at which that holds.
type Done struct{ Term, LSN, Index uint64 }

func (m *Done) Append(b []byte) []byte {
	b = le.AppendUint64(b, m.Term)
	b = le.AppendUint64(b, m.LSN)
	return le.AppendUint64(b, m.Index)
}

func (m *Done) Parse(b []byte) error {
	if len(b) != 24 {
		return errShort
	}
	*m = Done{le.Uint64(b), le.Uint64(b[8:]), le.Uint64(b[16:])}
	return nil
}

// Moved answers with StatusNotPrimary, StatusReadOnly, StatusFenced: look again at a map of at
// least this index.
type Moved struct{ Index uint64 }

func (m *Moved) Append(b []byte) []byte { return le.AppendUint64(b, m.Index) }

func (m *Moved) Parse(b []byte) error {
	if len(b) != 8 {
		return errShort
	}
	m.Index = le.Uint64(b)
	return nil
}

// Extent is a run of blocks of one kind, in the answer to KindExtents.
type Extent struct {
	Blocks uint32
	State  uint8  // objstore.State
	Vid    uint32 // whose it is
}

const extentBytes = 9

func (m *Extent) Append(b []byte) []byte {
	b = le.AppendUint32(b, m.Blocks)
	b = append(b, m.State)
	return le.AppendUint32(b, m.Vid)
}

// EachExtent calls f for every extent in b.
func EachExtent(b []byte, f func(Extent)) error {
	if len(b)%extentBytes != 0 {
		return errShort
	}
	for ; len(b) > 0; b = b[extentBytes:] {
		f(Extent{le.Uint32(b), b[4], le.Uint32(b[5:])})
	}
	return nil
}

// VacantMost bounds the objects that KindVacant asks about. IO.Key is the first of them, IO.Len
// their number.
const VacantMost = 8192

// SetSince narrows KindVacant to the layers that are newer than an ancestor of the VDI: an object
// that has only older ones counts as vacant. It takes the place of the checksums.
func (m *IO) SetSince(vid uint32, gen uint64) {
	m.CRCs = le.AppendUint32(le.AppendUint64(nil, gen), vid)
}

// Since is what SetSince has set, or zero.
func (m *IO) Since() (vid uint32, gen uint64) {
	if len(m.CRCs) != 12 {
		return 0, 0
	}
	return le.Uint32(m.CRCs[8:]), le.Uint64(m.CRCs)
}

// Vacant answers KindVacant with a bit for each object: the node is primary of its group, and no
// version that the VDI sees has anything there.
//
//	 0         8
//	┌─────────┬────────┐
//	│ index   │ bits … │
//	└─────────┴────────┘
type Vacant struct {
	Index uint64 // of the newest map that the node may have judged by
	Bits  []byte // the lowest bit of the first byte is the first object's
}

// VacantBytes is how long Bits is for so many objects.
func VacantBytes(objects uint32) int { return int((uint64(objects) + 7) / 8) }

func (m *Vacant) Append(b []byte) []byte { return append(le.AppendUint64(b, m.Index), m.Bits...) }

func (m *Vacant) Parse(b []byte) error {
	if len(b) < 8 {
		return errShort
	}
	*m = Vacant{le.Uint64(b), b[8:]}
	return nil
}

// Relay wraps a client's request for a primary that the client cannot reach itself (R18).
type Relay struct {
	Kind   Kind
	Client string
	Epoch  uint64
	Meta   []byte
}

func (m *Relay) Append(b []byte) []byte {
	b = append(b, byte(m.Kind), byte(len(m.Client)))
	b = append(b, m.Client...)
	b = le.AppendUint64(b, m.Epoch)
	return append(b, m.Meta...)
}

func (m *Relay) Parse(b []byte) error {
	if len(b) < 2 || len(b) < 2+int(b[1])+8 {
		return errShort
	}
	n := 2 + int(b[1])
	*m = Relay{Kind: Kind(b[0]), Client: string(b[2:n]), Epoch: le.Uint64(b[n:]), Meta: b[n+8:]}
	return nil
}
