package audit

import (
	"bytes"
	"encoding/json"

	"github.com/sheepdog-go/sheepdog/cluster/metafile"
)

// A line is a JSON object whose first member is the CRC-32C of the rest of the object, as package
// metafile writes it. Programs before release 0.4 ignore that member, and write lines without it:
//
//	{"crc32c":"5c1f0a9e","time":"2026-12-24T18:00:00Z","node":…}
//	{"time":"2026-12-24T18:00:00Z","node":…}
//
// JSON escapes the quotes in strings, so neither opening occurs within an entry. The parser uses
// that to find entries whose line breaks were destroyed.
var (
	sealedOpening   = []byte(`{"crc32c":"`)
	unsealedOpening = []byte(`{"time":"`)
)

// parseLines calls found for each intact entry of a file. It returns the numbers of the lines that
// hold anything else, counted from 1.
func parseLines(text []byte, found func(*Entry)) (damaged []int) {
	number := 0
	for line := range bytes.Lines(text) {
		number++
		if !parseLine(bytes.TrimSuffix(line, []byte("\n")), found) {
			damaged = append(damaged, number)
		}
	}
	return damaged
}

// parseLine calls found for each intact entry of a line, and reports whether that was all of it.
func parseLine(line []byte, found func(*Entry)) (intact bool) {
	if e := parseEntry(line); e != nil {
		found(e)
		return true
	}
	for len(line) > 0 {
		end := 1 + nextOpening(line[1:])
		var object json.RawMessage // without the garbage after it
		if json.NewDecoder(bytes.NewReader(line[:end])).Decode(&object) == nil {
			if e := parseEntry(object); e != nil {
				found(e)
			}
		}
		line = line[end:]
	}
	return false
}

// nextOpening returns the offset at which an entry begins, or len(text).
func nextOpening(text []byte) int {
	for i, c := range text {
		if c == '{' && (bytes.HasPrefix(text[i:], sealedOpening) || bytes.HasPrefix(text[i:], unsealedOpening)) {
			return i
		}
	}
	return len(text)
}

// parseEntry returns nil unless object is exactly one intact entry.
func parseEntry(object []byte) *Entry {
	if !bytes.HasPrefix(object, unsealedOpening) {
		var err error
		if object, err = metafile.Unseal(object); err != nil {
			return nil
		}
	}
	e := new(Entry)
	if json.Unmarshal(object, e) != nil {
		return nil
	}
	return e
}
