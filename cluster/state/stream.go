package state

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
)

// A Map with a million VDIs takes 330 MB when it is encoded. So it is written and read a few VDIs
// at a time.

// noVDIs stands in the JSON of a Map for its VDIs. Quotes within strings are escaped, so it can be
// nothing else.
const noVDIs = `"vdis":null`

// vdisAtOnce is how many VDIs are encoded by one call.
const vdisAtOnce = 256

// WriteMap writes a Map, as for raft's snapshots.
func WriteMap(w io.Writer, m *Map) error {
	if n := needs(m); n > m.Level() {
		return fmt.Errorf("encode map: it has fields of level %d, the cluster is at %d", n, m.Level())
	}
	rest := *m
	rest.VDIs = nil
	b, err := encode("map", m.Level(), &rest)
	if err != nil {
		return err
	}
	before, after, _ := bytes.Cut(b, []byte(noVDIs))
	out := bufio.NewWriterSize(w, 64<<10)
	out.Write(before)
	if m.VDIs == nil {
		out.WriteString(noVDIs)
	} else if err := writeVDIs(out, m.VDIs); err != nil {
		return fmt.Errorf("encode map: %w", err)
	}
	out.Write(after)
	return out.Flush()
}

func writeVDIs(out *bufio.Writer, list []*VDI) error {
	out.WriteString(`"vdis":[`)
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	for i := 0; i < len(list); i += vdisAtOnce {
		b.Reset()
		if err := e.Encode(list[i:min(i+vdisAtOnce, len(list))]); err != nil {
			return err
		}
		if i > 0 {
			out.WriteByte(',')
		}
		if _, err := out.Write(b.Bytes()[1 : b.Len()-2]); err != nil { // without [ and ], newline
			return err
		}
	}
	out.WriteByte(']')
	return nil
}

// ReadMap reads what WriteMap wrote, to its end, checks that it makes sense, and derives what is
// not written.
func ReadMap(r io.Reader) (*Map, error) { return readMap(r, false) }

func readMap(r io.Reader, mayBeBrief bool) (*Map, error) {
	in := bufio.NewReaderSize(r, 64<<10)
	level, err := in.ReadByte()
	if errors.Is(err, io.EOF) {
		return nil, errors.New("decode map: it is empty")
	}
	if err != nil {
		return nil, fmt.Errorf("decode map: %w", err)
	}
	if err := checkLevel("map", int(level)); err != nil {
		return nil, err
	}
	m, err := readFields(in)
	if err != nil {
		return nil, fmt.Errorf("decode map: %w", err)
	}
	if n := needs(m); n > int(level) {
		return nil, fmt.Errorf("decode map: it is of level %d and has fields of level %d", level, n)
	}
	if m.Level() != int(level) {
		return nil, fmt.Errorf("decode map at index %d: written at level %d, it says %d", m.Index, level, m.Level())
	}
	m.groupless = mayBeBrief && m.Groups == nil
	if err := m.derive(); err != nil {
		return nil, fmt.Errorf("decode map at index %d: %w", m.Index, err)
	}
	return m, nil
}

// readFields reads the VDIs and the groups as they come, and all other fields at the end.
func readFields(in io.Reader) (*Map, error) {
	d := json.NewDecoder(in)
	d.DisallowUnknownFields()
	if err := delimiter(d, '{'); err != nil {
		return nil, err
	}
	rest := []byte{'{'}
	var list []*VDI
	var groups []*Group
	for d.More() {
		key, err := d.Token()
		if err != nil {
			return nil, err
		}
		if key == "vdis" && list == nil {
			if list, err = readVDIs(d); err != nil {
				return nil, err
			}
			continue
		}
		if key == "groups" && groups == nil {
			if err := d.Decode(&groups); err != nil {
				return nil, err
			}
			continue
		}
		var value json.RawMessage
		if err := d.Decode(&value); err != nil {
			return nil, err
		}
		name, err := json.Marshal(key)
		if err != nil {
			return nil, err
		}
		if len(rest) > 1 {
			rest = append(rest, ',')
		}
		rest = append(append(append(rest, name...), ':'), value...)
	}
	if err := delimiter(d, '}'); err != nil {
		return nil, err
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return nil, errors.New("something follows it")
	}
	m := new(Map)
	d = json.NewDecoder(bytes.NewReader(append(rest, '}')))
	d.DisallowUnknownFields()
	if err := d.Decode(m); err != nil {
		return nil, err
	}
	if list != nil && m.VDIs != nil {
		return nil, errors.New("it has two lists of VDIs")
	}
	if list != nil {
		m.VDIs = list
	}
	if m.Groups != nil {
		return nil, errors.New("it has two lists of groups")
	}
	m.Groups = groups
	return m, nil
}

func readVDIs(d *json.Decoder) (list []*VDI, err error) {
	t, err := d.Token()
	if err != nil || t == nil { // null
		return nil, err
	}
	if t != json.Delim('[') {
		return nil, errors.New("its VDIs are no list")
	}
	list = []*VDI{}
	for d.More() {
		var v *VDI
		if err := d.Decode(&v); err != nil {
			return nil, err
		}
		list = append(list, v)
	}
	return list, delimiter(d, ']')
}

func delimiter(d *json.Decoder, want json.Delim) error {
	t, err := d.Token()
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	if err == nil && t != want {
		err = fmt.Errorf("%v stands where %v belongs", t, want)
	}
	return err
}
