package state

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
)

// Commands and Maps are written as one byte, the cluster's level, followed by JSON. They are small
// and few, and a person must be able to read them when something went wrong.
//
//	┌────────┬──────────────┐
//	│ 1 byte │ JSON         │
//	│ level  │ of the value │
//	└────────┴──────────────┘
//
// A program refuses a level above its own, and a field that it does not know at that level. If a
// node skipped what it does not understand, its map would differ from its peers'. So once the
// cluster's level is raised, older programs refuse every command and map.

// EncodeCommand writes a command for the node that is to propose it, at the lowest level that has
// its fields.
func EncodeCommand(c *Command) ([]byte, error) { return encode("command", needs(c), c) }

// EncodeCommand writes a command as it goes into raft's log after m. One that needs a higher level
// is refused with an *Error.
func (m *Map) EncodeCommand(c *Command) ([]byte, error) {
	level := m.levelOf(c)
	if n := max(needs(c), c.Set.level(), c.SetVDI.level()); n > level {
		return nil, refuse(Invalid, "this needs level %d and the cluster is at %d: `sheep cluster upgrade` raises it", n, level)
	}
	return encode("command", level, c)
}

// DecodeCommand reads what EncodeCommand wrote.
func DecodeCommand(b []byte) (*Command, error) {
	c := new(Command)
	if err := decode("command", b, c); err != nil {
		return nil, err
	}
	return c, nil
}

// EncodeMap is what WriteMap writes.
func EncodeMap(m *Map) ([]byte, error) {
	var b bytes.Buffer
	err := WriteMap(&b, m)
	return b.Bytes(), err
}

// DecodeMap is ReadMap.
func DecodeMap(b []byte) (*Map, error) { return ReadMap(bytes.NewReader(b)) }

func encode(what string, level int, v any) ([]byte, error) {
	if level > NewestLevel {
		return nil, fmt.Errorf("encode %s: no level %d, this program supports up to %d", what, level, NewestLevel)
	}
	b := bytes.NewBuffer([]byte{byte(level)})
	w := json.NewEncoder(b)
	w.SetEscapeHTML(false)
	if err := w.Encode(v); err != nil {
		return nil, fmt.Errorf("encode %s: %w", what, err)
	}
	return b.Bytes(), nil
}

func decode(what string, b []byte, v any) error {
	if len(b) == 0 {
		return fmt.Errorf("decode %s: it is empty", what)
	}
	level := int(b[0])
	if err := checkLevel(what, level); err != nil {
		return err
	}
	r := json.NewDecoder(bytes.NewReader(b[1:]))
	r.DisallowUnknownFields()
	if err := r.Decode(v); err != nil {
		return fmt.Errorf("decode %s: %w", what, err)
	}
	if _, err := r.Token(); !errors.Is(err, io.EOF) {
		return fmt.Errorf("decode %s: something follows it", what)
	}
	if n := needs(v); n > level {
		return fmt.Errorf("decode %s: it is of level %d and has fields of level %d", what, level, n)
	}
	return nil
}

func checkLevel(what string, level int) error {
	if level > NewestLevel {
		return fmt.Errorf("decode %s: it is of level %d, but this program supports up to %d: %w", what, level, NewestLevel, ErrNewer)
	}
	if level == 0 {
		return fmt.Errorf("decode %s: level 0 does not exist", what)
	}
	return nil
}
