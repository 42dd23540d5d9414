package main

import (
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
)

// TestHabitsOfOtherTools types everyday tasks as users of rbd, ceph, zfs, lvm and qemu-img would.
// Each line works, or its error has the given advice.
func TestHabitsOfOtherTools(t *testing.T) {
	w := startWays(t)
	t.Setenv("SHEEP_ADDRESS", w.addr)
	for _, row := range [][2]string{
		{"help"}, {"help vdi create"}, {"vdi help"}, {"version"}, {"vdi ls"}, {"vdi ls v*"}, {"vdi resize vm +1G"}, {"vdi snapshot vm:two"},
		{"vdi clone vm:one copy"}, {"vdi rollback -f vm:two"}, {"vdi rm -f vm:two"}, {"vdi lock ls open"},
		{"-s", "sheep status"},
		{"health", "sheep status"},
		{"df", "cluster space"},
		{"osd tree", "node list"},
		{"ls -l", "vdi list"},
		{"rm vm", "'sheep vdi delete NAME'"},
		{"resize vm 2G", "vdi resize"},
		{"vdi du", "vdi list"},
		{"vdi cp vm new", "clone --copy"},
		{"vdi map vm", "sheep-nbd -c"},
		{"vdi extend vm 1G", "+SIZE"},
		{"convert -O qcow2 vm vm.qcow2", "vdi export"},
		{"send vm@one", "vdi backup"},
		{"trash ls", "--trash"},
		{"vdi trash restore gone", "undelete"},
		{"snap create vm@three", "snapshot NAME:TAG"},
		{"vdi snap ls vm", "history"},
		{"vdi snapshot create vm", "snapshot NAME:TAG"},
		{"vdi snapshot ls vm", "history"},
		{"vdi snapshot rm vm:one", "delete NAME:TAG"},
		{"vdi snapshot vm monday", "vm:monday"},
		{"vdi list -o json", "--json"},
		{"vdi snapshot -c monday vm", "vm1:monday"},
		{"vdi list --format json", "--json"},
		{"get nodes", "node list"},
		{"vdi inspect vm", "vdi info"},
		{"vdi create new --size 1G", "unknown option --size; Usage: sheep vdi create NAME SIZE"},
		{"trash rm vm", "--purge --id"}, // without it, the working VDI would go
		{"snap protect vm@one", "needs no protection"},
		{"node df", "node info"},
		{"node drive list", "'sheep node disk list'"},
		{"drives", "'sheep node disk list'"},
		{"cluster set fill-limit=80 trash-time=1h", "one setting at a time: begin with `sheep cluster set fill-limit=80`"},
		{"cluster set fill-limit=80 trash-time=1h resume-wait=1m", "one setting at a time"},
		{"cluster set fill-limit 80 90", "unexpected argument '90'"},
		{"cluster set fill-limit=80"},
		{"snapshot -l vm", "vdi history"},
		{"set copies=2 vm", "alter-copy"},
		{"pool ls", "cluster space"},
		{"backup create vm dir", "backup run"},
		{"vdi set copies=2 vm", "alter-copy"},
		{"vdi set vm size=2G", "vdi resize"},
		{"vdi label vm a=b", "setattr"},
		{"vdi info gone", "sheep vdi undelete"},
	} {
		var out strings.Builder
		code := run(t.Context(), strings.Fields("sheep "+row[0]), nil, &out, &out)
		if (code == 0) != (row[1] == "") || !strings.Contains(out.String(), row[1]) {
			t.Errorf("sheep %s: exit code %d, want the advice %q: %s", row[0], code, row[1], &out)
		}
	}
}

func TestTheAdviceForHabitsParses(t *testing.T) {
	for _, advice := range habits {
		for command := range strings.SplitSeq(advice, "' or '") {
			app, line := new(shell).app("sheep"), strings.Fields(strings.Replace(command, " ID ", " 1 ", 1))
			cmdline.Parse(app, line[1:]).Command.Action = func(c *cli.Context) error { return arguments(c, strings.Fields(c.Command.ArgsUsage)...) }
			if line[0] == "sheep" && execute(t.Context(), app, line) != nil {
				t.Errorf("%s is not accepted", command)
			}
		}
	}
}
