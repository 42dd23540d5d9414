package wire

// UnitList asks a replica for its objects, in the order of their keys: KindUnitList.
//
//	0         8         16
//	┌─────────┬─────────┐
//	│ after   │ since   │
//	└─────────┴─────────┘
type UnitList struct {
	After uint64 // the last key that was listed; 0: begin
	Since uint64 // only what a later entry than this one changed (LSN)
}

func (m *UnitList) Append(b []byte) []byte {
	return le.AppendUint64(le.AppendUint64(b, m.After), m.Since)
}

func (m *UnitList) Parse(b []byte) error {
	if len(b) != 16 {
		return errShort
	}
	*m = UnitList{le.Uint64(b), le.Uint64(b[8:])}
	return nil
}

// UnitVersion is an object and the number of the last entry that changed it.
type UnitVersion struct {
	Key     uint64
	Version Number
}

const unitVersionBytes = 24

// UnitPart asks for some layers of an object. The answer's FlagMore says that others follow
// behind its last one.
//
//	0     8       12   16      24       28
//	┌─────┬───────┬────┬───────┬────────┬───────┐
//	│ key │ after │ to │ since │ blocks │ flags │
//	└─────┴───────┴────┴───────┴────────┴───────┘
type UnitPart struct {
	Key       uint64
	After, To uint32 // vids
	Since     uint64 // layers that no later entry than this one changed are named alone (LSN)
	Blocks    uint32 // that are described at most, but for the last layer
	Flags     uint32 // 1: also of an object of which only a part has come; 2: with ages
}

const unitPartBytes = 32

func (m *UnitPart) Append(b []byte) []byte {
	b = le.AppendUint64(b, m.Key)
	b = le.AppendUint32(le.AppendUint32(b, m.After), m.To)
	b = le.AppendUint64(b, m.Since)
	return le.AppendUint32(le.AppendUint32(b, m.Blocks), m.Flags)
}

func (m *UnitPart) Parse(b []byte) error {
	if len(b) != unitPartBytes {
		return errShort
	}
	*m = UnitPart{le.Uint64(b), le.Uint32(b[8:]), le.Uint32(b[12:]), le.Uint64(b[16:]), le.Uint32(b[24:]), le.Uint32(b[28:])}
	return nil
}

func (m *UnitVersion) Append(b []byte) []byte { return m.Version.Append(le.AppendUint64(b, m.Key)) }

// EachUnitVersion calls f for every object in b.
func EachUnitVersion(b []byte, f func(UnitVersion)) error {
	if len(b)%unitVersionBytes != 0 {
		return errShort
	}
	for ; len(b) > 0; b = b[unitVersionBytes:] {
		f(UnitVersion{le.Uint64(b), Number{le.Uint64(b[8:]), le.Uint64(b[16:])}})
	}
	return nil
}

// CopyItem is one block of KindCopyData; the frame's data holds the blocks in the same order.
type CopyItem struct {
	Vid   uint32
	Block uint16
	CRC   uint32
}

const copyItemBytes = 10

// AppendCopyData begins the meta of KindCopyData.
func AppendCopyData(b []byte, key uint64) []byte { return le.AppendUint64(b, key) }

func (m *CopyItem) Append(b []byte) []byte {
	b = le.AppendUint32(b, m.Vid)
	b = le.AppendUint16(b, m.Block)
	return le.AppendUint32(b, m.CRC)
}

// EachCopyItem splits the meta of KindCopyData.
func EachCopyItem(b []byte, f func(CopyItem) error) (key uint64, err error) {
	if len(b) < 8 || (len(b)-8)%copyItemBytes != 0 {
		return 0, errShort
	}
	key = le.Uint64(b)
	for b = b[8:]; len(b) > 0; b = b[copyItemBytes:] {
		if err := f(CopyItem{le.Uint32(b), le.Uint16(b[4:]), le.Uint32(b[6:])}); err != nil {
			return key, err
		}
	}
	return key, nil
}

// SyncEnd ends a resync: the last number of the primary's stream and its term history.
type SyncEnd struct {
	Last  Number
	Terms []Number
}

func (m *SyncEnd) Append(b []byte) []byte {
	b = m.Last.Append(b)
	for i := range m.Terms {
		b = m.Terms[i].Append(b)
	}
	return b
}

func (m *SyncEnd) Parse(b []byte) error {
	if len(b) < 16 || len(b)%16 != 0 {
		return errShort
	}
	list := parseNumbers(b)
	m.Last, m.Terms = list[0], list[1:]
	return nil
}

// OnceDone is a change of a shared VDI that is numbered, and that its client may send again: what a
// replica has to know that did not see its entries.
type OnceDone struct {
	Once ChangeID // Low: the highest known of the session
	LSN  uint64   // of its last entry
	// Part of that entry.
	Part Part
}

const onceDoneBytes = changeIDBytes + 9

func (m *OnceDone) Append(b []byte) []byte {
	return append(le.AppendUint64(m.Once.Append(b), m.LSN), byte(m.Part))
}

// EachOnceDone calls f for every change in b.
func EachOnceDone(b []byte, f func(OnceDone)) error {
	if len(b)%onceDoneBytes != 0 {
		return errShort
	}
	for ; len(b) > 0; b = b[onceDoneBytes:] {
		f(OnceDone{parseChangeID(b), le.Uint64(b[changeIDBytes:]), Part(b[onceDoneBytes-1])})
	}
	return nil
}
