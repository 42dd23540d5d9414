package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/plain"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

func (s *shell) clusterCommand() *command {
	return &command{Command: cli.Command{Name: "cluster", Usage: "manage the cluster as a whole"},
		Topic: "Running a cluster", Topics: []string{"Health", "Setup", "Maintenance", "After a permanent loss"},
		Below: []*command{s.infoCommand(), s.clusterSpaceCommand(), s.eventsCommand(), s.doctorCommand(), s.clusterCheckCommand(), s.clusterWaitCommand(), s.watchCommand(),
			s.clusterFormatCommand(), s.joinCommand(), s.joinTokenCommand(), s.clusterSetCommand(), s.defaultCopiesCommand(), s.clusterImportCommand(), s.clusterUpgradeCommand(),
			s.clusterShutdownCommand(), s.secureCommand(), s.rotateCommand(), s.rescueCommand(), s.recoverCommand(), s.acknowledgeCommand()}}
}

func (s *shell) infoCommand() *command {
	return &command{Command: cli.Command{Name: "info", Usage: "show the cluster's status, findings and history", Action: s.clusterInfo, Flags: withAsk(
		&cli.BoolFlag{Name: "all", Usage: "show all findings, remedies and details, also while the cluster is in trouble"})},
		Topic: "Health", Examples: []string{"sheep cluster info", "sheep cluster info -a 10.0.0.1,10.0.0.2 --json"}}
}

func (s *shell) statusCommand() *command {
	return &command{Command: cli.Command{Name: "status", Usage: "show the cluster's health in a few lines, or its troubles and what to do", Action: s.clusterInfo,
		Flags: s.infoCommand().Flags},
		Topic: "Running a cluster", Examples: []string{"sheep status"}}
}

// clusterInfo is `cluster info` and `status`. They differ only while there is no trouble.
func (s *shell) clusterInfo(c *cli.Context) error {
	get := (*manage.Client).ShortStatus
	if c.Bool("all") || style(c) == output.JSON {
		get = (*manage.Client).Status
	}
	summary := c.Command.Name == "status" && style(c) == output.Text
	// Nodes that hang delay the answer. The cause of that is no news here: the status will say it.
	var st manage.Status
	err := s.direct(c, "", func(m *manage.Client) (err error) {
		ctx, cancel := context.WithTimeout(c.Context, askTimeout)
		defer cancel()
		st, err = get(m, ctx)
		return err
	})
	switch {
	case err != nil:
		return err
	case style(c) == output.JSON:
		return output.Value(s.out, st)
	case style(c) == output.Raw:
		s.printf("%s\n", st.Text)
	case !c.Bool("all") && slices.ContainsFunc(st.Findings, health.Finding.IsTrouble):
		s.describeCondition(&st)
		s.describeLevel(&st)
		s.printf("%s", plain.Lines(troublesText(&st)))
		return nil
	case summary && isOrdinary(&st) && !slices.ContainsFunc(st.Findings, health.Finding.IsTrouble):
		s.summarize(c, &st)
	default:
		s.describeCondition(&st)
		s.describeDetails(&st)
	}
	if !summary || c.Bool("all") {
		s.lastEpochs(c, st)
	}
	return nil
}

func (s *shell) describeCondition(st *manage.Status) {
	s.printf("Cluster status: %s\n", headline(st))
	for _, t := range st.Join {
		s.printf("Cannot join %s: %s\n", t.Addr, t.Fault)
	}
	if st.Next != "" {
		s.printf("Next step: %s\n", st.Next)
	}
}

func (s *shell) describeLevel(st *manage.Status) {
	if st.Levels != nil && st.Levels.Words() != "" {
		s.printf("Cluster level: %s\n", st.Names.Spell(st.Levels.Words()))
	}
}

