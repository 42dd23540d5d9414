package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/user"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/internal/app/nbdtab"
)

func tabFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "tab", Usage: "serve the table's entry for `NAME`; without an entry, serve the VDI NAME at " + nbdtab.SocketDir + "/NAME.sock"},
		&cli.StringFlag{Name: "tab-file", TakesFile: true, Value: nbdtab.File, Usage: "the table; if it is named here, it must have the entry"},
	}
}

// byDefault is in an App's Metadata if its options come from defaultLine.
const byDefault = "default line"

// runTab runs the line that --tab names.
func runTab(c *cli.Context, out, errs io.Writer) error {
	if c.NArg() > 0 || c.NumFlags() != 1 && !(c.NumFlags() == 2 && c.IsSet("tab-file")) {
		return usageError{fmt.Errorf("--tab can only be used with --tab-file: all other options come from the table")}
	}
	file := c.String("tab-file")
	words, err := readTab(file, c.String("tab"))
	app := newApp(out, errs)
	if errors.Is(err, fs.ErrNotExist) && !c.IsSet("tab-file") {
		words, err = defaultLine(nbdtab.SocketDir, c.String("tab"))
		app.Metadata[byDefault] = true
	}
	if err != nil {
		return err
	}
	err = app.RunContext(c.Context, prepareLine(app, append([]string{"sheep-nbd"}, words...)))
	var usage usageError
	if errors.As(err, &usage) {
		return usageError{fmt.Errorf("%s: the line of %s: %w", file, c.String("tab"), err)}
	}
	return err
}

// readTab returns the line of a name. A missing file or line is fs.ErrNotExist.
func readTab(file, name string) ([]string, error) {
	table, err := nbdtab.Read(file)
	if err != nil {
		return nil, fmt.Errorf("read the table: %w", err)
	}
	line, err := table.Find(name)
	if err == nil {
		return line.Words, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		err = usageError{err}
	}
	return nil, fmt.Errorf("%s: %w", file, err)
}

// defaultLine serves the VDI of a name at a socket of that name. The group kvm may connect, since
// libvirt's QEMU belongs to it. libvirt's hook may have asked for a faster path.
func defaultLine(dir, name string) ([]string, error) {
	name = nbdtab.Unescape(name)
	if name == "" || strings.Contains(name, "/") {
		return nil, usageError{fmt.Errorf("%q is not a valid VDI name, and no line of %s begins with it", name, nbdtab.File)}
	}
	stem := dir + "/" + name
	words := []string{"-t", "-k", stem + ".sock"}
	if _, err := os.Stat(stem + nbdtab.VhostSuffix); err == nil {
		words = []string{"--vhost-user", stem + ".sock"}
	} else if _, err := os.Stat(stem + nbdtab.DirectSuffix); err == nil {
		words = append(words, "--direct")
	}
	if _, err := user.LookupGroup("kvm"); err == nil && os.Geteuid() == 0 {
		words = append(words, "--socket-mode", "0660", "--socket-owner", ":kvm")
	}
	return append(words, "--", name), nil
}
