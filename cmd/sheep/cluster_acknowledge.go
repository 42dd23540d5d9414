package main

import (
	"math"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

func (s *shell) acknowledgeCommand() *command {
	return &command{Command: cli.Command{Name: "acknowledge", Aliases: []string{"ack"}, Usage: "keep findings from sending mails and firing alerts for a time",
		Description: "It ends early when a finding gets worse or ends. The finding is still listed, and still counts for ok-to-stop and wait.", Action: s.clusterAcknowledge,
		Flags: withAsk(
			&cli.StringFlag{Name: "for", Usage: "for at most this `TIME`, such as 4h or 7d"},
			&cli.StringFlag{Name: "reason", Usage: "the `TEXT` that is shown with the finding"},
			&cli.StringFlag{Name: "about", DefaultText: "all of that code", Usage: "only the findings about this `SUBJECT`, such as a node or a drive's directory"},
			&cli.BoolFlag{Name: "undo", Usage: "end the acknowledgement"})},
		Topic: "Health",
		Args:  []argument{{Name: "CODE", Help: "the code of a finding, as sheep status shows it", Complete: cmdline.OneOf(findingCodes()...), Repeated: true}},
		Examples: []string{"sheep cluster acknowledge node-down copies-missing --for 2d --reason 'a new board is ordered'",
			"sheep cluster acknowledge drive-slow --about node2 --undo"}}
}

func (s *shell) clusterAcknowledge(c *cli.Context) error {
	undo := c.Bool("undo")
	if undo && (c.IsSet("for") || c.IsSet("reason")) {
		return usagef("%s: --undo takes neither --for nor --reason", c.Command.HelpName)
	} else if !undo && (!c.IsSet("for") || !c.IsSet("reason")) {
		return usagef("%s: add --for and --reason, such as --for 2d --reason 'a new drive is ordered'", c.Command.HelpName)
	}
	period, err := units.ParseDuration(c.String("for"))
	if err != nil && !undo {
		return usagef("Invalid --for: %v", err)
	}
	all := []health.Finding{}
	for _, code := range c.Args().Slice() {
		var list []health.Finding
		if undo {
			list, err = call(s, c, "Failed to end the acknowledgement", (*manage.Client).EndAcknowledgement, manage.FindingRequest{Code: code, About: c.String("about")})
		} else {
			list, err = call(s, c, "Failed to acknowledge the finding", (*manage.Client).Acknowledge,
				manage.AcknowledgeRequest{Code: code, About: c.String("about"), Seconds: int(math.Ceil(period.Seconds())), Reason: c.String("reason")})
		}
		if err != nil {
			return err
		}
		for _, f := range list {
			s.printAcknowledged(c, f)
		}
		all = slices.Concat(all, list)
	}
	if style(c) == output.JSON {
		return output.Value(s.out, append([]health.Finding{}, all...))
	}
	if !undo {
		s.printUnacknowledged(c)
	}
	return nil
}

// printUnacknowledged names the findings that still send mails: one failure often causes several.
func (s *shell) printUnacknowledged(c *cli.Context) {
	st, err := request(s, c, "", (*manage.Client).Status)
	if err != nil {
		return // the acknowledgement has succeeded
	}
	var codes []string
	for _, f := range st.Findings {
		if f.Acknowledged == nil && f.Severity != health.Info && !slices.Contains(codes, string(f.Code)) {
			codes = append(codes, string(f.Code))
		}
	}
	if codes != nil {
		s.inform(c, "Still not acknowledged: %s\n", strings.Join(codes, " "))
	}
}

func (s *shell) printAcknowledged(c *cli.Context, f health.Finding) {
	title := strings.TrimSuffix(string(f.Code)+", "+f.Label(), ", ")
	if f.Acknowledged == nil {
		s.inform(c, "%s: not acknowledged\n", title)
	} else {
		s.inform(c, "%s: acknowledged until %s\n", title, units.Minute(f.Acknowledged.Until))
	}
}

// findingCodes completes a code.
func findingCodes() (codes []string) {
	for _, k := range health.Kinds {
		codes = append(codes, string(k.Code))
	}
	return codes
}
