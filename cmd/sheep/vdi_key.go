package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cliflags"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
	"github.com/sheepdog-go/sheepdog/vdi/image"
)

var encryptFlag = &cli.BoolFlag{Name: "encrypt", Usage: "encrypt the new VDI; it cannot be read without its key"}

// withKey is withAsk for commands that may need the key of an encrypted VDI.
func withKey(flags ...cli.Flag) []cli.Flag { return withAsk(append(flags, cliflags.Key()...)...) }

func keySource(c *cli.Context) (crypt.Source, error) {
	source, err := cliflags.KeySource(c)
	if err != nil {
		return source, usagef("%s: %v", c.Command.HelpName, err)
	}
	return source, nil
}

// keysFor returns the keys that the flags name for a VDI. A key for a plain VDI is refused before
// a write, because the user expects the data to be encrypted.
func keysFor(c *cli.Context, v *state.VDI, write bool) (client.Keys, error) {
	if v.Encryption == nil && write && cliflags.KeyGiven(c) {
		return nil, cliflags.ErrPlain
	}
	return keySource(c)
}

// newEncryption draws the data key of a new VDI, if --encrypt asks for one.
func newEncryption(c *cli.Context, name string) (*state.Encryption, client.Keys, error) {
	source, err := keySource(c)
	switch {
	case err != nil:
		return nil, nil, err
	case !c.Bool("encrypt") && cliflags.KeyGiven(c):
		return nil, nil, usagef("%s: a key was given: add --encrypt, or leave the key out", c.Command.HelpName)
	case !c.Bool("encrypt"):
		return nil, nil, nil
	case source == crypt.Source{}:
		return nil, nil, usagef("%s: --encrypt needs --key-file or --key-command", c.Command.HelpName)
	}
	key, err := source.Key(c.Context, name)
	if err != nil {
		return nil, nil, &client.KeyError{Cause: err}
	}
	data := crypt.NewDataKey()
	return key.Wrap(data), data, nil
}

// keysOfCopy unlocks the snapshot v, and gives its copy a data key of its own. The copy of an
// encrypted snapshot has the same key, unless --encrypt finds another one for its name.
func (s *shell) keysOfCopy(c *cli.Context, v *state.VDI, r *manage.CreateRequest, mover *image.Mover) (err error) {
	if v.Encryption == nil {
		r.Encryption, mover.NewKeys, err = newEncryption(c, r.Name)
		return err
	}
	if c.IsSet("encrypt") && !c.Bool("encrypt") {
		return usagef("the copy of an encrypted VDI is encrypted: export and import it to get a plain one")
	}
	key, old, err := findKey(c, v)
	if err != nil {
		return err
	}
	if c.Bool("encrypt") {
		// A file has just opened the snapshot. Only a command can give each VDI its own key.
		if source, _ := keySource(c); source.Path == "" && source.Command != "" {
			if own, err := source.Key(c.Context, r.Name); err == nil {
				key = own
			}
		}
		if key.String() == v.Encryption.Key {
			fmt.Fprintf(s.err, "Warning: %s gets the same key as %s, %s. To give it another one afterwards, use `sheep vdi change-key`.\n", r.Name, v.Name, key)
		}
	}
	data := crypt.NewDataKey()
	r.Encryption, mover.Keys, mover.NewKeys = key.Wrap(data), old, data
	return nil
}

// findKey returns the key and the data key of an encrypted VDI.
func findKey(c *cli.Context, v *state.VDI) (*crypt.Key, *crypt.DataKey, error) {
	source, err := keySource(c)
	if err != nil {
		return nil, nil, err
	}
	key, data, err := source.Find(c.Context, v)
	if err != nil {
		return nil, nil, &client.KeyError{Cause: err}
	}
	return key, data, nil
}

func (s *shell) vdiChangeKeyCommand() *command {
	return &command{Command: cli.Command{Name: "change-key", Usage: "change the key of an encrypted VDI and its snapshots, also while it is in use", Action: s.vdiChangeKey,
		Flags: withKey(
			&cli.StringFlag{Name: "new-key-file", TakesFile: true, Usage: "`PATH` of the new key"},
			&cli.StringFlag{Name: "new-key-command", Usage: "a shell `COMMAND` that prints the new key"}, ifMatchFlag)},
		Topic: "Storage and encryption", Args: []argument{vdiArg}, Examples: []string{"sheep vdi change-key vm1 --key-file old.key --new-key-file new.key"}}
}

func (s *shell) vdiChangeKey(c *cli.Context) error {
	fresh, err := cliflags.NamedKey(c, "new-")
	if err != nil {
		return usagef("%s: %v", c.Command.HelpName, err)
	}
	name := c.Args().First()
	return s.manage(c, "Failed to change the key of VDI "+name, func(ctx context.Context, m *manage.Client) error {
		m, err := ifMatch(c, m, name)
		if err != nil {
			return err
		}
		now, _, err := m.Find(ctx, name, "")
		if now == nil || now.Newest(name) == nil { // the snapshots of a deleted VDI have a key too
			return err
		}
		to, err := rewrap(c, now.Newest(name), fresh)
		if err == nil {
			_, err = m.ChangeKey(ctx, manage.ChangeKeyRequest{Name: name, Encryption: *to})
		}
		return err
	})
}

// rewrap wraps the data key of v with a new key.
func rewrap(c *cli.Context, v *state.VDI, fresh crypt.Source) (*state.Encryption, error) {
	if v.Encryption == nil {
		return nil, errors.New("it is not encrypted: `sheep vdi clone --copy --encrypt` makes an encrypted copy")
	}
	key, err := fresh.Key(c.Context, v.Name)
	if err != nil {
		return nil, &client.KeyError{Cause: err}
	}
	if key.String() == v.Encryption.Key {
		return nil, &state.Error{Code: state.Exists, Text: "it has the new key already"}
	}
	_, data, err := findKey(c, v)
	if err != nil {
		return nil, err
	}
	to := key.Wrap(data)
	to.Serial = v.Encryption.Serial + 1
	return to, nil
}
