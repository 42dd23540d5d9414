package archive

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"
)

// Part selects one of several shares of an archive's data. A file or a pack belongs to the same
// share as long as it exists, so the parts of successive days add up to everything. The zero value
// selects all data.
type Part struct{ Number, Of uint32 }

// ParsePart parses "3/30". A number above the count starts again at 1, so that it can be a date.
func ParsePart(text string) (Part, error) {
	first, second, _ := strings.Cut(text, "/")
	number, err1 := strconv.ParseUint(first, 10, 32)
	of, err2 := strconv.ParseUint(second, 10, 32)
	if err1 != nil || err2 != nil || number == 0 || of == 0 {
		return Part{}, fmt.Errorf("invalid part '%s': write it like 1/30, for the first of 30 parts", text)
	}
	return Part{uint32((number-1)%of + 1), uint32(of)}, nil
}

func (p Part) has(name string) bool {
	if p.Of <= 1 {
		return true
	}
	sum := sha256.Sum256([]byte(name))
	return binary.LittleEndian.Uint32(sum[:])%p.Of+1 == p.Number
}
