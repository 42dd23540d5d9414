package main

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/plain"
	"github.com/sheepdog-go/sheepdog/vdi/image"
)

// diskSettingsHelp is what `vdi set -h` says of keys and values.
func diskSettingsHelp() string {
	text := "A change applies at once, also while the VDI is in use. An empty value removes a setting: KEY=\n"
	for _, d := range state.DiskSettings {
		text += fmt.Sprintf("\n%s: %s", d.Key, d.Help)
	}
	return text
}

func (s *shell) vdiSetCommand() *command {
	return &command{Command: cli.Command{Name: "set", Usage: "change or list a VDI's settings, or protect a snapshot", ArgsUsage: "NAME [KEY=VALUE]...", Description: diskSettingsHelp(),
		Flags: withAsk(snapshotFlag, forceFlag, ifMatchFlag), Action: s.vdiSet},
		Topic:  "Basics",
		Values: values{"snapshot": cmdline.Snapshots},
		Args: []argument{snapshotArg,
			{Name: "KEY", Help: "one of the settings above, with = and its value", Kind: cmdline.Size, Complete: cmdline.Source{Words: diskSettingKeys}, Optional: true, Repeated: true}},
		Examples: []string{"sheep vdi set vm1 iops=500 bandwidth=100M", "sheep vdi set vm1 iops=", "sheep vdi set vm1 protected=true", "sheep vdi set debian:v1 protected=true"}}
}

func (s *shell) vdiSet(c *cli.Context) error {
	r := manage.SettingsRequest{Name: c.Args().First(), Snapshot: c.String("snapshot"), Settings: map[string]string{}}
	switch {
	case r.Snapshot == "" && c.IsSet("snapshot"):
		return usagef("sheep vdi set: the snapshot's tag is empty")
	case c.NArg() == 1 && c.IsSet(ifMatchFlag.Name):
		return usagef("sheep vdi set: --if-match needs a setting to change")
	case c.NArg() == 1:
		return s.listSettings(c, r.Name, r.Snapshot)
	}
	for _, word := range c.Args().Slice() { // zfs has the name last
		if key, _, ok := strings.Cut(word, "="); ok && habitOf("set", key) != "" && (word != r.Name || !strings.Contains(c.Args().Get(1), "=")) {
			return usagef("sheep vdi set: %s is not a setting%s", key, habitOf("set", key))
		}
	}
	words := c.Args().Tail()
	if len(words) == 2 && words[1] != "" && !strings.Contains(words[0]+words[1], "=") { // as in `cluster set`
		words = []string{words[0] + "=" + words[1]}
	}
	for _, word := range words {
		key, value, ok := strings.Cut(word, "=")
		if _, twice := r.Settings[key]; !ok || twice {
			return usagef("sheep vdi set: '%s' is not KEY=VALUE, or repeats a key", word)
		}
		if value == noLimit && slices.Contains([]string{"iops", "bandwidth", "burst", state.SnapshotsSetting}, key) {
			return usagef("sheep vdi set: an empty value removes the setting: write %s= instead of %s", key, word)
		}
		r.Settings[key] = value
	}
	return perform(s, c, "Failed to change the settings of "+subject(r.Name, r.Snapshot), (*manage.Client).ConfigureVDI, r)
}

// listSettings prints settings in the form in which they are given. The ceilings are no settings,
// so they go to stderr.
func (s *shell) listSettings(c *cli.Context, name, snap string) error {
	return s.manage(c, "", func(ctx context.Context, m *manage.Client) error {
		now, v, err := m.Find(ctx, name, snap)
		if err != nil {
			return err
		}
		if err := s.printSettings(c, v.Settings); err != nil {
			return err
		}
		if text := ceilingsText(now, v); text != "" && style(c) == output.Text {
			fmt.Fprintf(s.err, "Ceilings, which only an operator can raise: %s\n", text)
		}
		return nil
	})
}

func (s *shell) printSettings(c *cli.Context, settings map[string]string) error {
	if style(c) == output.JSON {
		if settings == nil {
			settings = map[string]string{}
		}
		return output.Value(s.out, settings)
	}
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		if style(c) == output.Raw {
			output.Fields(s.out, key, settings[key])
		} else {
			s.printf("%s=%s\n", key, settings[key])
		}
	}
	return nil
}

// ceilingsText describes the most that its tenant gets of a VDI; "": there is no such limit.
func ceilingsText(m *state.Map, v *state.VDI) string {
	ceilings := map[string]string{}
	if t := m.Tenant(state.TenantOf(v.Name)); t != nil {
		maps.Copy(ceilings, t.Ceilings)
		maps.Copy(ceilings, v.Ceilings)
	}
	return manage.TermsText(ceilings)
}

func (s *shell) vdiSetattrCommand() *command {
	return &command{Command: cli.Command{Name: "setattr", Usage: "set a custom attribute on a VDI; without VALUE, read it from stdin", Action: s.vdiSetattr, Flags: withAsk(
		&cli.BoolFlag{Name: "exclusive", Aliases: []string{"x"}, Usage: "fail if the VDI has that attribute already"},
		&cli.BoolFlag{Name: "delete", Aliases: []string{"d"}, Usage: "delete the attribute"}, ifMatchFlag)},
		Topic: "Custom attributes", Args: []argument{vdiArg, attributeArg, {Name: "VALUE", Help: "the attribute's value", Complete: cmdline.Nothing, Optional: true}},
		Examples: []string{"sheep vdi setattr vm1 owner alice"}}
}

