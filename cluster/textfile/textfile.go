// Package textfile reads small text files as editors and shells save them.
package textfile

import (
	"bytes"
	"regexp"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Decode returns a file's text as UTF-8, with "\n" for line ends and without byte-order marks.
// UTF-16 is recognized by its mark, or by a first character that is ASCII.
func Decode(b []byte) string {
	var fallback transform.Transformer = transform.Nop
	switch {
	case len(b) < 2 || (b[0] == 0) == (b[1] == 0):
	case b[1] == 0:
		fallback = unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM).NewDecoder()
	default:
		fallback = unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM).NewDecoder()
	}
	if decoded, _, err := transform.Bytes(unicode.BOMOverride(fallback), b); err == nil {
		b = decoded
	}
	b = bytes.ReplaceAll(b, []byte("\ufeff"), nil) // also inside, where files were joined
	return strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(b))
}

// assignment matches a shell's assignment. Its value begins with no "=": those end base64.
var assignment = regexp.MustCompile(`^(?:export\s+)?[A-Za-z_]\w*=([^=\s].*)$`)

// Value returns the one value that a decoded file holds, without the white space and quotes around
// it, and without a leading "NAME=" or "export NAME=".
func Value(text string) string {
	text = strings.TrimSpace(text)
	if found := assignment.FindStringSubmatch(text); found != nil {
		text = found[1]
	}
	if n := len(text); n >= 2 && text[0] == text[n-1] && (text[0] == '"' || text[0] == '\'') {
		text = text[1 : n-1]
	}
	return text
}
