package main

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/objstore"
)

func (s *shell) diskCommand() *command {
	return &command{Command: cli.Command{Name: "disk", Usage: "inspect the drives of a stopped node (of a running one: node disk)"}, Topic: "Running a cluster",
		Below: []*command{
			{Command: cli.Command{Name: "check", Usage: "verify a drive's metadata and every block; changes nothing", Action: s.diskCheck,
				Flags: []cli.Flag{&cli.BoolFlag{Name: "json", Usage: "print JSON"}}},
				Args: []argument{stoppedArg}, Examples: []string{"sheep disk check /var/lib/sheepdog"}},
			{Command: cli.Command{Name: "dump", Usage: "describe a drive's contents, or one object (its file name, 16 hex digits)", Action: s.diskDump},
				Args:     []argument{stoppedArg, {Name: "OBJECT", Help: "the name of an object's file", Complete: cmdline.Nothing, Optional: true}},
				Examples: []string{"sheep disk dump /var/lib/sheepdog"}},
			s.diskListCommand(), s.diskExportCommand(),
		}}
}

// diskError gives what the store says of a directory the right exit code: none of it is about VDIs
// that exist or are missing.
func diskError(what, dir string, err error) error {
	return &coded{exitFailed, fmt.Sprintf("Failed to %s %s: %v", what, dir, err)}
}

func (s *shell) diskCheck(c *cli.Context) error {
	dir := c.Args().First()
	problems := []string{}
	var where []string
	metadata, err := node.CheckMetadata(dir)
	first := !errors.Is(err, fs.ErrNotExist)
	if err != nil && first {
		return diskError("check", dir, err)
	}
	for _, f := range metadata {
		problems = append(problems, f.File+": "+f.Problem)
	}
	sum, err := objstore.Check(objstore.Config{Dir: dir}, func(p objstore.Problem) {
		if !nodesOwn(p.Path) {
			problems, where = append(problems, p.String()), append(where, p.Path)
		}
	})
	// A gateway's directory has only metadata, and so has that of a node without a cluster.
	if err != nil && !(first && errors.Is(err, objstore.ErrNotStore)) {
		return diskError("check", dir, err)
	}
	if c.Bool("json") {
		output.Value(s.out, map[string]any{"ok": len(problems) == 0, "cluster": sum.Identity.Cluster, "disk": sum.Identity.Disk, "groups": sum.Groups,
			"objects": sum.Objects, "versions": sum.Versions, "blocks": sum.Blocks, "encodedBlocks": sum.EncodedBlocks, "shards": sum.Shards,
			"journalRecords": sum.JournalRecords, "problems": problems})
	} else {
		for _, p := range problems {
			s.printf("%s\n", p)
		}
		for _, line := range append(metadataAdvice(metadata), whatToDo(where, dir)...) {
			s.printf("%s\n", line)
		}
	}
	if len(problems) > 0 {
		return &coded{exitFailed, fmt.Sprintf("disk check: %d problems in %s", len(problems), dir)}
	}
	if !c.Bool("json") {
		verified := units.Human(uint64(sum.Blocks) * objstore.BlockSize)
		if sum.Shards > 0 {
			verified += " and " + units.Count(sum.Shards, "shard", "shards")
		}
		s.printf("OK: %d objects with %d versions in %d groups, %s verified, %d journal records to replay\n", sum.Objects, sum.Versions, sum.Groups,
			verified, sum.JournalRecords)
	}
	return nil
}

// whatToDo says, once for each kind of damage, what it means and what helps.
func whatToDo(paths []string, dir string) (lines []string) {
	for _, k := range [...]struct{ prefix, text string }{
		{"obj/", "An object's file: the damage listed above is on this drive only. Start the node: reads and the scrub repair it from the other replicas, and `sheep node info` counts the repairs. " +
			"Blocks that are bad on all replicas fail with EIO until they are written again or the VDI is restored."},
		{"shards/", "A shard of encoded data: start the node. Reads decode around it, and `sheep cluster check` or the scrub rebuilds it from the other shards."},
		{"journal/", "The journal: writes since the last checkpoint may be incomplete. When the node starts, the affected objects are marked and copied again from other replicas."},
		{"epoch/", "The store's index: without it nothing on this drive can be trusted."},
		{"identity", "The drive's identity is unreadable: nothing on the drive can be trusted."},
	} {
		if slices.ContainsFunc(paths, func(p string) bool { return strings.HasPrefix(p+"/", k.prefix) }) {
			lines = append(lines, k.text)
		}
	}
	if len(lines) > 0 {
		lines = append(lines, health.ForDamagedDirectory(dir))
	}
	return lines
}

// metadataAdvice says what to do about damaged metadata.
func metadataAdvice(list []node.Finding) []string {
	switch {
	case len(list) == 0:
		return nil
	case slices.ContainsFunc(list, func(f node.Finding) bool { return !f.Repairable }):
		return []string{`The node's metadata: the node cannot repair this by itself. See "Damaged metadata" in the manual.`}
	}
	return []string{"The node's metadata: start the node, and it repairs this. To replace raft's log it needs a quorum of the other nodes."}
}

// nodesOwn says that a file belongs to the node, which shares the directory with the store.
func nodesOwn(path string) bool { return path == "identity.removed" || node.IsMetadata(path) }

func (s *shell) diskDump(c *cli.Context) error {
	dir, cfg := c.Args().First(), objstore.Config{Dir: c.Args().First()}
	if c.NArg() == 1 {
		if err := objstore.Dump(cfg, s.out); err != nil {
			return diskError("dump", dir, err)
		}
		return nil
	}
	name := c.Args().Get(1)
	key, err := strconv.ParseUint(name, 16, 64)
	if err != nil || len(name) != 16 {
		return usagef("Invalid object '%.40s': use the name of its file, 16 hex digits, or what `sheep vdi object` shows", name)
	}
	if err := objstore.DumpObject(cfg, objstore.Key(key), s.out); err != nil {
		return diskError("dump object "+name+" of", dir, err)
	}
	return nil
}
