package main

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

// Called as dog or collie, the program answers as the original Sheepdog's tools did, so that old
// scripts go on. This file has the words that differ, original_actions.go what the commands do
// differently, and original_print.go the output.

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
	app.Name, app.HelpName, s.dog = name, name, true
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
	oid := &cli.StringFlag{Name: "oid", Aliases: []string{"o"}, Usage: "only for the object with this hexadecimal `ID`"}
	flags("vdi", "list", oid)
	instead(func(c *cli.Context) error { return s.treeOf(c, originalLabel) }, "vdi", "tree")
	instead(s.alterCopy(true), "vdi", "alter-copy")
	instead(s.defaultCopies(true), "cluster", "alter-copy")
	unlock := find("vdi", "lock", "unlock")
	unlock.Action, unlock.Flags = s.originalUnlock, append(unlock.Flags, snapshotFlag)
	flags("vdi", "rollback", verboseFlag)
	instead(s.originalRollback, "vdi", "rollback")
	instead(s.originalCheck, "vdi", "check")
	independent := slices.IndexFunc(find("vdi", "clone").Flags, func(f cli.Flag) bool { return slices.Contains(f.Names(), "copy") })
	find("vdi", "clone").Flags[independent].(*cli.BoolFlag).Aliases = []string{"n", "no-share"}
	flags("vdi", "clone", &cli.BoolFlag{Name: "prealloc", Aliases: []string{"P"}, Usage: "the same as --copy",
		Action: func(c *cli.Context, on bool) error { return c.Set("copy", fmt.Sprint(on || c.Bool("copy"))) }})
	flags("vdi", "snapshot", &cli.BoolFlag{Name: "reduce-identical-snapshots", Aliases: []string{"R"}, Usage: "take none if nothing was written since the last one"})
	instead(s.originalSnapshot, "vdi", "snapshot")
	flags("vdi", "check", snapshotFlag, &cli.BoolFlag{Name: "exist", Aliases: []string{"e"}, Usage: "say whether objects are missing"})
	flags("vdi", "restore", snapshotFlag)
	instead(s.originalRestore, "vdi", "restore")
	flags("cluster", "format", &cli.BoolFlag{Name: "strict", Aliases: []string{"t"}, Usage: "writes wait unless all copies are in sync"},
		&cli.BoolFlag{Name: "fixedvnodes", Aliases: []string{"V"}, Usage: "refuse unless all nodes that store run with --vnodes"},
		&cli.StringFlag{Name: "store", Aliases: []string{"b"}, Value: "plain", Usage: "plain or tree, which are the same here"})
	find("node", "recovery").ArgsUsage = "[info|get-throttle|set-throttle] [MAX] [INTERVAL]"
	add("node", &cli.Command{Name: "vnodes", Usage: "manage a node's share of the data", Subcommands: []*cli.Command{
		{Name: "set", Usage: "change the node's --vnodes until it restarts", ArgsUsage: "VNODES", Flags: withAsk(), Action: s.originalVNodes}}})
	add("node", &cli.Command{Name: "kill", Usage: "stop a node", ArgsUsage: "[ID]", Action: s.originalKill, Flags: withAsk(
		&cli.BoolFlag{Name: "local", Aliases: []string{"l"}, Usage: "stop the node that is contacted"})})
	add("cluster", &cli.Command{Name: "reweight", Usage: "not needed: a node's share follows its drives", Flags: withAsk(), Action: func(c *cli.Context) error {
		_, err := request(s, c, "", (*manage.Client).ShortStatus)
		return err
	}})
	add("cluster", s.clusterSnapshotCommand())
	recover := find("cluster", "recover")
	recover.Subcommands = append(recover.Subcommands,
		&cli.Command{Name: "enable", Usage: "rebuild the data of nodes that stay down", Flags: withAsk(), Action: s.originalRecover("default")},
		&cli.Command{Name: "disable", Usage: "wait indefinitely for nodes that are down", Flags: withAsk(), Action: s.originalRecover(never.String())})
	index := &cli.Int64Flag{Name: "index", Aliases: []string{"i"}, Value: -1, Usage: "only the object with this `INDEX`"}
	find("vdi", "object").ArgsUsage = "[location] NAME"
	instead(s.originalObject, "vdi", "object")
	instead(s.originalFormat, "cluster", "format")
	add("vdi", &cli.Command{Name: "track", Usage: "who holds an object", ArgsUsage: "NAME", Flags: withAsk(snapshotFlag, index, oid), Action: s.originalTrack})
	add("node", &cli.Command{Name: "md", Usage: "manage the drives of a node", Subcommands: []*cli.Command{
		{Name: "info", Usage: "list the drives of the node", Action: s.originalDisks, Flags: withAsk(
			&cli.BoolFlag{Name: "all", Aliases: []string{"A"}, Usage: "list those of all nodes"})},
		{Name: "plug", Usage: "add a drive to the node", ArgsUsage: "DIR", Flags: withAsk(forceFlag), Action: eachDrive(s.nodeDiskAdd)},
		{Name: "unplug", Usage: "remove a drive from the node", ArgsUsage: "DIR", Flags: withAsk(), Action: eachDrive(s.nodeDiskRemove)},
	}})
	for command, options := range ignoredOptions {
		c := find(strings.Fields(command)...)
		c.Flags = slices.Concat(c.Flags, hiddenFlags(options))
	}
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