func (s *shell) vdiSetattr(c *cli.Context) (err error) {
	r := manage.SetAttributeRequest{Name: c.Args().Get(0), Key: c.Args().Get(1), Exclusive: c.Bool("exclusive")}
	what := "Failed to change attributes of VDI " + r.Name
	if s.dog {
		what = ""
	}
	switch {
	case c.Bool("delete") && (c.NArg() > 2 && !s.dog || r.Exclusive):
		return usagef("sheep vdi setattr: -d takes neither VALUE nor -x")
	case c.Bool("delete"):
		return perform(s, c, what, (*manage.Client).DeleteAttribute, manage.AttributeRequest{Name: r.Name, Key: r.Key})
	case c.NArg() < 3:
		if r.Base64, err = io.ReadAll(io.LimitReader(image.Interruptible(c.Context, s.input(), state.AttributesMax+1), state.AttributesMax+1)); err != nil {
			return systemf("read the attribute's value: %w", err)
		}
	default:
		r.Value = new(c.Args().Get(2))
	}
	return perform(s, c, what, (*manage.Client).SetAttribute, r)
}

func (s *shell) vdiGetattrCommand() *command {
	return &command{Command: cli.Command{Name: "getattr", Usage: "print a custom attribute of a VDI", Flags: withAsk(), Action: s.vdiGetattr},
		Topic: "Custom attributes", Args: []argument{vdiArg, attributeArg}, Examples: []string{"sheep vdi getattr vm1 owner"}}
}

func (s *shell) vdiGetattr(c *cli.Context) error {
	a, err := call(s, c, "", (*manage.Client).GetAttribute, manage.AttributeRequest{Name: c.Args().Get(0), Key: c.Args().Get(1)})
	if err == nil && style(c) == output.JSON {
		return output.Value(s.out, a.Value)
	}
	if terminal(s.stdout) {
		s.out.WriteString(plain.Line(a.Value))
	} else { // a script gets the bytes that it has stored
		s.out.WriteString(a.Value)
	}
	return err
}

func (s *shell) alterCopyCommand() *command {
	return &command{Command: cli.Command{Name: "alter-copy",
		Usage:  "change the number of copies, the code, the compression or the drive class of a VDI, its snapshots and their clones, also while they are in use",
		Action: s.alterCopy, Flags: withAsk(copiesFlagOr("unchanged"), compressFlag, newClassFlag, forceFlag,
			&cli.BoolFlag{Name: "alone", Usage: "refuse if other VDIs share its data, and would change with it"},
			&cli.BoolFlag{Name: "no-wait", Usage: "return at once; the cluster continues by itself"}, ifMatchFlag)},
		Topic: "Storage and encryption", Args: []argument{vdiArg},
		Examples: []string{"sheep vdi alter-copy vm1 --copies 3", "sheep vdi alter-copy vm1 --compress", "sheep vdi alter-copy vm1 -c 4:2",
			"sheep vdi alter-copy vm1 --class ssd"}}
}

func (s *shell) alterCopy(c *cli.Context) error {
	if !c.IsSet("copies") && !c.IsSet("class") && !c.IsSet("compress") {
		return usagef("%s: give %s", c.Command.HelpName, redundancyOptions)
	}
	keep, err := copiesOption(c)
	if err != nil {
		return err
	}
	name := c.Args().First()
	r := manage.CopiesRequest{Name: name, Copies: keep.copies, Code: keep.code, Compress: keep.compress, Class: c.String("class"), Alone: c.Bool("alone")}
	change, err := call(s, c, "Failed to change the copies of VDI "+name, (*manage.Client).ChangeCopies, r)
	if err != nil || c.Bool("no-wait") {
		return err
	}
	const continues = "the change of copies continues, and `sheep status --all` shows its progress"
	var v manage.VDI
	err = s.manage(c, "", func(ctx context.Context, m *manage.Client) (err error) { // not call: --if-match is used up
		v, err = m.AwaitCopies(ctx, manage.VDIRequest{Name: name})
		return err
	})
	switch {
	case c.Context.Err() != nil:
		return &coded{exitFailed, "Interrupted; " + continues}
	case err != nil:
		return fmt.Errorf("Stopped waiting; %s: %w", continues, err)
	case v.Copies != change.Copies || v.Encoding != change.Encoding:
		return fmt.Errorf("VDI %s has %s: another command changed the number meanwhile", name, v.Redundancy(v.Copies))
	case v.Class != change.Class:
		return fmt.Errorf("VDI %s has another class: another command changed it meanwhile", name)
	case s.dog:
		fmt.Fprintf(s.err, "%s's redundancy level is set to %s, the old one was %d.\n", name, change.Short(change.Copies), change.Previous)
	case style(c) == output.Text:
		s.printf("%s has %s%s.\n", change.Subject(name), change.Redundancy(change.Copies), manage.OnDrives(change.Class))
		if change.Encoding != (manage.Encoding{}) {
			s.printf("Its data is encoded in the background. `sheep vdi compact %s` does that now.\n", state.Quote(name))
		}
	}
	return nil
}
