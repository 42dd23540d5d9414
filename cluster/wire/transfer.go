package wire

// Transfer carries a family's objects from the primary of one group to the primary of another:
// KindTransfer (R25). The header names the receiving group and its term.
//
//	 0         8         16        24     28     32
//	┌─────────┬─────────┬─────────┬──────┬──────┬─────────┐
//	│ id      │ term    │ try     │ root │ step │ heads … │
//	└─────────┴─────────┴─────────┴──────┴──────┴─────────┘
type Transfer struct {
	Attempt Attempt
	Root    uint32
	Step    TransferStep
	Heads   []byte // of objstore entries without numbers; the frame's data are theirs, in order
}

// Attempt names one try to copy a group's share of a family. Later ones are greater, field by
// field.
type Attempt struct {
	ID   uint64 // of the state.Transfer
	Term uint64 // of the sending group
	Try  uint64 // counted by the sender
}

// TransferStep is what the receiver shall do.
type TransferStep uint32

const (
	TransferBegin   TransferStep = iota // refuse earlier attempts, and delete what they brought
	TransferEntries                     // number and commit the entries
	TransferFlush                       // make everything durable
)

const transferBytes = 32

func (m *Transfer) Append(b []byte) []byte {
	b = le.AppendUint64(b, m.Attempt.ID)
	b = le.AppendUint64(b, m.Attempt.Term)
	b = le.AppendUint64(b, m.Attempt.Try)
	b = le.AppendUint32(b, m.Root)
	b = le.AppendUint32(b, uint32(m.Step))
	return append(b, m.Heads...)
}

func (m *Transfer) Parse(b []byte) error {
	if len(b) < transferBytes {
		return errShort
	}
	*m = Transfer{Attempt{le.Uint64(b), le.Uint64(b[8:]), le.Uint64(b[16:])}, le.Uint32(b[24:]), TransferStep(le.Uint32(b[28:])), b[transferBytes:]}
	return nil
}
