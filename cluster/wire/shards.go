package wire

// Shard names a shard within the frame's group.
//
//	0       8        16      24      28      29        30
//	┌───────┬────────┬───────┬───────┬───────┬─────────┐
//	│ key   │ term   │ n     │ size  │ index │ corrupt │
//	└───────┴────────┴───────┴───────┴───────┴─────────┘
type Shard struct {
	Key, Term, N uint64
	Size         uint32
	Index        uint8
	Corrupt      bool // only in the answer to KindShardList
}

const shardBytes = 30

func (m *Shard) Append(b []byte) []byte {
	b = le.AppendUint64(le.AppendUint64(le.AppendUint64(b, m.Key), m.Term), m.N)
	b = append(le.AppendUint32(b, m.Size), m.Index, 0)
	if m.Corrupt {
		b[len(b)-1] = 1
	}
	return b
}

func (m *Shard) Parse(b []byte) error {
	if len(b) != shardBytes {
		return errShort
	}
	*m = Shard{le.Uint64(b), le.Uint64(b[8:]), le.Uint64(b[16:]), le.Uint32(b[24:]), b[28], b[29] != 0}
	return nil
}

// appendShards appends a list of shards.
func appendShards(b []byte, list []Shard) []byte {
	for i := range list {
		b = list[i].Append(b)
	}
	return b
}

// ParseShards reads what appendShards wrote.
func ParseShards(b []byte) ([]Shard, error) {
	if len(b)%shardBytes != 0 {
		return nil, errShort
	}
	list := make([]Shard, len(b)/shardBytes)
	for i := range list {
		if err := list[i].Parse(b[i*shardBytes:][:shardBytes]); err != nil {
			return nil, err
		}
	}
	return list, nil
}

// ShardRead is KindShardRead.
//
//	0       30       34       38
//	┌───────┬────────┬────────┐
//	│ shard │ offset │ length │
//	└───────┴────────┴────────┘
type ShardRead struct {
	Shard    Shard
	Off, Len uint32
}

func (m *ShardRead) Append(b []byte) []byte {
	return le.AppendUint32(le.AppendUint32(m.Shard.Append(b), m.Off), m.Len)
}

func (m *ShardRead) Parse(b []byte) error {
	if len(b) != shardBytes+8 {
		return errShort
	}
	m.Off, m.Len = le.Uint32(b[shardBytes:]), le.Uint32(b[shardBytes+4:])
	return m.Shard.Parse(b[:shardBytes])
}

// ShardOrder is what a primary sends with KindShardPut, KindShardVerify (one shard each),
// KindShardDelete (any number) and KindShardList (none).
//
//	0       8            16      24
//	┌───────┬────────────┬───────┬──────────┐
//	│ index │ holders at │ hash  │ shards … │
//	└───────┴────────────┴───────┴──────────┘
type ShardOrder struct {
	Index     uint64 // of the primary's map; the holder's must have reached it
	HoldersAt uint64 // the group's, in that map; the holder's must be the same
	Hash      uint64 // of the shard that is put or verified
	Shards    []Shard
}

func (m *ShardOrder) Append(b []byte) []byte {
	b = le.AppendUint64(le.AppendUint64(le.AppendUint64(b, m.Index), m.HoldersAt), m.Hash)
	return appendShards(b, m.Shards)
}

func (m *ShardOrder) Parse(b []byte) (err error) {
	if len(b) < 24 {
		return errShort
	}
	*m = ShardOrder{Index: le.Uint64(b), HoldersAt: le.Uint64(b[8:]), Hash: le.Uint64(b[16:])}
	m.Shards, err = ParseShards(b[24:])
	return err
}

// Flags of KindShardPut.
const (
	// FlagRebuilt marks a shard of an existing stripe. It may replace a corrupt file, and it stops
	// at the fill limit (R33).
	FlagRebuilt = 1
	// FlagUrgent lets a rebuilt shard go beyond the fill limit, as an urgent copy does. It lets a
	// new shard use the holder's reserve, because it replaces a larger one.
	FlagUrgent = 2
)

// FilledAnswer is the meta with which a holder at the fill limit acknowledges a new shard. Older
// programs send none and ignore it.
func FilledAnswer() []byte { return []byte{1} }

// HolderFilled reports whether meta is FilledAnswer.
func HolderFilled(meta []byte) bool { return len(meta) > 0 && meta[0]&1 != 0 }

// FlagSummary is a flag of KindShardList. The answer is a ShardSummary.
const FlagSummary = 1

// ShardSummary stands for a holder's list of a group's shards: see shard.Summary.
//
//	0        4         8         16       24
//	┌────────┬─────────┬─────────┬────────┐
//	│ shards │ corrupt │ stripes │ places │
//	└────────┴─────────┴─────────┴────────┘
type ShardSummary struct {
	Shards, Corrupt uint32
	Stripes, Places uint64
}

func (m *ShardSummary) Append(b []byte) []byte {
	b = le.AppendUint32(le.AppendUint32(b, m.Shards), m.Corrupt)
	return le.AppendUint64(le.AppendUint64(b, m.Stripes), m.Places)
}

func (m *ShardSummary) Parse(b []byte) error {
	if len(b) != 24 {
		return errShort
	}
	*m = ShardSummary{le.Uint32(b), le.Uint32(b[4:]), le.Uint64(b[8:]), le.Uint64(b[16:])}
	return nil
}

// ShardNotice asks a group's primary to look at the shards of a node: KindShardNotice.
//
//	0       4            12
//	┌───────┬────────────┬────────────┐
//	│ node  │ holders at │ suspects … │
//	└───────┴────────────┴────────────┘
type ShardNotice struct {
	Node      uint32
	HoldersAt uint64  // the group's, in the sender's map
	Suspects  []Shard // to be verified on their holders
}

func (m *ShardNotice) Append(b []byte) []byte {
	return appendShards(le.AppendUint64(le.AppendUint32(b, m.Node), m.HoldersAt), m.Suspects)
}

func (m *ShardNotice) Parse(b []byte) (err error) {
	if len(b) < 12 {
		return errShort
	}
	m.Node, m.HoldersAt = le.Uint32(b), le.Uint64(b[4:])
	m.Suspects, err = ParseShards(b[12:])
	return err
}
