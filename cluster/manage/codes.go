package manage

import (
	"context"
	"io/fs"
	"net/http"
	"net/url"
	"slices"
	"strconv"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Encoding says how a VDI or a pool stores data at rest. The zero value is plain copies.
type Encoding struct {
	Code     string `json:"code,omitempty" description:"the erasure code K:M; copies is then M+1, the copies of new data"`
	Compress bool   `json:"compress,omitempty"`
}

// EncodingOf describes a pool's code.
func EncodingOf(c state.Coding) Encoding { return Encoding{c.Erasure(), c.Compress} }

// NextEncoding is the encoding that a VDI is changing to, or nil.
func NextEncoding(m *state.Map, v *state.VDI) *Encoding {
	if next := EncodingOf(m.Destination(v).Code); next != EncodingOf(m.Pool(v.Pool).Code) {
		return &next
	}
	return nil
}

func (e Encoding) layout(copies int) state.Layout {
	code, _ := state.ParseCoding(e.Code) // no shards if there is no erasure code
	code.Compress = e.Compress
	return state.Layout{}.With(copies, &code, "")
}

// Redundancy describes so many copies with this encoding: "3 copies", "3 compressed copies" or
// "code 4:2".
func (e Encoding) Redundancy(copies int) string { return e.layout(copies).Redundancy() }

// Short is Redundancy for a column or a line that is headed "Copies".
func (e Encoding) Short(copies int) string {
	switch {
	case e.Code != "" && e.Compress:
		return e.Code
	case e.Code != "":
		return e.Code + " uncompressed"
	case e.Compress:
		return strconv.Itoa(copies) + " compressed"
	}
	return strconv.Itoa(copies)
}

// CodingOf turns the fields copies, code and compress of a request into the Code of a command. An
// erasure code compresses unless compress is false.
func CodingOf(copies int, code string, compress *bool) (*state.Coding, error) {
	if code == "" && compress == nil {
		return nil, nil
	}
	var c state.Coding
	if code != "" {
		var err error
		if c, err = state.ParseCoding(code); err != nil {
			return nil, malformed(err)
		}
		if copies != 0 && copies != c.Parity+1 {
			return nil, Malformed("code %s keeps %d copies of new data: leave out the number of copies", code, c.Parity+1)
		}
	}
	if compress != nil {
		c.Compress = *compress
	}
	if code == "" && !c.Compress && copies > 0 {
		return nil, nil // plain copies, which every level has
	}
	return &c, nil
}

// HasCodes reports whether a pool has an erasure code or compression.
func HasCodes(m *state.Map) bool {
	return slices.ContainsFunc(m.Pools, func(p *state.Pool) bool { return p.Code.Encodes() })
}

// Footprint is the space that the blocks of a VDI take.
type Footprint struct {
	Stored   uint64 `json:"stored" description:"bytes of its blocks on all drives: with copies and parity, after compression"`
	ToEncode uint64 `json:"toEncode,omitempty" description:"bytes of one copy that wait to be encoded"`
	Zeroed   uint64 `json:"zeroed,omitempty" description:"bytes that were trimmed or zeroed, and take no space"`
}

// Plus is the sum of two footprints.
func (f Footprint) Plus(o Footprint) Footprint {
	return Footprint{f.Stored + o.Stored, f.ToEncode + o.ToEncode, f.Zeroed + o.Zeroed}
}

// Footprints are the footprints of VDIs by vid.
type Footprints map[uint32]Footprint

// Footprints requests the footprints in the groups that the node is primary of, or in all.
func (c *Client) Footprints(ctx context.Context, all bool) (Footprints, error) {
	path := "/v1/footprints"
	if all {
		path += "?all=1"
	}
	return fetch[Footprints](ctx, c, http.MethodGet, path, nil)
}

// FootprintsOf returns the footprints that go with the usage of the whole cluster. It asks the
// nodes only if a pool has a code.
func (m *Manager) FootprintsOf(ctx context.Context, now *state.Map, usage Usage) (Footprints, error) {
	if HasCodes(now) {
		return m.Reports.Footprints(ctx, true)
	}
	all := Footprints{}
	for vid, bytes := range usage {
		if v := now.VDI(vid); v != nil {
			all[vid] = Footprint{Stored: bytes * uint64(now.CopiesOf(v))}
		}
	}
	return all, nil
}

// KnownFootprints is FootprintsOf for the result of KnownUsage; nil if a part is missing.
func (m *Manager) KnownFootprints(ctx context.Context, now *state.Map, usage Usage) Footprints {
	if usage == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, usageTimeout)
	defer cancel()
	if all, err := m.FootprintsOf(ctx, now, usage); err == nil {
		return all
	}
	return nil
}

// ByName sums up the footprints of VDIs and their snapshots.
func (all Footprints) ByName(m *state.Map) map[string]Footprint {
	sums := map[string]Footprint{}
	for vid, f := range all {
		if v := m.VDI(vid); v != nil && v.State != state.Deleted {
			sums[v.Name] = sums[v.Name].Plus(f)
		}
	}
	return sums
}

// AddTo completes VDIs of m with their footprints, unless all is nil.
func (all Footprints) AddTo(m *state.Map, list []VDI) []VDI {
	if all == nil {
		return list
	}
	sums := all.ByName(m)
	for i := range list {
		f := sums[list[i].Name]
		list[i].Stored, list[i].ToEncode = &f.Stored, f.ToEncode
	}
	return list
}

// Reasons of CompactVDI's errors.
const (
	// PlainCopies is a VDI that has neither an erasure code nor compression.
	PlainCopies Reason = "plain-copies"
	// CannotEncode is a group that cannot encode now.
	CannotEncode Reason = "cannot-encode"
)

// CompactVDI encodes the data of a VDI, its snapshots and their clones now, and waits for that.
// What guests write meanwhile may be left. If ctx ends, the cluster encodes the rest in its time.
func (c *Client) CompactVDI(ctx context.Context, r VDIRequest) (v VDI, err error) {
	err = c.sendingIfMatch(c.preconditions).Stream(ctx, c.Observer, http.MethodPost, "/v1/vdis/"+url.PathEscape(r.Name)+"/compact", struct{}{}, &v)
	return v, err
}

// Compactable finds a VDI that has an erasure code or compression, or is about to get one.
func (m *Manager) Compactable(ctx context.Context, name string) (*state.VDI, error) {
	now, v, err := m.Find(ctx, name, "")
	if err == nil && !now.Destination(v).Code.Encodes() {
		err = Refuse(fs.ErrInvalid, PlainCopies, "VDI %s has neither an erasure code nor compression", name)
	}
	return v, err
}
