package wire

// MapCheck asks a replica whether its map has reached Index (R27), and allows some entries that
// free or merge (R28): KindMapCheck.
//
//	 0         8
//	┌─────────┬─────────┐
//	│ index   │ heads … │
//	└─────────┴─────────┘
type MapCheck struct {
	Index uint64
	Heads []byte // of objstore entries without numbers
}

func (m *MapCheck) Append(b []byte) []byte { return append(le.AppendUint64(b, m.Index), m.Heads...) }

func (m *MapCheck) Parse(b []byte) error {
	if len(b) < 8 {
		return errShort
	}
	*m = MapCheck{le.Uint64(b), b[8:]}
	return nil
}
