package wire

import (
	"bytes"
	"encoding/json"
	"fmt"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Watch is the body of KindWatch. It describes the map that the client has already, and is empty or
// zero if the client has none.
//
//	0       8
//	┌───────┬─────────┬───┬───────────────┐
//	│ index │ cluster │ 0 │ marks in JSON │
//	└───────┴─────────┴───┴───────────────┘
//
// It ends after the cluster if the map has no marks.
type Watch struct {
	Cluster string
	History state.History
}

func (m *Watch) Append(b []byte) []byte {
	b = append(le.AppendUint64(b, m.History.Index), m.Cluster...)
	if len(m.History.Marks) == 0 {
		return b
	}
	marks, _ := json.Marshal(m.History.Marks) // they hold only numbers
	return append(append(b, 0), marks...)
}

func (m *Watch) Parse(b []byte) error {
	if *m = (Watch{}); len(b) < 8 {
		return nil
	}
	cluster, marks, ok := bytes.Cut(b[8:], []byte{0})
	m.Cluster, m.History.Index = string(cluster), le.Uint64(b)
	if !ok {
		return nil
	}
	if err := json.Unmarshal(marks, &m.History.Marks); err != nil {
		return fmt.Errorf("decode the lineage of a watch request: %w", err)
	}
	return m.History.Check()
}
