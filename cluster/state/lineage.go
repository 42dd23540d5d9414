package state

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"time"
)

// Nodes that were restored from old images use raft's terms and indexes a second time, so these
// cannot tell two histories apart. From level 4 on, each leadership therefore draws a random number
// and puts it into its commands (docs/design/lineage.md).
//
//	index    1 … 40 │ 41 … 97 │ 98 … 130        this history
//	number     0    │  8f3a   │   c410
//	                │ 41 … 60 │ 61 … 75         one that was restored to index 60
//	                │  8f3a   │   27be

const (
	// LineageMax is how many marks a map keeps.
	LineageMax = 1024
	// lineageLevel is the first level whose commands have numbers.
	lineageLevel = 4
	recentMarks  = 16
)

// Mark is the beginning of one leadership's commands.
type Mark struct {
	After  uint64 `json:"after"`        // the index of the last command before them
	Number uint64 `json:"number"`       // 0 for the commands from below level 4
	At     int64  `json:"at,omitempty"` // Unix time of the first one, for people
}

// History identifies a sequence of commands by its last index and its newest marks. Below level 4
// it has no marks.
type History struct {
	Index uint64 `json:"index"`
	Marks []Mark `json:"marks,omitempty"`
}

// History returns the history that led to m.
func (m *Map) History() History { return History{m.Index, m.Lineage} }

// Then returns h continued by a command. number is its Command.Lineage.
func (h History) Then(index, number uint64, at time.Time) History {
	if number == 0 || number == h.Number() {
		return History{index, h.Marks}
	}
	marks := h.Tail(LineageMax - 1).Marks
	if len(marks) == 0 && h.Index > 0 {
		marks = []Mark{{}}
	}
	return History{index, append(slices.Clip(marks), Mark{h.Index, number, max(at.Unix(), 0)})}
}

// Tail returns h with only its newest n marks.
func (h History) Tail(n int) History { return History{h.Index, h.Marks[max(0, len(h.Marks)-n):]} }

// Recent is the tail that views and clients' requests carry, since these are sent often.
func (h History) Recent() History { return h.Tail(recentMarks) }

// Number is that of the last command.
func (h History) Number() uint64 { return h.MarkAt(h.Index).Number }

// Reaches reports whether the marks go back far enough to identify the command at index.
func (h History) Reaches(index uint64) bool { return len(h.Marks) == 0 || h.Marks[0].After < index }

// MarkAt returns the mark of the command at index. It is zero if no mark reaches it.
func (h History) MarkAt(index uint64) Mark {
	for _, k := range slices.Backward(h.Marks) {
		if k.After < index {
			return k
		}
	}
	return Mark{}
}

// Contains reports whether the last command of o is one of h. It is also true where the marks
// cannot tell: o is from below level 4, or ends before the oldest mark of h.
func (h History) Contains(o History) bool {
	return o.Number() == 0 || o.Index <= h.Index && !h.Conflicts(o)
}

// Conflicts reports whether neither history is a prefix of the other.
func (h History) Conflicts(o History) bool {
	end := min(h.Index, o.Index)
	return h.Reaches(end) && o.Reaches(end) && h.MarkAt(end).Number != o.MarkAt(end).Number
}

// Sign returns a copy of c that carries a leadership's number, if it may follow m with one. A
// command that raises the level gets none, because a refused one leaves no trace in the map.
func (m *Map) Sign(c *Command, number uint64) *Command {
	signed := *c
	if signed.Lineage = 0; m.AtLevel(lineageLevel) && c.raises() <= m.Level() {
		signed.Lineage = number
	}
	return &signed
}

// LineageOf returns Command.Lineage of an encoded command without decoding it. It relies on the
// field being the first one.
func LineageOf(encoded []byte) uint64 {
	rest, ok := bytes.CutPrefix(encoded[min(1, len(encoded)):], []byte(`{"lineage":`))
	if !ok {
		return 0
	}
	digits, _, _ := bytes.Cut(rest, []byte(","))
	number, err := strconv.ParseUint(string(digits), 10, 64)
	if err != nil {
		return 0
	}
	return number
}

// lineageWith returns Map.Lineage after a command, whatever the command's outcome is.
func (m *Map) lineageWith(index uint64, c *Command) []Mark {
	if !m.AtLevel(lineageLevel) {
		return nil
	}
	return m.History().Then(index, c.Lineage, normal(c.Time)).Marks
}

// Check returns an error unless the marks are in order, and precede the last command.
func (h History) Check() error {
	if len(h.Marks) > LineageMax {
		return fmt.Errorf("the lineage has %d marks, and the limit is %d", len(h.Marks), LineageMax)
	}
	for i, k := range h.Marks {
		if k.After >= h.Index || i > 0 && k.After <= h.Marks[i-1].After {
			return fmt.Errorf("mark %d of the lineage, after index %d, is out of order", i, k.After)
		}
	}
	return nil
}
