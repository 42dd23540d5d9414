package textfile

import (
	"bufio"
	"bytes"
	"errors"
	"io"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

const lineMax = 64 << 10

// Lines scans a table line by line, as UTF-8 without a byte-order mark. UTF-16 is understood where
// the file begins with its mark.
func Lines(r io.Reader) *bufio.Scanner {
	lines := bufio.NewScanner(transform.NewReader(r, unicode.BOMOverride(transform.Nop)))
	lines.Buffer(nil, lineMax)
	lines.Split(func(data []byte, end bool) (int, []byte, error) {
		n, line, err := bufio.ScanLines(data, end)
		if bytes.IndexByte(line, 0) >= 0 {
			return 0, nil, errors.New("it is no plain text: save it as UTF-8")
		}
		if bytes.IndexByte(bytes.TrimRight(line, "\r"), '\r') >= 0 { // or all lines would pass for one
			return 0, nil, errors.New("its lines end with CR alone: save it with LF or CRLF")
		}
		return n, line, err
	})
	return lines
}
