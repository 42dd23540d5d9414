package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/user"
	"regexp"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/textfile"
	"github.com/sheepdog-go/sheepdog/internal/cli/cmdline"
)

// A table of what is served, for service managers. One line each:
//
//	NAME  VDI[:SNAPSHOT]  flags of sheep-nbd
//
// Words are divided by blanks; what follows a # at a word's beginning is a comment. The value of a
// flag may stand in quotes.
const defaultTab = "/etc/sheepdog/nbdtab"

func tabFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "tab", Usage: "serve the table's entry for `NAME`; without an entry, serve the VDI NAME at " + socketDir + "/NAME.sock"},
		&cli.StringFlag{Name: "tab-file", Value: defaultTab, Usage: "the table; if it is named here, it must have the entry"},
	}
}

// runTab runs the line that --tab names.
func runTab(c *cli.Context, out, errs io.Writer) error {
	if c.NArg() > 0 || c.NumFlags() != 1 && !(c.NumFlags() == 2 && c.IsSet("tab-file")) {
		return usageError{fmt.Errorf("--tab can only be used with --tab-file: all other options come from the table")}
	}
	file := c.String("tab-file")
	words, err := readTab(file, c.String("tab"))
	if errors.Is(err, fs.ErrNotExist) && !c.IsSet("tab-file") {
		words, err = defaultLine(c.String("tab"))
	}
	if err != nil {
		return err
	}
	app := newApp(out, errs)
	err = app.RunContext(c.Context, cmdline.Reorder(app, append([]string{"sheep-nbd"}, words...)))
	var usage usageError
	if errors.As(err, &usage) {
		return usageError{fmt.Errorf("%s: the line of %s: %w", file, c.String("tab"), err)}
	}
	return err
}

// readTab returns the line of a name. A missing file or line is fs.ErrNotExist.
func readTab(file, name string) ([]string, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, fmt.Errorf("read the table: %w", err)
	}
	defer f.Close()
	words, err := findInTab(f, name)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return words, nil
}

// socketDir holds the sockets of services that have no line in the table.
const socketDir = "/run/sheep-nbd"

// defaultLine serves the VDI of a name at a socket of that name. The group kvm may connect, since
// libvirt's QEMU belongs to it. The socket speaks vhost-user if libvirt's hook has asked for that
// with an empty file NAME.vhost-user beside it.
func defaultLine(name string) ([]string, error) {
	if plain, err := strconv.Unquote(`"` + name + `"`); err == nil {
		name = plain // systemd writes unusual bytes of an instance's name as \xNN
	}
	if name == "" || strings.Contains(name, "/") {
		return nil, usageError{fmt.Errorf("%q is not a valid VDI name, and no line of %s begins with it", name, defaultTab)}
	}
	words := []string{"-t", "-k", socketDir + "/" + name + ".sock"}
	if _, err := os.Stat(socketDir + "/" + name + ".vhost-user"); err == nil {
		words = []string{"--vhost-user", socketDir + "/" + name + ".sock"}
	}
	if _, err := user.LookupGroup("kvm"); err == nil && os.Geteuid() == 0 {
		words = append(words, "--socket-mode", "0660", "--socket-owner", ":kvm")
	}
	return append(words, "--", name), nil
}

// findInTab finds the line of a name, and returns its VDI and flags.
func findInTab(r io.Reader, name string) ([]string, error) {
	var found []string
	lines := textfile.Lines(r)
	for n := 1; lines.Scan(); n++ {
		words := tabWords(lines.Text())
		if len(words) == 0 || words[0] != name {
			continue
		}
		if len(words) < 2 || strings.HasPrefix(words[1], "-") {
			return nil, usageError{fmt.Errorf("line %d: no VDI after %s", n, name)}
		}
		if found != nil {
			return nil, usageError{fmt.Errorf("line %d: a second line for %s", n, name)}
		}
		for _, w := range words[2:] {
			if w == "--tab" || strings.HasPrefix(w, "--tab=") {
				return nil, usageError{fmt.Errorf("line %d: --tab within the table", n)}
			}
		}
		found = words[1:]
	}
	if err := lines.Err(); err != nil {
		return nil, err
	}
	if found == nil {
		return nil, fmt.Errorf("no line begins with '%s': %w", name, fs.ErrNotExist)
	}
	return found, nil
}

// tabWord is a word of the table. The first alternatives are a value in quotes, alone or after an
// option's equals sign.
var tabWord = regexp.MustCompile(`^\s*(?:(-[-\w]+=)?(?:'([^']*)'|"([^"]*)")(?:\s|$)|(\S+))`)

// tabWords splits a line. The first two words are names, which may contain quotes.
func tabWords(line string) (words []string) {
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
