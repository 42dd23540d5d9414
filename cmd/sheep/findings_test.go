package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
)

func TestEachFindingHasItsTextAndRemedies(t *testing.T) {
	start := health.Advice("start a")
	text := findingsText([]health.Finding{
		{Key: health.Key{Code: health.NodeDown, Subject: health.OfNode(2)}, Text: "a is down", Remedies: append(start, health.Advice("otherwise remove a")...)},
		{Key: health.Key{Code: health.CopiesMissing}, Text: "copies lack", Remedies: start, VDIs: []string{"vm"}, VDICount: 3},
	})
	if !regexp.MustCompile(`node-down, node 2.*\s+a is down\s+Remedy: start a\s+Remedy: otherwise remove a\s+` +
		`copies-missing.*\s+copies lack\s+VDIs: vm and 2 more\s+Remedy: start a\n$`).MatchString(text) {
		t.Error(text)
	}
}

// The simulation's robot runs operations, not their words. So the command line has to accept those.
func TestTheCommandsOfRemediesParse(t *testing.T) {
	m := state.New()
	m.Nodes = []*state.Node{{Addr: "10.0.0.1:7000", Name: "alpha"}}
	node, drive := health.OfNode(0), health.OfDrive(0, "/mnt/d")
	for _, op := range []health.Op{
		{Kind: health.AddDrive, Subject: node}, {Kind: health.AddDrive, Subject: node, Arg: "ssd"},
		{Kind: health.Drain, Subject: node}, {Kind: health.Undrain, Subject: node}, {Kind: health.RemoveNode, Subject: node},
		{Kind: health.RemoveDrive, Subject: drive}, {Kind: health.Force}, {Kind: health.Rescue}, {Kind: health.JoinRescue, Subject: node},
		{Kind: health.SetMinCopies, Arg: "1"}, {Kind: health.SetMinCopies, Arg: "default"}, {Kind: health.Check},
		{Kind: health.SetFillLimit, Arg: "95"},
	} {
		words := (&health.Facts{Map: m}).Words(op)
		commands := regexp.MustCompile("`(sheep [^`]*)`").FindAllStringSubmatch(words, -1)
		if len(commands) == 0 {
			t.Errorf("%s has no command: %s", op.Kind, words)
		}
		for _, command := range commands {
			app, line, ran := new(shell).app("sheep"), strings.Fields(command[1]), false
			app.Writer, app.ErrWriter = t.Output(), t.Output()
			c := cmdline.Parse(app, line[1:]).Command
			c.Action = func(ctx *cli.Context) error {
				ran = len(c.Subcommands) == 0 && ctx.NArg() == len(c.Args)
				return nil
			}
			if err := execute(t.Context(), app, line); err != nil || !ran {
				t.Errorf("%s is not accepted: %v", command[0], err)
			}
		}
	}
}

func TestTheShortStatusSaysEachThingOnce(t *testing.T) {
	st := &manage.Status{Is: manage.Running, Text: "running", Next: "add a drive"}
	room := append(health.Advice("add a drive"), health.Advice("delete VDIs")...)
	for id := range state.NodeID(5) {
		st.Findings = append(st.Findings, health.Finding{Key: health.Key{Code: health.DriveFull, Subject: health.OfDrive(id, "/d")}, Severity: health.Critical,
			Text: "a drive has nothing left", VDIs: strings.Fields("a b c d e f"), VDICount: 9, Remedies: room})
	}
	st.Findings = append(st.Findings,
		health.Finding{Key: health.Key{Code: health.JobStalled}, Severity: health.Warning, Text: "a job waits", Remedies: room},
		health.Finding{Key: health.Key{Code: health.NodeDown}, Severity: health.Warning, Text: "x is down", Remedies: append(health.Advice("start x"), room...)},
		health.Finding{Key: health.Key{Code: health.SpaceLow}, Severity: health.Warning, Text: "little is left", Remedies: room})
	if got := headline(st); got != "running, but a drive is full, so writes fail" {
		t.Error(got)
	}
	text := troublesText(st)
	for part, want := range map[string]int{"nothing left (and 4 more)": 1, "drive-full": 1, "a, b, c, d, e and 4 more": 1, "a job waits": 1, "Remedy: start x": 1,
		"add a drive": 0, "delete VDIs": 0, "Other findings: space-low.": 1, "little is left": 0} {
		if strings.Count(text, part) != want {
			t.Errorf("%q should occur %d times in:%s", part, want, text)
		}
	}
}

func TestAnAcknowledgedFindingHidesNoOther(t *testing.T) {
	down := func(id state.NodeID, text string) health.Finding {
		return health.Finding{Key: health.Key{Code: health.NodeDown, Subject: health.OfNode(id)}, Severity: health.Warning, Text: text + " is down", Remedies: health.Advice("start " + text)}
	}
	st := &manage.Status{Is: manage.Running, Findings: []health.Finding{down(0, "a")}}
	st.Findings[0].Acknowledged = &health.Acknowledgement{Reason: "it is known"}
	if text := troublesText(st); !strings.Contains(text, "a is down") || !strings.Contains(text, "it is known") || strings.Contains(text, "start a") {
		t.Error(text)
	}
	st.Findings = append(st.Findings, down(1, "b"))
	if text := troublesText(st); !strings.Contains(text, "b is down (and 1 more)") || strings.Contains(text, "it is known") || !strings.Contains(text, "start b") {
		t.Error(text)
	}
}

func TestAMissingQuorumIsExplainedOnce(t *testing.T) {
	st := &manage.Status{Is: "no-majority", Text: "waiting: 1 of 3 voters respond", Next: "start b; if it is lost, rescue"}
	st.Findings = []health.Finding{
		{Key: health.Key{Code: health.NoQuorum}, Severity: health.Critical, Text: "1 of 3 voters respond",
			Remedies: slices.Concat(health.Advice("start b"), health.Advice("if it is lost, rescue"))},
		{Key: health.Key{Code: health.ClockWrong}, Severity: health.Warning, Text: "a clock is wrong", Remedies: health.Advice("set it")},
	}
	head := headline(st) + "\n" + st.Next
	for text, parts := range map[string][]string{
		head + troublesText(st):         {"voters respond", "start b", "rescue", "no-quorum"},
		head + findingsText(unsaid(st)): {"voters respond", "start b", "rescue", "no-quorum", "a clock is wrong", "set it"},
	} {
		for _, part := range parts {
			if strings.Count(text, part) != 1 {
				t.Errorf("%q should occur once in:\n%s", part, text)
			}
		}
	}
}
