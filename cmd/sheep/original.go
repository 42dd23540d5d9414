package main

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

// Called as dog or collie, the program answers as the original Sheepdog's tools did, so that old
// scripts go on. This file has the words that differ, original_print.go the output.

// originalName is the name that the program was called by, "" for its own.
func originalName(line []string) string {
	if len(line) > 0 {
		if name := filepath.Base(line[0]); name == "dog" || name == "collie" {
			return name
		}
	}
	return ""
}

// original changes the commands to the original's.
func (s *shell) original(app *cli.App, name string) {
	app.Name, app.HelpName = name, name
	app.Usage = "Sheepdog's commands as old scripts use them; new ones better call sheep"
	find := func(path ...string) *cli.Command {
		list, c := app.Commands, (*cli.Command)(nil)
		for _, word := range path {
			i := slices.IndexFunc(list, func(c *cli.Command) bool { return c.Name == word })
			c = list[i]
			list = c.Subcommands
		}
		return c
	}
	instead := func(action cli.ActionFunc, path ...string) { find(path...).Action = action }
	add := func(group string, commands ...*cli.Command) {
		g := find(group)
		g.Subcommands = append(g.Subcommands, commands...)
	}
	flags := func(group, command string, more ...cli.Flag) {
		c := find(group, command)
		c.Flags = append(c.Flags, more...)
	}

	instead(s.originalInfo, "cluster", "info")
	flags("cluster", "info", verboseFlag)
	instead(s.originalNodes, "node", "list")
	instead(s.originalSpace, "node", "info")
	instead(s.originalRecovery, "node", "recovery")
	instead(s.originalVDIs, "vdi", "list")
	instead(func(c *cli.Context) error { return s.treeOf(c, originalLabel) }, "vdi", "tree")
	instead(s.alterCopy(true), "vdi", "alter-copy")
	instead(s.defaultCopies(true), "cluster", "alter-copy")
	instead(unasked(s.lockUnlock), "vdi", "lock", "unlock")
	flags("vdi", "create",
		&cli.BoolFlag{Name: "hyper", Aliases: []string{"y"}, Usage: "not needed: any VDI may have up to 16 PB", Hidden: true},
		&cli.StringFlag{Name: "block_size_shift", Aliases: []string{"z"}, Usage: "not needed: objects have 4 MiB", Hidden: true})
	independent := slices.IndexFunc(find("vdi", "clone").Flags, func(f cli.Flag) bool { return slices.Contains(f.Names(), "copy") })
	find("vdi", "clone").Flags[independent].(*cli.BoolFlag).Aliases = []string{"n"}
	recover := find("cluster", "recover")
	recover.Subcommands = append(recover.Subcommands,
		&cli.Command{Name: "enable", Usage: "rebuild the data of nodes that stay down", Flags: withAsk(), Action: s.originalRecover("default")},
		&cli.Command{Name: "disable", Usage: "wait indefinitely for nodes that are down", Flags: withAsk(), Action: s.originalRecover(never.String())})
	index := &cli.Int64Flag{Name: "index", Aliases: []string{"i"}, Value: -1, Usage: "only the object with this `INDEX`"}
	find("vdi", "object").ArgsUsage = "[location] NAME"
	instead(s.originalObject, "vdi", "object")
	instead(s.originalFormat, "cluster", "format")
	add("vdi", &cli.Command{Name: "track", Usage: "who holds an object", ArgsUsage: "NAME", Flags: withAsk(snapshotFlag, index), Action: s.vdiObject})
	add("node", &cli.Command{Name: "md", Usage: "manage the drives of a node", Subcommands: []*cli.Command{
		{Name: "info", Usage: "list the drives of the node", Action: s.originalDisks, Flags: withAsk(
			&cli.BoolFlag{Name: "all", Aliases: []string{"A"}, Usage: "list those of all nodes"})},
		{Name: "plug", Usage: "add a drive to the node", ArgsUsage: "DIR", Flags: withAsk(forceFlag), Action: s.nodeDiskAdd},
		{Name: "unplug", Usage: "remove a drive from the node", ArgsUsage: "DIR", Flags: withAsk(), Action: s.nodeDiskRemove},
	}})
	checkArguments("", app.Commands)
	instead(s.originalDelete, "vdi", "delete") // it takes only one name
	for _, g := range gone {
		add(g.group, &cli.Command{Name: g.name, Usage: g.instead, Hidden: true, SkipFlagParsing: true, Action: func(*cli.Context) error {
			return usagef("%s %s %s does not exist here: %s", name, g.group, g.name, g.instead)
		}})
	}
	app.Action = group(app.Commands)
	prepare(app.Commands)
	s.like(app.Commands)
}

