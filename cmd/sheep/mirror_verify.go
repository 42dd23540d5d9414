package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/mirror"
)

func (s *shell) mirrorVerifyCommand() *command {
	return &command{Command: cli.Command{Name: "verify", Usage: "compare a set with the other site, or repair one of its VDIs", Action: s.mirrorVerify,
		Description: "It runs at either site, reads all data at both, and sends only digests. It fails if the sites differ. " +
			"A repair overwrites the differing blocks at this site, and keeps the VDI's previous data as a snapshot. " +
			"The token for the other site is that of `sheep mirror run`.", Flags: withAsk(
			&cli.StringFlag{Name: "repair-from", Usage: "repair one VDI here with the blocks of the other site, whose `ROLE` is primary or standby"},
			&cli.StringFlag{Name: "site", DefaultText: "that of this site's `sheep mirror run`", Usage: "the other `SITE`, such as sheep://HOST"},
			peerTokenFlag())},
		Args:     []argument{setArg, {Name: "NAME", Help: "a VDI of the set, or a pattern (default: all)", Complete: cmdline.VDIs, Optional: true, Repeated: true}},
		Values:   values{"repair-from": cmdline.OneOf("primary", "standby")},
		Examples: []string{"sheep mirror verify shop --peer-token-file site-a.token", "sheep mirror verify shop vm-data --repair-from primary"}}
}

func (s *shell) mirrorVerify(c *cli.Context) error {
	set, names, from := c.Args().First(), c.Args().Tail(), state.MirrorRole(c.String("repair-from"))
	failure, verb := mirrorFailure(c), "comparing"
	if c.IsSet("repair-from") {
		if from != state.MirrorPrimary && from != state.MirrorStandby {
			return usagef("--repair-from takes primary or standby, not '%s'", from)
		}
		if len(names) != 1 {
			return usagef("--repair-from needs the name of one VDI: sheep mirror verify SET NAME --repair-from %s", from)
		}
		failure, verb = "Failed to repair "+names[0], "repairing"
	}
	addrs, err := s.otherSite(c, failure)
	if err != nil {
		return err
	}
	log := &mirrorLog{s: s, verb: verb, shown: map[string]time.Time{}}
	err = s.withMirror(c, mirror.Config{Progress: log.progress}, addrs, func(ctx context.Context, service *mirror.Service) error {
		if from != "" {
			r, err := service.Repair(ctx, set, names[0], from)
			return s.printRepair(c, r, from, err)
		}
		list, err := service.Verify(ctx, set, names)
		return s.printComparisons(c, list, err)
	})
	if different, ok := errors.AsType[differences](err); ok {
		return different
	}
	return wrapFailure(failure, err)
}

// differences is the outcome of a complete comparison that has not found all VDIs equal.
type differences struct{ error }

// otherSite returns the nodes of --site, or those that this site's service has reported.
func (s *shell) otherSite(c *cli.Context, failure string) ([]string, error) {
	if c.IsSet("site") {
		return parseSite(c.String("site"))
	}
	st, err := call(s, c, failure, (*manage.Client).GetMirror, mirrorRequest(c))
	if err != nil {
		return nil, err
	}
	if st.OtherSite == "" {
		return nil, fmt.Errorf("%s: no `sheep mirror run` at this site has reported the other site's nodes: name them with --site sheep://HOST", failure)
	}
	return parseSite(clusterScheme + st.OtherSite)
}

// sendsMirror reports whether this site is known to be the primary one of the set.
func (s *shell) sendsMirror(c *cli.Context) bool {
	st, err := call(s, c, mirrorFailure(c), (*manage.Client).GetMirror, mirrorRequest(c))
	return err == nil && st.Sends()
}

func verdictOf(x mirror.Comparison) string {
	switch {
	case x.Different > 0:
		return "differs"
	case x.Uncopied:
		return "uncopied"
	}
	return "equal"
}

