package manage

import (
	"cmp"
	"fmt"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Transfer is a family of disks whose number of copies is changing.
type Transfer struct {
	Name    string `json:"name"` // of its oldest disk; "": all are deleted
	From    int    `json:"from"` // copies
	To      int    `json:"to"`
	Groups  int    `json:"groups"`
	Done    int    `json:"done"`    // groups
	Waiting int    `json:"waiting"` // groups that cannot go on before more copies are in sync

	FromClass string `json:"fromClass,omitempty"` // absent: all drives
	ToClass   string `json:"toClass,omitempty"`

	FromEncoding Encoding `json:"fromEncoding,omitzero"`
	ToEncoding   Encoding `json:"toEncoding,omitzero"`
}

// Text says it in a line.
func (t Transfer) Text() string {
	text := fmt.Sprintf("%s from %s%s to %s%s, %d of %d groups are done", cmp.Or(t.Name, "a deleted VDI"),
		t.FromEncoding.Short(t.From), OnDrives(t.FromClass), t.ToEncoding.Short(t.To), OnDrives(t.ToClass), t.Done, t.Groups)
	if t.Waiting > 0 {
		text += fmt.Sprintf(", %d wait for copies that are not in sync", t.Waiting)
	}
	return text
}

// DescribeTransfer says how far a transfer is.
func DescribeTransfer(m *state.Map, t *state.Transfer) Transfer {
	d := Transfer{From: m.Pool(t.From).Copies, To: m.Pool(t.To).Copies, Groups: m.Pool(t.To).PGs, Done: t.Freed.Count()}
	d.FromClass, d.ToClass = m.Pool(t.From).Class, m.Pool(t.To).Class
	d.FromEncoding, d.ToEncoding = EncodingOf(m.Pool(t.From).Code), EncodingOf(m.Pool(t.To).Code)
	oldest := ^uint64(0)
	for _, v := range m.VDIs {
		if v.Root == t.Root && v.State != state.Deleted && v.Disk < oldest {
			d.Name, oldest = v.Name, v.Disk
		}
	}
	for i := range d.Groups {
		if !t.Switched.Has(i) && !m.MaySwitch(t, i) {
			d.Waiting++
		}
	}
	return d
}

// DefaultCopies is the number of copies that new disks get; 0 before the cluster is formatted.
func (st *Status) DefaultCopies() (copies int) {
	for _, p := range st.Pools {
		if p.Default {
			copies = p.Copies
		}
	}
	return copies
}

// DefaultClass is the class that new VDIs get; "": all drives.
func (st *Status) DefaultClass() string {
	for _, p := range st.Pools {
		if p.Default {
			return p.Class
		}
	}
	return ""
}

// DefaultEncoding is the encoding that new VDIs get.
func (st *Status) DefaultEncoding() Encoding {
	for _, p := range st.Pools {
		if p.Default {
			return p.Encoding
		}
	}
	return Encoding{}
}
