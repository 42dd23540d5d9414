package wire

// Offer tells a primary of an outdated copy that its node is about to delete: KindOffer.
//
//	 0  node      u32
//	 4  token     u64   names the copy in the primary's questions
//	12  position
type Offer struct {
	Node     uint32
	Token    uint64
	Position Position
}

const offerHead = 12

func (m *Offer) Append(b []byte) []byte {
	return m.Position.Append(le.AppendUint64(le.AppendUint32(b, m.Node), m.Token))
}

func (m *Offer) Parse(b []byte) error {
	if len(b) < offerHead {
		return errShort
	}
	m.Node, m.Token = le.Uint32(b), le.Uint64(b[4:])
	return m.Position.Parse(b[offerHead:])
}
