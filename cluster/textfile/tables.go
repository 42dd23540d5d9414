package textfile

import (
	"errors"
	"io"
	"strings"
)

// tableBytesMax keeps a wrong file, such as a disk image or a device, out of memory.
const tableBytesMax = 64 << 20

// Lines returns the lines of a table, as Decode gives them.
func Lines(r io.Reader) ([]string, error) {
	b, err := io.ReadAll(io.LimitReader(r, tableBytesMax+1))
	if err != nil {
		return nil, err
	}
	if len(b) > tableBytesMax {
		return nil, errors.New("it is larger than 64 MiB: check that it is the right file")
	}
	text := Decode(b)
	if strings.Contains(text, "\x00") {
		return nil, errors.New("it is no plain text: save it as UTF-8")
	}
	return strings.Split(text, "\n"), nil
}