func (s *shell) describeDetails(st *manage.Status) {
	for _, n := range st.Maintenance {
		s.printf("Maintenance: %s\n", n.Text())
	}
	for _, d := range st.Disks {
		s.printf("Disk %s: %s of %s (%s)\n", d.State, d.Path, st.Names.Spell(d.Node), cmp.Or(d.Fault, units.Human(d.Avail)+" of "+units.Human(d.Size)+" left"))
	}
	s.describePlacement(st)
	for _, m := range st.Metadata {
		problem, next := m.Text()
		s.printf("Metadata: %s: %s\n", st.Names.Spell(problem), next)
	}
	for _, r := range st.NoRoom {
		s.printf("No room: %s\n", st.Names.Spell(r.Text()))
	}
	for _, w := range st.Waits {
		s.printf("Waiting: %s\n", st.Names.Spell(w.Text()))
	}
	s.describeMirrors(st.Mirrors)
	s.describeDeleted(st.Deleted)
	s.describeTrash(st.Trash)
	s.describeLevel(st)
	if words := securityWords(st.Security); words != "" {
		s.printf("Security: %s\n", words)
	}
	s.securityNotes(st.Security)
	s.describeSlowDrives(st)
	s.describeSurvival(st.Survives)
	s.describeSpace(st.Space, st.Names)
	s.describePools(st)
	if r := st.Rescue; r != nil && r.Count > 0 {
		s.printf("Cluster rescued at %s\n", r.Last.Local().Format(time.ANSIC))
	}
	s.printf("%s", plain.Lines(findingsText(unsaid(st))))
}

func (s *shell) describeDeleted(d *manage.Deleted) {
	if d == nil {
		return
	}
	if d.Waiting > 0 {
		s.printf("Deleted: %d VDIs and snapshots, their data is being freed: %s\n", d.Waiting, units.Human(d.Bytes))
	}
	for _, r := range d.Read {
		s.printf("Deleted: %s, which uses space until its readers have closed it: %s\n", r.Name, strings.Join(r.Readers, ", "))
	}
}

func (s *shell) describePools(st *manage.Status) {
	for i, p := range st.Pools {
		which, fresh := "", ""
		if p.Code != "" {
			fresh = fmt.Sprintf(" at rest; %d of new data", p.Copies)
		}
		if i > 0 {
			which = fmt.Sprintf(" (pool %d)", p.ID)
		}
		s.printf("Copies%s: %s%s%s, at least %d to write; %d placement groups\n", which, p.Short(p.Copies), manage.OnDrives(p.Class), fresh, p.MinCopies, p.Groups)
		if p.OnlyTrash {
			s.printf("  Only the trash uses this pool. It is removed when those VDIs expire or are purged: see `sheep vdi list --trash`.\n")
		}
	}
	if warning := st.MinCopiesWarning(); warning != "" {
		s.printf("Warning: %s\n", warning)
	}
	if len(st.Pools) > 1 {
		s.printf("Copies of new VDIs: %s%s\n", st.DefaultEncoding().Short(st.DefaultCopies()), manage.OnDrives(st.DefaultClass()))
	}
	for _, t := range st.Transfers {
		s.printf("Changing copies: %s\n", t.Text())
	}
	if !st.Created.IsZero() {
		s.printf("Cluster created at %s\n", st.Created.Local().Format(time.ANSIC))
	}
}

// epochsShown is how much of the cluster's history people get.
const epochsShown = 10

func (s *shell) lastEpochs(c *cli.Context, st manage.Status) {
	switch older := len(st.Epochs) - epochsShown; {
	case older > 0 && style(c) == output.Text:
		st.Epochs = st.Epochs[:epochsShown]
		s.epochs(c, &st)
		s.printf("(and %d older; --raw lists them)\n", older)
	case len(st.Epochs) > 0:
		s.epochs(c, &st)
	}
}

func (s *shell) epochs(c *cli.Context, st *manage.Status) {
	s.inform(c, "\nEpoch Time           Version [Host:Port:V-Nodes,,,]\n")
	for _, e := range st.Epochs {
		nodes := "[" + strings.Join(e.Nodes, ", ") + "]"
		if style(c) == output.Raw {
			s.printf("%d %d %s\n", e.Time.Unix(), e.Epoch, nodes)
			continue
		}
		s.printf("%s %6d %s\n", e.Time.Local().Format(time.DateTime), e.Epoch, nodes)
	}
}

// formatTimeout is longer than the node waits for the others to come into service.
const formatTimeout = 5 * time.Minute

