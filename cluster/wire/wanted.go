package wire

// Wanted is an object of a fill that a request waits for. The answer to KindWanted is a list of
// them.
//
//	 0         8     12      16
//	┌─────────┬─────┬───────┐
//	│ gen     │ vid │ index │
//	└─────────┴─────┴───────┘
type Wanted struct {
	Gen   uint64
	Vid   uint32 // of the fill
	Index uint32 // of the object
}

const wantedBytes = 16

func (m *Wanted) Append(b []byte) []byte {
	return le.AppendUint32(le.AppendUint32(le.AppendUint64(b, m.Gen), m.Vid), m.Index)
}

// EachWanted calls f for every object in b.
func EachWanted(b []byte, f func(Wanted)) error {
	if len(b)%wantedBytes != 0 {
		return errShort
	}
	for ; len(b) > 0; b = b[wantedBytes:] {
		f(Wanted{le.Uint64(b), le.Uint32(b[8:]), le.Uint32(b[12:])})
	}
	return nil
}
