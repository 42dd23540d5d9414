package main

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/cli/output"
)

// setCommands change what belongs to a disk besides its contents.
func (s *shell) setCommands() []*cli.Command {
	return []*cli.Command{
		{Name: "set", Usage: "change a VDI's settings, or list them", ArgsUsage: "NAME [KEY=VALUE]...", Description: diskSettingsHelp(), Flags: withAsk(), Action: s.vdiSet,
			Hidden: len(state.DiskSettings) == 0},
		{Name: "setattr", Usage: "keep a word of your own with a VDI; without VALUE it is read from stdin", ArgsUsage: "NAME KEY [VALUE]", Action: s.vdiSetattr, Flags: withAsk(
			&cli.BoolFlag{Name: "exclusive", Aliases: []string{"x"}, Usage: "fail if the VDI has that attribute already"},
			&cli.BoolFlag{Name: "delete", Aliases: []string{"d"}, Usage: "delete the attribute"})},
		{Name: "getattr", Usage: "print an attribute of a VDI as it was given", ArgsUsage: "NAME KEY", Flags: withAsk(), Action: s.vdiGetattr},
	}
}

// diskSettingsHelp is what `vdi set -h` says of keys and values.
func diskSettingsHelp() string {
	var b strings.Builder
	b.WriteString("It counts at once, also while the VDI is in use. An empty value takes a setting away: KEY=\n")
	for _, d := range state.DiskSettings {
		fmt.Fprintf(&b, "\n%s: %s", d.Key, d.Help)
	}
	return b.String()
}

func (s *shell) vdiSet(c *cli.Context) error {
	if c.NArg() < 2 {
		if err := arguments(c, "NAME"); err != nil {
			return err
		}
		return s.listSettings(c, c.Args().First())
	}
	set := state.SetVDI{Name: c.Args().First(), Settings: map[string]string{}}
	for _, word := range c.Args().Tail() {
		key, value, ok := strings.Cut(word, "=")
		if _, twice := set.Settings[key]; !ok || twice {
			return usagef("sheep vdi set: '%s' is not KEY=VALUE, or names a key for the second time", word)
		}
		value = manage.SettingValue(key, value)
		if _, err := state.ParseDiskSetting(key, value); err != nil {
			return usagef("sheep vdi set: %v", err)
		}
		set.Settings[key] = value
	}
	return s.tell(c, "Failed to change the settings of VDI "+set.Name, state.Command{SetVDI: &set}, nil)
}

// listSettings prints settings in the form in which they are given.
func (s *shell) listSettings(c *cli.Context, name string) error {
	return s.onDisk(c, name, func(v *state.VDI) error {
		if style(c) == output.JSON {
			settings := v.Settings
			if settings == nil {
				settings = map[string]string{}
			}
			return output.Value(s.out, settings)
		}
		for _, key := range slices.Sorted(maps.Keys(v.Settings)) {
			if style(c) == output.Raw {
				output.Fields(s.out, key, v.Settings[key])
			} else {
				s.printf("%s=%s\n", key, v.Settings[key])
			}
		}
		return nil
	})
}

// onDisk gives f the working VDI of a name.
func (s *shell) onDisk(c *cli.Context, name string, f func(*state.VDI) error) error {
	return s.ask(c, func(ctx context.Context, a *admin.Client) error {
		m, err := a.Family(ctx, name)
		if err != nil {
			return err
		}
		v, err := lookup(m, name, "")
		if err != nil {
			return err
		}
		return f(v)
	})
}

func (s *shell) vdiSetattr(c *cli.Context) error {
	if err := arguments(c, "NAME", "KEY", "[VALUE]"); err != nil {
		return err
	}
	set, key := state.SetVDI{Name: c.Args().Get(0), Create: c.Bool("exclusive")}, []byte(c.Args().Get(1))
	switch {
	case c.Bool("delete") && (c.NArg() > 2 || set.Create):
		return usagef("sheep vdi setattr: -d deletes the attribute, so give neither VALUE nor -x")
	case c.Bool("delete"):
		set.Remove = [][]byte{key}
	default:
		value := []byte(c.Args().Get(2))
		if c.NArg() < 3 {
			var err error
			if value, err = io.ReadAll(io.LimitReader(s.in, state.AttributesMax+1)); err != nil {
				return systemf("read the attribute's value: %w", err)
			}
		}
		set.Attributes = []state.Attribute{{Key: key, Value: value}}
	}
	if err := state.CheckAttributes(set.Attributes); err != nil {
		return usagef("sheep vdi setattr: %v", err)
	}
	return s.tell(c, "Failed to change attributes of VDI "+set.Name, state.Command{SetVDI: &set}, nil)
}

func (s *shell) vdiGetattr(c *cli.Context) error {
	if err := arguments(c, "NAME", "KEY"); err != nil {
		return err
	}
	return s.onDisk(c, c.Args().First(), func(v *state.VDI) error {
		key := []byte(c.Args().Get(1))
		value, ok := v.Attribute(key)
		if !ok {
			return state.NoAttribute(key)
		}
		if style(c) == output.JSON {
			return output.Value(s.out, string(value))
		}
		_, err := s.out.Write(value)
		return err
	})
}
