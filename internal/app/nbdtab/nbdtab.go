// Package nbdtab reads the table of what the services sheep-nbd@NAME serve. Each has one line:
//
//	NAME  VDI[:SNAPSHOT]  flags of sheep-nbd
//
// Words are divided by blanks; what follows a # at a word's beginning is a comment. The value of a
// flag may stand in quotes.
package nbdtab

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/textfile"
)

const (
	// File is the table of the services.
	File = "/etc/sheepdog/nbdtab"
	// SocketDir holds the sockets of services that have no line.
	SocketDir = "/run/sheep-nbd"

	// An empty file NAME+SUFFIX there gives such a service that option. libvirt's hook writes it.
	VhostSuffix  = ".vhost-user"
	DirectSuffix = ".direct"
)

// Line is one service. It has not been checked unless Find returned it.
type Line struct {
	Number int
	Name   string
	Words  []string // the VDI and the flags
}

// Table has the lines in their order.
type Table []Line

// Read reads a file.
func Read(file string) (Table, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	t, err := parse(f)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return t, nil
}

func parse(r io.Reader) (t Table, err error) {
	lines, err := textfile.Lines(r)
	for i, line := range lines {
		if words := split(line); len(words) > 0 {
			t = append(t, Line{i + 1, words[0], words[1:]})
		}
	}
	return t, err
}

// Find returns the line of a name, with or without systemd's escapes in either. Its error wraps
// fs.ErrNotExist if there is none. A mistake in another line does not matter.
func (t Table) Find(name string) (found Line, err error) {
	for _, l := range t {
		switch {
		case Unescape(l.Name) != Unescape(name):
			continue
		case len(l.Words) == 0 || strings.HasPrefix(l.Words[0], "-"):
			return Line{}, fmt.Errorf("line %d: no VDI after %s", l.Number, l.Name)
		case found.Number != 0:
			return Line{}, fmt.Errorf("line %d: a second line for %s", l.Number, l.Name)
		case l.Values("tab") != nil:
			return Line{}, fmt.Errorf("line %d: --tab within the table", l.Number)
		}
		found = l
	}
	if found.Number == 0 {
		err = fmt.Errorf("no line begins with '%s': %w", name, fs.ErrNotExist)
	}
	return found, err
}

// Values returns the values of the flags with these names.
func (l Line) Values(names ...string) (values []string) {
	for i, w := range l.Words {
		flag, value, joined := strings.Cut(w, "=")
		if !strings.HasPrefix(flag, "-") || !slices.Contains(names, strings.TrimLeft(flag, "-")) {
			continue
		}
		if !joined && i+1 < len(l.Words) {
			value = l.Words[i+1]
		}
		values = append(values, value)
	}
	return values
}

// Escape makes a name fit for a unit's name, as systemctl does when an operator types it.
func Escape(name string) string {
	var b strings.Builder
	for _, c := range []byte(name) {
		if c|0x20 >= 'a' && c|0x20 <= 'z' || strings.IndexByte("0123456789:_.-", c) >= 0 {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, `\x%02x`, c)
		}
	}
	return b.String()
}

var escaped = regexp.MustCompile(`\\x[[:xdigit:]]{2}`)

// Unescape reverses Escape.
func Unescape(instance string) string {
	return escaped.ReplaceAllStringFunc(instance, func(code string) string {
		c, _ := strconv.ParseUint(code[2:], 16, 8) // the pattern has checked it
		return string([]byte{byte(c)})
	})
}

// tabWord is a word of the table. The first alternatives are a value in quotes, alone or after an
// option's equals sign.
var tabWord = regexp.MustCompile(`^\s*(?:(-[-\w]+=)?(?:'([^']*)'|"([^"]*)")(?:\s|$)|(\S+))`)

// split returns the words of a line. The first two words are names, which may contain quotes.
func split(line string) (words []string) {
	for m := tabWord.FindStringSubmatch(line); m != nil && !strings.HasPrefix(m[4], "#"); m = tabWord.FindStringSubmatch(line) {
		word, taken := m[1]+m[2]+m[3]+m[4], m[0]
		if len(words) < 2 && m[4] == "" {
			word = strings.Fields(taken)[0]
			taken = taken[:strings.Index(taken, word)+len(word)]
		}
		words, line = append(words, word), line[len(taken):]
	}
	return words
}
