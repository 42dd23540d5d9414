package main

import (
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
)

func (s *shell) mirrorCommand() *command {
	return &command{Command: cli.Command{Name: "mirror", Usage: "keep VDIs at a second site, and move them between the sites"}, Topic: "Virtual disks", Below: []*command{
		s.mirrorRunCommand(),
		{Command: cli.Command{Name: "status", Usage: "show the mirror sets with their roles and their lag", Flags: withAsk(), Action: s.mirrorStatus},
			Examples: []string{"sheep mirror status", "sheep mirror status --json"}},
		{Command: cli.Command{Name: "demote", Usage: "make a set read-only here, and offer its last writes to the other site", Action: s.mirrorDemote,
			Flags: withAsk(&cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "do not ask if guests still use the VDIs, or the other site lacks some data"})},
			Args: []argument{setArg}, Examples: []string{"sheep mirror demote shop"}},
		{Command: cli.Command{Name: "promote", Usage: "make this cluster the primary site of a set", Action: s.mirrorPromote, Flags: withAsk(
			&cli.DurationFlag{Name: "wait", DefaultText: "do not wait", Usage: "wait up to this `TIME` for the last writes of the demoted site"},
			&cli.StringFlag{Name: "to", Usage: "take all VDIs back to this `MOMENT` of the history; their later data stays as snapshots"},
			&cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "continue without the other site, or with copies that differ; data may be missing"})},
			Args:     []argument{setArg},
			Examples: []string{"sheep mirror promote shop --wait 10m", "sheep mirror promote shop --force", "sheep mirror promote shop --force --to history-2026-12-26T190000Z"}},
		s.mirrorKeepCommand(), s.mirrorHistoryCommand(), s.mirrorVerifyCommand(),
		{Command: cli.Command{Name: "yield", Usage: "become the standby of a diverged set; this site's writes stay as snapshots", Flags: withAsk(forceFlag),
			Action: s.mirrorYield},
			Args: []argument{setArg}, Examples: []string{"sheep mirror yield shop"}},
		{Command: cli.Command{Name: "unpair", Usage: "forget the standby of a set, so that another cluster can replace it", Flags: withAsk(forceFlag),
			Action: func(c *cli.Context) error {
				return perform(s, c, mirrorFailure(c), (*manage.Client).UnpairMirror, mirrorRequest(c))
			}}, Args: []argument{setArg}, Examples: []string{"sheep mirror unpair shop"}},
		{Command: cli.Command{Name: "end", Usage: "end a mirror set at this site, and keep its VDIs", Flags: withAsk(forceFlag), Action: func(c *cli.Context) error {
			return perform(s, c, mirrorFailure(c), (*manage.Client).EndMirror, mirrorRequest(c))
		}}, Args: []argument{setArg}, Examples: []string{"sheep mirror end shop"}},
	}}
}

func mirrorRequest(c *cli.Context) manage.MirrorRequest {
	return manage.MirrorRequest{Set: c.Args().First()}
}

func mirrorFailure(c *cli.Context) string {
	return "Failed to " + c.Command.Name + " mirror set " + c.Args().First()
}

func (s *shell) mirrorStatus(c *cli.Context) error {
	all, err := request(s, c, "", (*manage.Client).Mirrors)
	if err != nil {
		return err
	}
	if len(all.Sets) == 0 && style(c) == output.Text {
		s.printf("There are no mirror sets: `sheep vdi set NAME mirror=SET` creates one.\n")
		return nil
	}
	t := output.NewTable(output.Column{Title: "Set"}, output.Column{Title: "Role"}, output.Column{Title: "Condition"},
		output.Column{Title: "Lag"}, output.Column{Title: "Last round"}, output.Column{Title: "VDIs"})
	for _, st := range all.Sets {
		lag, taken, unix := "-", "-", int64(0)
		if st.Lag != nil {
			lag = strconv.Itoa(int(math.Ceil(*st.Lag)))
		}
		if st.Round != "" {
			taken, unix = st.Taken.Local().Format(time.DateTime), st.Taken.Unix()
		}
		t.Row(st.Name, string(st.Role), string(st.Condition), st.LagText(), taken, strings.Join(st.VDIs, ", "))
		fields := []any{st.Name, string(st.Role), string(st.Condition), lag, unix}
		for _, name := range st.VDIs {
			fields = append(fields, name)
		}
		t.Record(fields...)
	}
	if err := t.Print(s.out, style(c), all); err != nil || style(c) != output.Text {
		return err
	}
	for _, st := range all.Sets {
		advice := []func() (string, string){st.Advice, st.UnmirroredAdvice, st.YieldedAdvice, st.KeptAdvice}
		if st.Condition != manage.MirrorDiffers {
			advice = append(advice, st.DiffersAdvice)
		}
		for _, advise := range advice {
			if text, next := advise(); text != "" {
				s.printf("\n%s: %s\nNext step: %s\n", st.Name, text, next)
			}
		}
	}
	return nil
}

// describeMirrors is the part of `sheep cluster info` on mirror sets.
func (s *shell) describeMirrors(sets []manage.MirrorStatus) {
	for _, st := range sets {
		s.printf("Mirror %s\n", st.Text())
		if _, next := st.Advice(); next != "" {
			s.printf("  Next step: %s\n", next)
		}
		if text, _ := st.KeptAdvice(); text != "" {
			s.printf("Mirror %s: %s\n", st.Name, text)
		}
	}
}

func (s *shell) mirrorDemote(c *cli.Context) error {
	st, err := call(s, c, mirrorFailure(c), (*manage.Client).DemoteMirror, mirrorRequest(c))
	return s.mirrorOutcome(c, st, err, "is read-only here. At the other site, run `sheep mirror promote "+st.Name+" --wait 10m`")
}

func (s *shell) mirrorPromote(c *cli.Context) (err error) {
	r := manage.PromoteRequest{Set: c.Args().First(), Force: c.Bool("force"), To: c.String("to")}
	if c.IsSet("to") && r.To == "" {
		return usagef("--to takes a moment that `sheep mirror history` lists")
	}
	if r.Wait, err = secondsOf(c, "wait", 0); err != nil {
		return err
	}
	st, err := call(s, c, mirrorFailure(c), (*manage.Client).PromoteMirror, r)
	return s.mirrorOutcome(c, st, err, "is primary here, and its VDIs can be written")
}

func (s *shell) mirrorYield(c *cli.Context) error {
	st, err := call(s, c, mirrorFailure(c), (*manage.Client).YieldMirror, mirrorRequest(c))
	return s.mirrorOutcome(c, st, err, "is a standby here, and gets the other site's data with the next round")
}

func (s *shell) mirrorOutcome(c *cli.Context, st manage.MirrorStatus, err error, text string) error {
	switch {
	case err != nil:
		return err
	case style(c) == output.JSON:
		return output.Value(s.out, st)
	}
	s.inform(c, "Mirror set %s %s.\n", st.Name, text)
	return nil
}
