package wire

// A KindFlush with FlagPoll asks one primary to flush many groups, and a FlushPoll takes the place
// of the checksums in its IO. The answer has a bit for each group that is durable, as in
// FlushPoll.Groups.
const FlagPoll = FlagMark // which only reads have

// FlushPoll names groups of the pool that Header.Group is in.
//
//	 0         8
//	┌─────────┬──────────┐
//	│ terms   │ groups … │
//	└─────────┴──────────┘
type FlushPoll struct {
	// Terms is the digest of the groups' terms, as the client knows them, in the order of their
	// indexes. If the node's map gives another, it confirms none.
	Terms  uint64
	Groups GroupBits
}

// GroupBits has a bit for each index in a pool, the lowest bit of the first byte first.
type GroupBits []byte

// NewGroupBits returns an empty set. Its length is a multiple of 4, as IO requires.
func NewGroupBits(groups int) GroupBits { return make(GroupBits, (groups+31)/32*4) }

func (b GroupBits) Set(index int) { b[index/8] |= 1 << (index % 8) }

func (b GroupBits) Has(index int) bool { return index/8 < len(b) && b[index/8]>>(index%8)&1 != 0 }

// WithTerm adds the next term to a digest. Each step is a bijection, so one different term always
// changes the result.
func WithTerm(digest, term uint64) uint64 {
	digest = (digest ^ term) * 0x9e3779b97f4a7c15
	return digest ^ digest>>32
}

func (m *FlushPoll) Append(b []byte) []byte { return append(le.AppendUint64(b, m.Terms), m.Groups...) }

func (m *FlushPoll) Parse(b []byte) error {
	if len(b) < 8 {
		return errShort
	}
	*m = FlushPoll{le.Uint64(b), b[8:]}
	return nil
}