// gone are commands of the original whose place something else has taken.
var gone = []struct{ group, name, instead string }{
	{"node", "kill", "stop the service on that node, or call `sheep cluster shutdown` for all"},
	{"node", "stat", "http://NODE:7000/metrics has these numbers"},
	{"node", "log", "start the node with --log-level"},
	{"node", "vnodes", "start the node with --vnodes"},
	{"cluster", "reweight", "start a node with another --vnodes to change its share"},
	{"cluster", "snapshot", "`sheep vdi backup` writes disks to files"},
	{"vdi", "cache", "there is no object cache"},
}

// like makes every command end as the original's did: whatever was refused is 1, and -T says how
// long it took.
func (s *shell) like(commands []*cli.Command) {
	for _, c := range commands {
		s.like(c.Subcommands)
		if action := c.Action; action != nil && len(c.Subcommands) == 0 && c.Name != "setattr" && c.Name != "getattr" {
			c.Flags = append(slices.Clip(c.Flags), &cli.BoolFlag{Name: "time", Aliases: []string{"T"}, Usage: "say how long it took"})
			c.Action = func(c *cli.Context) error {
				begun := time.Now()
				err := action(c)
				if c.Bool("time") {
					s.printf("\nElapsed time: %.3f seconds\n", time.Since(begun).Seconds())
				}
				if code := exitCode(err); code == exitExists || code == exitMissing || code == exitFull {
					return &coded{exitFailed, errorLine(err)}
				}
				return err
			}
		}
	}
}

// unasked is an action that the original did without a question.
func unasked(action cli.ActionFunc) cli.ActionFunc {
	return func(c *cli.Context) error {
		if err := c.Set("force", "true"); err != nil {
			return err
		}
		return action(c)
	}
}

// originalDelete asks nobody. What is not there needs no deletion: the program says so and
// succeeds, and OpenStack's driver rests on both.
func (s *shell) originalDelete(c *cli.Context) error {
	if err := arguments(c, "NAME"); err != nil {
		return err
	}
	err := unasked(s.vdiDelete)(c)
	if errors.Is(err, fs.ErrNotExist) {
		fmt.Fprintln(s.err, errorLine(err))
		return nil
	}
	return err
}

// originalObject takes the words of collie and those of dog.
func (s *shell) originalObject(c *cli.Context) error {
	if c.NArg() == 2 && c.Args().First() != "location" {
		return usagef("%s %s does not exist here; Usage: %[1]s %[3]s", c.Command.HelpName, c.Args().First(), c.Command.ArgsUsage)
	}
	return s.vdiObject(c)
}

// originalFormat takes more copies than there are nodes, with a warning.
func (s *shell) originalFormat(c *cli.Context) error {
	err := s.clusterFormat(c)
	refusal, ok := errors.AsType[*manage.Error](err)
	if !ok || refusal.Reason != manage.TooFewNodes {
		return err
	}
	fmt.Fprintf(s.err, "Warning: %s; continuing anyway\n", refusal.Text)
	return unasked(s.clusterFormat)(c)
}

// never is after what time a node is given up while recovery is disabled.
const never = 365 * 24 * time.Hour

// originalRecover sets after what time nodes are given up.
func (s *shell) originalRecover(value string) cli.ActionFunc {
	return func(c *cli.Context) error {
		err := perform(s, c, "Failed to "+c.Command.Name+" recovery", (*manage.Client).Configure, manage.ConfigureRequest{Key: "rebuild-after", Value: value})
		if err == nil {
			s.printf("Cluster recovery: %s\n", c.Command.Name)
		}
		return err
	}
}
