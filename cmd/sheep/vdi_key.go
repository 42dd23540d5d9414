package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/cli/cliflags"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

var encryptFlag = &cli.BoolFlag{Name: "encrypt", Usage: "encrypt the new VDI; without its key nobody can read it"}

// withKey is withAsk for commands that may need the key of an encrypted VDI.
func withKey(flags ...cli.Flag) []cli.Flag { return withAsk(append(flags, cliflags.Key()...)...) }

func keySource(c *cli.Context) (crypt.Source, error) {
	source, err := cliflags.KeySource(c)
	if err != nil {
		return source, usagef("%s: %v", c.Command.HelpName, err)
	}
	return source, nil
}

// unlock returns the keys that open a VDI; nil if it is not encrypted.
func unlock(c *cli.Context, cl *client.Client, name, snap string) (client.Keys, error) {
	source, err := keySource(c)
	if err != nil {
		return nil, err
	}
	v, _, err := cl.Lookup(c.Context, name, snap)
	if err != nil {
		return nil, err
	}
	return cl.Unlock(c.Context, v, source)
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

// keysOfCopy returns the keys that open a snapshot, and gives its copy d a data key of its own. The
// copy of an encrypted snapshot has the same key, unless --encrypt finds another for its name.
func (s *shell) keysOfCopy(c *cli.Context, d *staging.Disk, name, snap string) (client.Keys, error) {
	v, _, err := d.Client.Lookup(c.Context, name, snap)
	if err != nil {
		return nil, err
	}
	if v.Encryption == nil {
		d.Encryption, d.Keys, err = newEncryption(c, d.Name)
		return nil, err
	}
	if c.IsSet("encrypt") && !c.Bool("encrypt") {
		return nil, usagef("the copy of an encrypted VDI is encrypted: export and import it to get a plain one")
	}
	key, old, err := findKey(c, v)
	if err != nil {
		return nil, err
	}
	if c.Bool("encrypt") {
		// A file has just opened the snapshot. Only a command can give each VDI its own key.
		if source, _ := keySource(c); source.Path == "" && source.Command != "" {
			if own, err := source.Key(c.Context, d.Name); err == nil {
				key = own
			}
		}
		if key.String() == v.Encryption.Key {
			fmt.Fprintf(s.err, "Warning: %s gets the same key as %s, %s. To give it another one afterwards, use `sheep vdi change-key`.\n", d.Name, name, key)
		}
	}
	data := crypt.NewDataKey()
	d.Encryption, d.Keys = key.Wrap(data), data
	return old, nil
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

func (s *shell) changeKeyCommand() *cli.Command {
	return &cli.Command{Name: "change-key", Usage: "give an encrypted VDI and its snapshots another key, also while it is in use", ArgsUsage: "NAME",
		Action: s.vdiChangeKey, Flags: withKey(
			&cli.StringFlag{Name: "new-key-file", Usage: "`PATH` of the new key"},
			&cli.StringFlag{Name: "new-key-command", Usage: "a shell `COMMAND` that prints the new key"})}
}

func (s *shell) vdiChangeKey(c *cli.Context) error {
	if err := arguments(c, "NAME"); err != nil {
		return err
	}
	fresh, err := cliflags.NamedKey(c, "new-")
	if err != nil {
		return usagef("%s: %v", c.Command.HelpName, err)
	}
	name := c.Args().First()
	var m *state.Map
	err = s.ask(c, func(ctx context.Context, a *admin.Client) (err error) {
		if m, err = a.Family(ctx, name); err == nil && m.Newest(name) == nil {
			_, err = lookup(m, name, "")
		}
		return err
	})
	if err != nil {
		return err
	}
	v, what := m.Newest(name), "Failed to change the key of VDI "+name
	to, err := rewrap(c, v, fresh)
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return s.tell(c, what, state.Command{ChangeKey: &state.ChangeKey{Name: name, To: *to}}, func(state.Result) error {
		fmt.Fprintf(s.err, "%s has key %s now. Keep key %s for earlier backups.\n", name, to.Key, v.Encryption.Key)
		for _, other := range living(m) {
			if other.Name != name && other == m.Newest(other.Name) && to.SameBlocks(other.Encryption) && other.Encryption.Key == v.Encryption.Key {
				fmt.Fprintf(s.err, "%s shares its data key and still has the old key.\n", other.Name)
			}
		}
		for _, it := range m.Trash() {
			other := it.Last()
			// Deleted snapshots and rollbacks get their key with their VDI, which is named above.
			covered := other.Trash.Home == name || it.Kind != state.TrashedVDI && m.Newest(other.Trash.Home) != nil
			if !covered && to.SameBlocks(other.Encryption) && other.Encryption.Key == v.Encryption.Key {
				fmt.Fprintf(s.err, "%s (item %d of the trash) shares its data key and still has the old key.\n", it.Name, it.ID)
			}
		}
		return nil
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
