// Package keyflags has the options by which sheep and sheep-nbd find the keys of encrypted disks.
package keyflags

import (
	"errors"
	"fmt"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/vdi/crypt"
)

// ErrPlain refuses to write plaintext for a user who expects encryption.
var ErrPlain = errors.New("a key was given, but the VDI is not encrypted: leave the key out")

// Flags returns the options.
func Flags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "key-file", Usage: "for encrypted VDIs: `PATH` of the key, or of a directory of keys"},
		&cli.StringFlag{Name: "key-command", Usage: "for encrypted VDIs: a shell `COMMAND` that prints the key of $SHEEP_VDI"},
	}
}

// Given says whether the command line names a key.
func Given(c *cli.Context) bool { return c.IsSet("key-file") || c.IsSet("key-command") }

// Source is where the command line says that keys are, or else the environment. An error is one of
// usage.
func Source(c *cli.Context) (crypt.Source, error) {
	if Given(c) {
		return Named(c, "")
	}
	return crypt.Source{Path: os.Getenv("SHEEP_KEY_FILE"), Command: os.Getenv("SHEEP_KEY_COMMAND"), Credentials: os.Getenv("CREDENTIALS_DIRECTORY")}, nil
}

// Named is the source that exactly one of the two options with this prefix names.
func Named(c *cli.Context, prefix string) (crypt.Source, error) {
	s := crypt.Source{Path: c.String(prefix + "key-file"), Command: c.String(prefix + "key-command")}
	if (s.Path == "") == (s.Command == "") {
		return s, fmt.Errorf("name the key with either --%skey-file PATH or --%skey-command COMMAND", prefix, prefix)
	}
	return s, nil
}