// describeDifferences says where a VDI differs, and gives hints on which site has lost data.
func describeDifferences(x mirror.Comparison) string {
	text := fmt.Sprintf("%s in %s, the first at offset %d", units.Human(x.Different), units.Count(len(x.Ranges), "range", "ranges"), x.Ranges[0].Offset)
	for _, hint := range []struct {
		bytes uint64
		what  string
	}{{x.Here.Zeros, "zeros here"}, {x.Here.Unreadable, "unreadable here"}, {x.There.Zeros, "zeros at the other site"}, {x.There.Unreadable, "unreadable at the other site"}} {
		if hint.bytes > 0 {
			text += fmt.Sprintf("; %s %s", units.Human(hint.bytes), hint.what)
		}
	}
	return text
}

func (s *shell) printComparisons(c *cli.Context, list []mirror.Comparison, err error) error {
	var differing, uncopied []string
	for _, x := range list {
		text := verdictOf(x)
		if x.Different > 0 {
			differing, text = append(differing, x.VDI), text+": "+describeDifferences(x)
		} else if x.Uncopied {
			uncopied, text = append(uncopied, x.VDI), "not compared: the sites have no round of it in common"
		}
		if style(c) == output.Raw {
			output.Fields(s.out, x.VDI, verdictOf(x), x.Different)
		}
		s.inform(c, "%s: %s\n", x.VDI, text)
	}
	if style(c) == output.JSON && (err == nil || len(list) > 0) {
		err = cmp.Or(err, output.Value(s.out, append([]mirror.Comparison{}, list...)))
	}
	switch {
	case err != nil:
		return err
	case len(differing) > 0:
		repair := func(from state.MirrorRole) string {
			options := []string{"--repair-from", string(from)}
			if c.IsSet("site") && s.sendsMirror(c) == (from == state.MirrorStandby) { // the command for this site
				options = append(options, "--site", c.String("site"))
			}
			return backup.Suggest("mirror verify", []string{c.Args().First(), differing[0]}, options...)
		}
		return differences{fmt.Errorf("The sites differ in %s. If the standby has lost data, run %s there. If the primary site has, stop the guest and run %s there. "+
			"A repair at the primary site counts only after the next round",
			strings.Join(differing, ", "), repair(state.MirrorPrimary), repair(state.MirrorStandby))}
	case len(uncopied) > 0:
		return differences{fmt.Errorf("Could not compare %s: try again after the next round", strings.Join(uncopied, ", "))}
	}
	return nil
}

func (s *shell) printRepair(c *cli.Context, r mirror.Repair, from state.MirrorRole, err error) error {
	if err != nil {
		if r.Kept != "" {
			err = fmt.Errorf("%w; %s has its data from before the repair", err, r.Kept)
		}
		return err
	}
	switch {
	case style(c) == output.JSON:
		err = output.Value(s.out, r)
	case style(c) == output.Raw:
		output.Fields(s.out, r.VDI, r.Different, r.Repaired, r.Newer, cmp.Or(r.Kept, "-"))
	case r.Different == 0:
		s.printf("%s: equal, so nothing was repaired\n", r.VDI)
	default:
		s.printf("%s: repaired %s of %s\n", r.VDI, units.Human(r.Repaired), describeDifferences(r.Comparison))
		if r.Newer > 0 {
			s.printf("%s were written here after the last round, and stay as they are.\n", units.Human(r.Newer))
		}
		if r.Kept != "" {
			s.printf("Its previous data stays in %s until you delete that snapshot.\n", r.Kept)
		}
		if r.Kept != "" && r.Here.Unreadable > 0 {
			s.printf("It has the unreadable blocks, so the finding data-damaged may last until you delete it with --purge.\n")
		}
		if from == state.MirrorStandby {
			s.printf("The sites are equal after the next round. Verify the set again then.\n")
		}
	}
	if left := r.Different - r.Repaired - r.Newer; left > 0 {
		return fmt.Errorf("%s are unreadable at the other site, and stay as they are here", units.Human(left))
	}
	return err
}
