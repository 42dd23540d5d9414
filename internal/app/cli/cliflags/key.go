// Package cliflags has the options that sheep and sheep-nbd share: the keys of encrypted VDIs,
// reading from the directories of stopped nodes, and access to a unix socket.
package cliflags

import (
	"errors"
	"fmt"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/vdi/crypt"
)

// ErrPlain refuses to write plaintext for a user who expects encryption.
var ErrPlain = errors.New("a key was given, but the VDI is not encrypted: leave the key out")

// Key returns the options.
func Key() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "key-file", TakesFile: true, Usage: "for encrypted VDIs: `PATH` of the key, or of a directory of keys"},
		&cli.StringFlag{Name: "key-command", Usage: "for encrypted VDIs: a shell `COMMAND` that prints the key of $SHEEP_VDI"},
	}
}

// KeyGiven says whether the command line names a key.
func KeyGiven(c *cli.Context) bool { return c.IsSet("key-file") || c.IsSet("key-command") }

// KeySource is where the command line says that keys are, or else the environment. An error is one
// of usage.
func KeySource(c *cli.Context) (crypt.Source, error) {
	if KeyGiven(c) {
		return NamedKey(c, "")
	}
	return crypt.Source{Path: os.Getenv("SHEEP_KEY_FILE"), Command: os.Getenv("SHEEP_KEY_COMMAND"), Credentials: os.Getenv("CREDENTIALS_DIRECTORY")}, nil
}

// NamedKey is the source that exactly one of the two options with this prefix names.
func NamedKey(c *cli.Context, prefix string) (crypt.Source, error) {
	s := crypt.Source{Path: c.String(prefix + "key-file"), Command: c.String(prefix + "key-command")}
	if (s.Path == "") == (s.Command == "") {
		return s, fmt.Errorf("name the key with either --%skey-file PATH or --%skey-command COMMAND", prefix, prefix)
	}
	return s, nil
}
