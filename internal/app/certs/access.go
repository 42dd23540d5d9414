package certs

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"unicode"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/textfile"
	"github.com/sheepdog-go/sheepdog/nbd"
)

// Access is the list of who may open what. What no line allows is denied.
//
//	# client      exports
//	web1          web1 web1:*
//	backup        *:*
//	*             public
//	"Web Server"  web2
//
// A client is the common name in its certificate, or * for anybody, also without one. In an
// export's name * stands for any characters, none included. web1:* is about the snapshots of the
// disk that has the name web1. What deleted disks left is deleted/web1/N:TAG once another disk has
// the name.
type Access struct{ lines []accessLine }

type accessLine struct {
	client  string
	exports []string
}

// ReadAccess reads the list from a file.
func ReadAccess(file string) (*Access, error) {
	text, err := readFile(file)
	if err != nil {
		return nil, fmt.Errorf("read the access list: %w", err)
	}
	a, err := parseAccess(bytes.NewReader(text))
	if err != nil {
		return nil, fmt.Errorf("read the access list %s: %w", file, err)
	}
	return a, nil
}

func parseAccess(r io.Reader) (*Access, error) {
	a := new(Access)
	lines, err := textfile.Lines(r)
	if err != nil {
		return nil, err
	}
	for i, line := range lines {
		n := i + 1
		words, err := words(line)
		switch {
		case err != nil:
			return nil, fmt.Errorf("line %d: %w", n, err)
		case len(words) == 0:
		case len(words) == 1:
			return nil, fmt.Errorf("line %d: no export is listed for client %s", n, words[0])
		default:
			a.lines = append(a.lines, accessLine{words[0], words[1:]})
		}
	}
	return a, nil
}

// words splits a line. One that has spaces in it begins and ends with a double quote.
func words(line string) (list []string, err error) {
	for {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			return list, nil
		}
		if line[0] == '"' {
			word, rest, ended := strings.Cut(line[1:], `"`)
			if !ended {
				return nil, fmt.Errorf("missing closing quote after %s", word)
			}
			list, line = append(list, word), rest
			continue
		}
		end := strings.IndexFunc(line, func(r rune) bool { return r == '#' || unicode.IsSpace(r) })
		if end < 0 {
			end = len(line)
		}
		list, line = append(list, line[:end]), line[end:]
	}
}

// Allows says whether a client may open an export.
func (a *Access) Allows(client, export string) bool {
	for _, l := range a.lines {
		if l.client != "*" && l.client != client {
			continue
		}
		for _, pattern := range l.exports {
			if state.Glob(pattern, export) {
				return true
			}
		}
	}
	return false
}

// named is a client that the list knows by name, "" if it is about anybody alone.
func (a *Access) named() string {
	for _, l := range a.lines {
		if l.client != "*" {
			return l.client
		}
	}
	return ""
}

// authorize is nbd.Config.Authorize.
func (a *Access) authorize(p nbd.Peer, export string) error {
	if client := p.CommonName(); !a.Allows(client, export) {
		if client == "" {
			client = "a client without a certificate"
		}
		return fmt.Errorf("%s may not open export %q: %w", client, export, fs.ErrPermission)
	}
	return nil
}