// ignoredOptions are options of the original that mean nothing here. Those with = take a value.
var ignoredOptions = map[string]string{
	"vdi create":              "hyper,y block_size_shift,z=",
	"vdi write":               "writeback,w",
	"vdi delete":              reclaimOptions + " max-reclaim,m=",
	"vdi rollback":            reclaimOptions,
	"vdi restore":             reclaimOptions,
	"node recovery":           "progress,P",
	"node md unplug":          "force,f",
	"cluster info":            "diff,d",
	"cluster format":          "lock,l recyclevid,R avoid-diskfull,F block_size_shift,z=",
	"cluster recover enable":  "force,f",
	"cluster recover disable": "force,f",
}

const reclaimOptions = "nr-batched-reclamation,B= reclamation-interval,I="

func hiddenFlags(options string) (flags []cli.Flag) {
	for option := range strings.FieldsSeq(options) {
		option, takesValue := strings.CutSuffix(option, "=")
		if names := strings.Split(option, ","); takesValue {
			flags = append(flags, &cli.StringFlag{Name: names[0], Aliases: names[1:], Hidden: true})
		} else {
			flags = append(flags, &cli.BoolFlag{Name: names[0], Aliases: names[1:], Hidden: true})
		}
	}
	return flags
}

// gone are commands of the original whose place something else has taken.
var gone = []struct{ group, name, instead string }{
	{"node", "stat", "http://NODE:7000/metrics has these numbers"},
	{"node", "log", "start the node with --log-level"},
	{"vdi", "cache", "there is no object cache"},
}

// like makes every command end as the original's did: whatever was refused is 1, and -T says how
// long it took.
func (s *shell) like(commands []*cli.Command) {
	for _, c := range commands {
		s.like(c.Subcommands)
		if action := c.Action; action != nil && len(c.Subcommands) == 0 {
			keepsCodes := c.Name == "setattr" || c.Name == "getattr"
			c.Flags = append(slices.Clip(c.Flags), &cli.BoolFlag{Name: "time", Aliases: []string{"T"}, Usage: "say how long it took"})
			c.Action = func(c *cli.Context) error {
				begun := time.Now()
				err := action(c)
				if c.Bool("time") {
					s.printf("\nElapsed time: %.3f seconds\n", time.Since(begun).Seconds())
				}
				if code := exitCode(err); !keepsCodes && (code == exitExists || code == exitMissing || code == exitFull) {
					return &coded{exitFailed, originalLine(err)}
				}
				return err
			}
		}
	}
}
