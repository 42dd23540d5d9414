package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

func (s *shell) mirrorKeepCommand() *command {
	return &command{Command: cli.Command{Name: "keep", Usage: "set the rule by which this site, as the standby, keeps a history of a set", Flags: withAsk(forceFlag),
		Action: s.mirrorKeep},
		Args:     []argument{setArg, {Name: "RULE", Help: "how many moments to keep, such as '24 hourly, 7 daily'; none deletes them all", Complete: cmdline.OneOf("none")}},
		Examples: []string{"sheep mirror keep shop '24 hourly, 7 daily'"}}
}

func (s *shell) mirrorKeep(c *cli.Context) error {
	r := manage.KeepRequest{Set: c.Args().Get(0), Rule: c.Args().Get(1)}
	h, err := call(s, c, "Failed to set the history of mirror set "+r.Set, (*manage.Client).KeepMirror, r)
	switch {
	case err != nil:
		return err
	case style(c) == output.JSON:
		return output.Value(s.out, h)
	case h.Rule == "":
		s.inform(c, "This site keeps no history of mirror set %s.\n", h.Set)
	default:
		s.inform(c, "This site keeps %s of mirror set %s, and has %s now.\n", h.Rule, h.Set, units.Count(len(h.Moments), "moment", "moments"))
	}
	return nil
}

func (s *shell) mirrorHistoryCommand() *command {
	return &command{Command: cli.Command{Name: "history", Usage: "list the moments that this site keeps of a set", Flags: withAsk(), Action: s.mirrorHistory},
		Args: []argument{setArg}, Examples: []string{"sheep mirror history shop"}}
}

func (s *shell) mirrorHistory(c *cli.Context) error {
	h, err := call(s, c, "Failed to list the history of mirror set "+c.Args().First(), (*manage.Client).GetMirrorHistory, mirrorRequest(c))
	if err != nil {
		return err
	}
	if style(c) == output.Text {
		if h.Rule == "" {
			s.printf("This site keeps no history of %s: `sheep mirror keep %[1]s '24 hourly, 7 daily'` at the standby begins one.\n", h.Set)
			return nil
		}
		if s.printf("Rule: %s\n", h.Rule); len(h.Moments) == 0 {
			s.printf("The first moment comes with the next round that this site pulls.\n")
			return nil
		}
	}
	t := output.NewTable(output.Column{Title: "Moment"}, output.Column{Title: "Data from"}, output.Column{Title: "VDIs"})
	for _, o := range h.Moments {
		names := strings.Join(o.VDIs, ", ")
		if o.Deleted > 0 {
			names += fmt.Sprintf(" (%d deleted)", o.Deleted)
		}
		t.Row(o.Tag, o.Time.Local().Format(time.DateTime), names)
		fields := []any{o.Tag, o.Time.Unix(), o.Deleted}
		for _, name := range o.VDIs {
			fields = append(fields, name)
		}
		t.Record(fields...)
	}
	return t.Print(s.out, style(c), h)
}