func (s *shell) clusterFormat(c *cli.Context) error {
	keep, err := copiesOption(c)
	if !c.IsSet("copies") {
		keep.copies = 3
	}
	r := manage.FormatRequest{Copies: keep.copies, Code: keep.code, Compress: keep.compress, MinCopies: c.Int("min-copies"), PGs: c.Int("pgs"), Few: c.Bool("force")}
	if err := cmp.Or(err, r.Validate()); err != nil {
		return err
	}
	st, err := request(s, c, "", (*manage.Client).Status)
	switch {
	case err != nil:
		return err
	case st.State != "unformatted" && st.State != "joining":
		return manage.Refuse(state.ErrFormatted, "", "Failed to format the cluster: it is formatted already; %s", health.StartOver)
	case len(st.Join) > 0 && r.Copies == 1 && !r.Few: // with more copies, the node itself refuses
		what := fmt.Sprintf("This node cannot join %s: %s. Formatting creates a new cluster without that node.", st.Join[0].Addr, st.Join[0].Fault)
		if err := s.doubt(c, what); err != nil {
			return err
		}
	}
	if r.Authority, err = authorityToTakeOver(c); err != nil {
		return err
	}
	done, err := requestWithin(s, c, formatTimeout, "Failed to format the cluster", func(m *manage.Client, ctx context.Context) (manage.Formatted, error) {
		return m.FormatWithWarnings(ctx, r)
	})
	if err != nil {
		return err
	}
	for _, warning := range done.Warnings {
		fmt.Fprintf(s.err, "Warning: %s\n", warning)
	}
	if requiresTLS(st.Security) {
		l, _ := r.Layout()
		return s.createJoinToken(c, manage.JoinTokenRequest{Uses: max(2, l.Nodes()-1)})
	}
	if securityWords(st.Security) != "" {
		if now, err := request(s, c, "", (*manage.Client).Security); err == nil {
			fmt.Fprintf(s.err, "Warning: %s: %s\n", now.Warning, now.Next)
		}
	}
	if style(c) != output.JSON {
		return nil
	}
	return show(s, c, "The cluster is formatted, but cannot be shown", (*manage.Client).Status, nil)
}

func (s *shell) clusterUpgradeCommand() *command {
	return &command{Command: cli.Command{Name: "upgrade", Usage: "enable the features of a new release, once all nodes and clients run it", Flags: withAsk(forceFlag),
		Action: s.clusterUpgrade},
		Topic: "Maintenance", Examples: []string{"sheep cluster upgrade"}}
}

func (s *shell) clusterUpgrade(c *cli.Context) error {
	var l manage.Levels
	err := s.manage(c, "Failed to upgrade the cluster", func(ctx context.Context, m *manage.Client) (err error) {
		l, err = m.Upgrade(ctx)
		return err
	})
	switch {
	case err != nil:
		return err
	case style(c) == output.JSON:
		return output.Value(s.out, l)
	}
	s.printf("Cluster level: %d\n", l.Now)
	return nil
}

func (s *shell) clusterCheckCommand() *command {
	return &command{Command: cli.Command{Name: "check", Usage: "check the data: compare all copies byte by byte, and repair bad blocks", Flags: withAsk(), Action: s.clusterCheck},
		Topic: "Health", Examples: []string{"sheep cluster check"}}
}

func (s *shell) clusterCheck(c *cli.Context) error {
	v, err := call(s, c, "Failed to check the cluster", (*manage.Client).Verify, manage.VerifyRequest{})
	if err != nil {
		return err
	}
	return s.checkVerdict(c, v, "cluster check")
}

func (s *shell) checkVerdict(c *cli.Context, v manage.Verdict, what string) error {
	if style(c) == output.JSON {
		output.Value(s.out, v)
	} else {
		shards := v.ShardsRepaired + v.ShardsLeft
		if blocks := v.Repaired + v.Left - shards; blocks > 0 {
			s.printf("%d bad blocks or block tables found, %d repaired\n", blocks, v.Repaired-v.ShardsRepaired)
		}
		if shards > 0 {
			s.printf("%d bad or missing shards found, %d rebuilt\n", shards, v.ShardsRepaired)
		}
		for _, line := range append(v.Findings, v.Errors...) {
			s.printf("%s\n", line)
		}
		if v.OK {
			s.printf("OK: %d objects in %d groups, all replicas equal\n", v.Objects, v.Groups)
		}
	}
	switch {
	case len(v.Findings) > 0:
		return fmt.Errorf("%s: %d findings in %d objects", what, len(v.Findings), v.Objects)
	case len(v.Errors) > 0:
		return errors.New(what + ": not everything could be checked")
	}
	return nil
}

func (s *shell) clusterShutdownCommand() *command {
	return &command{Command: cli.Command{Name: "shutdown", Usage: "stop all nodes cleanly", Flags: withAsk(), Action: func(c *cli.Context) error {
		return s.send(c, "Failed to shut down the cluster", (*manage.Client).Shutdown)
	}}, Topic: "Maintenance", Examples: []string{"sheep cluster shutdown"}}
}
