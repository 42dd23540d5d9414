package main

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
)

// Called as dog or collie, the program answers as the original Sheepdog's tools did, so that old
// scripts go on. This file has the words that differ, original_actions.go what the commands do
// differently, and original_print.go the output.

// programName is dog or collie if the program was called so, and otherwise sheep.
func programName(line []string) string {
	if name := filepath.Base(line[0]); name == "dog" || name == "collie" {
		return name
	}
	return "sheep"
}

// original changes the commands to the original's.
func (s *shell) original(root *command) {
	s.dog, root.Usage = true, "Sheepdog's commands as old scripts use them; new ones better call sheep"
	find := root.Find
	instead := func(action cli.ActionFunc, path ...string) { find(path...).Action = action }
	add := func(group string, commands ...*command) {
		g := find(group)
		g.Below = append(g.Below, commands...)
	}
	flags := func(group, name string, more ...cli.Flag) {
		c := find(group, name)
		c.Flags = append(c.Flags, more...)
	}

	instead(s.originalInfo, "cluster", "info")
	flags("cluster", "info", verboseFlag)
	instead(s.originalNodes, "node", "list")
	instead(s.originalSpace, "node", "info")
	find("node", "info").Args = nil
	instead(s.originalRecovery, "node", "recovery")
	instead(s.originalVDIs, "vdi", "list")
	oid := &cli.StringFlag{Name: "oid", Aliases: []string{"o"}, Usage: "only for the object with this hexadecimal `ID`"}
	flags("vdi", "list", oid)
	instead(func(c *cli.Context) error { return s.treeOf(c, originalLabel) }, "vdi", "tree")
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
	find("node", "recovery").Args = []argument{{Optional: true}, {Name: "MAX", Optional: true}, {Name: "INTERVAL", Optional: true}}
	add("node", &command{Command: cli.Command{Name: "vnodes", Usage: "manage a node's share of the data"}, Below: []*command{
		{Command: cli.Command{Name: "set", Usage: "change the node's --vnodes until it restarts", Flags: withAsk(), Action: s.originalVNodes}, Args: []argument{{Name: "VNODES"}}}}})
	add("node", &command{Command: cli.Command{Name: "kill", Usage: "stop a node", Action: s.originalKill, Flags: withAsk(
		&cli.BoolFlag{Name: "local", Aliases: []string{"l"}, Usage: "stop the node that is contacted"})}, Args: []argument{{Name: "ID", Optional: true}}})
	add("cluster", &command{Command: cli.Command{Name: "reweight", Usage: "not needed: a node's share follows its drives", Flags: withAsk(), Action: func(c *cli.Context) error {
		_, err := request(s, c, "", (*manage.Client).ShortStatus)
		return err
	}}})
	add("cluster", s.clusterSnapshotCommand())
	recover := find("cluster", "recover")
	recover.Below = append(recover.Below,
		&command{Command: cli.Command{Name: "enable", Usage: "rebuild the data of nodes that stay down", Flags: withAsk(), Action: s.originalRecover("default")}},
		&command{Command: cli.Command{Name: "disable", Usage: "wait indefinitely for nodes that are down", Flags: withAsk(), Action: s.originalRecover(never.String())}})
	index := &cli.Int64Flag{Name: "index", Aliases: []string{"i"}, Value: -1, Usage: "only the object with this `INDEX`"}
	object := find("vdi", "object")
	object.Action, object.ArgsUsage, object.Args = s.originalObject, "[location] NAME", []argument{{Optional: true}, snapshotArg}
	instead(s.originalFormat, "cluster", "format")
	add("vdi", &command{Command: cli.Command{Name: "track", Usage: "who holds an object", Flags: withAsk(snapshotFlag, index, oid), Action: s.originalTrack}, Args: []argument{snapshotArg}})
	add("node", &command{Command: cli.Command{Name: "md", Usage: "manage the drives of a node"}, Below: []*command{
		{Command: cli.Command{Name: "info", Usage: "list the drives of the node", Action: s.originalDisks, Flags: withAsk(
			&cli.BoolFlag{Name: "all", Aliases: []string{"A"}, Usage: "list those of all nodes"})}},
		{Command: cli.Command{Name: "plug", Usage: "add a drive to the node", Flags: withAsk(forceFlag), Action: eachDrive(s.nodeDiskAdd)}, Args: []argument{driveArg}},
		{Command: cli.Command{Name: "unplug", Usage: "remove a drive from the node", Flags: withAsk(), Action: eachDrive(s.nodeDiskRemove)}, Args: []argument{driveArg}},
	}})
	for path, options := range ignoredOptions {
		c := find(strings.Fields(path)...)
		c.Flags = slices.Concat(c.Flags, hiddenFlags(options))
	}
	unlock.Args[0], find("vdi", "check").Args[0] = snapshotArg, repeated(snapshotArg)
	for _, c := range []*command{unlock, find("vdi", "check"), find("vdi", "restore"), find("vdi", "track")} {
		c.Values = values{"snapshot": cmdline.Snapshots}
	}
	instead(s.originalDelete, "vdi", "delete")
	find("vdi", "delete").OwnCount = true // it takes only one name
	for _, g := range gone {
		add(g.group, &command{Command: cli.Command{Name: g.name, Usage: g.instead, Hidden: true, SkipFlagParsing: true, Action: func(*cli.Context) error {
			return usagef("%s %s %s does not exist here: %s", root.Name, g.group, g.name, g.instead)
		}}, OwnCount: true})
	}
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

// like makes a command end as the original's did: whatever was refused is 1, and -T says how
// long it took.
func (s *shell) like(c *command) {
	action, keepsCodes := c.Action, c.Name == "setattr" || c.Name == "getattr"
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
