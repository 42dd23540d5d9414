package main

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/app/setup"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

const setupHelp = "It checks the drives, the token, the ports and the host's name, shows its plan, formats and mounts the drives, starts the node, creates or joins a secure cluster, and runs the doctor. " +
	"It formats only blank drives, and keeps the data on a node's old drive. If it is interrupted, repeat it."

func (s *shell) setupCommand() *command {
	return &command{Command: cli.Command{Name: "setup", Usage: "make this machine a node of a new or an existing cluster", Description: setupHelp, Action: s.setup,
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "drive", Usage: "store data on this block `DEVICE`; repeat the option for further drives"},
			&cli.StringFlag{Name: "join", DefaultText: "create a cluster", Usage: "join the cluster that issued this `TOKEN`; - reads it from stdin"},
			&cli.BoolFlag{Name: "witness", Usage: "with --join: store no data, and only vote"},
			&cli.StringFlag{Name: "listen", DefaultText: "the only one, or the one that leads to the cluster", Usage: "the node's address, as `IP` or as a subnet that has it"},
			&cli.StringFlag{Name: "peer-listen", Usage: "addresses or subnets, as `IP[/BITS],...`, of a separate network for replication"},
			&cli.IntFlag{Name: "copies", Aliases: []string{"c"}, Value: 3, Usage: "a new cluster keeps `N` copies"},
			&cli.BoolFlag{Name: "dry-run", Usage: "only show the plan"},
			&cli.BoolFlag{Name: "json", Usage: "with --dry-run: print the plan as JSON"},
			forceFlag}},
		Topic: "Running a cluster", Values: values{"drive": cmdline.Files},
		Examples: []string{"sheep setup --drive /dev/sdb", "sheep setup --drive /dev/sdb --drive /dev/sdc --join TOKEN", "sheep setup --witness --join TOKEN"}}
}

// driveHint is for a drive that is given to setup without its flag.
func driveHint(c *cli.Context) string {
	if c.Command.Name == "setup" && strings.HasPrefix(c.Args().First(), "/dev/") {
		return " (write --drive " + c.Args().First() + ")"
	}
	return ""
}

// setupRequest checks the flags.
func (s *shell) setupRequest(c *cli.Context) (r setup.Request, err error) {
	r = setup.Request{Drives: c.StringSlice("drive"), Witness: c.Bool("witness"), PeerListen: strings.ReplaceAll(c.String("peer-listen"), " ", ""), Copies: c.Int("copies"), CopiesSet: c.IsSet("copies"),
		MayJoin: c.Bool("json")}
	switch {
	case r.Witness && len(r.Drives) > 0:
		return r, usagef("sheep setup: a witness stores no data: leave out --witness or --drive")
	case c.IsSet("copies") && c.IsSet("join"):
		return r, usagef("sheep setup: --copies is for a new cluster: leave out --copies or --join")
	case c.Bool("json") && !c.Bool("dry-run"):
		return r, usagef("sheep setup: --json needs --dry-run")
	case r.Copies < 1:
		return r, usagef("Invalid --copies %d: use at least 1", r.Copies)
	}
	if err := (&manage.FormatRequest{Copies: r.Copies}).Validate(); err != nil {
		return r, usageError(err)
	}
	if c.IsSet("listen") {
		text := strings.Trim(c.String("listen"), "[]")
		if ip, err := netip.ParseAddr(text); err == nil {
			text = fmt.Sprintf("%s/%d", ip, ip.BitLen())
		}
		if r.Listen, err = netip.ParsePrefix(text); err != nil {
			return r, usagef("Invalid --listen '%s': use an IP address such as 10.0.0.1, or a subnet such as 10.0.0.0/24", c.String("listen"))
		}
	}
	if _, err := node.ParsePeerListen(r.PeerListen); err != nil && c.IsSet("peer-listen") {
		return r, usagef("Invalid --peer-listen: %v", err)
	}
	if terminal(s.in) {
		r.Choose = func(list []setup.Address) (setup.Address, error) { return s.chooseAddress(c.Context, list) }
	}
	if c.IsSet("join") {
		r.Join, err = s.joinTokenArgument(c.Context, c.String("join"))
	}
	return r, err
}

func (s *shell) chooseAddress(ctx context.Context, list []setup.Address) (setup.Address, error) {
	fmt.Fprintln(s.err, "At which address shall the other machines reach this node?")
	for i, a := range list {
		fmt.Fprintf(s.err, "  %d: %s\n", i+1, a)
	}
	fmt.Fprintf(s.err, "Enter 1 to %d: ", len(list))
	answer := s.answer(ctx)
	n, err := strconv.Atoi(answer)
	if err != nil || n < 1 || n > len(list) {
		return setup.Address{}, cmp.Or(ctx.Err(), fmt.Errorf("'%s' is not one of these numbers", answer))
	}
	return list[n-1], nil
}

func (s *shell) setup(c *cli.Context) error {
	s.waits.Stop() // each step announces itself
	r, err := s.setupRequest(c)
	if err != nil {
		return err
	}
	// Root needs no token at this machine's node, and one for another cluster would be refused.
	os.Unsetenv(nodes.TokenVariable)
	os.Setenv(nodes.TokenVariable+"_FILE", "")
	plan, err := setup.NewPlan(c.Context, r)
	switch {
	case err != nil:
		return &coded{exitFailed, fmt.Sprintf("Nothing was changed: %v", err)}
	case c.Bool("json"):
		return output.Value(s.out, plan)
	case r.Witness && r.Join == nil && plan.Cluster == "" && !c.Bool("dry-run"):
		return usagef("sheep setup: a witness needs --join: first set up a machine with a drive")
	case !systemdRuns() && !c.Bool("dry-run"):
		return &coded{exitFailed, "Nothing was changed: systemd does not run here. Without it, start a node with `sheep daemon`"}
	}
	if err := plan.Print(s.stdout); err != nil || c.Bool("dry-run") {
		return err
	}
	if plan.Formats() {
		if err := s.confirm(c, "This formats the drives that are marked FORMAT."); err != nil {
			return err
		}
	}
	result, err := plan.Apply(c.Context, s.stdout)
	if setup.IsFinal(err) {
		return &coded{exitFailed, fmt.Sprintf("Failed to set up the node: %v", err)}
	} else if err != nil {
		return &coded{exitFailed, fmt.Sprintf("Failed to set up the node: %v. Repeat the command to continue.", err)}
	}
	if result.Waits != "" {
		s.printf("%s\n", result.Waits)
		return nil
	}
	fmt.Fprintln(s.stdout, "Running `sheep cluster doctor`")
	var checks manage.DoctorRequest
	if result.Lacking > 0 { // these would only say so, and propose fewer copies
		checks.Skip = []string{"status", "redundancy", "restarts"}
	}
	if _, err := s.examine(c, checks); err != nil {
		return err
	}
	s.printNextHosts(r, result)
	return nil
}

// systemdRuns is false in a container or chroot that merely has systemctl. See sd_booted(3).
func systemdRuns() bool {
	_, err := os.Stat("/run/systemd/system")
	return err == nil
}

func (s *shell) printNextHosts(r setup.Request, result setup.Result) {
	s.printf("\nThis machine is set up.")
	if result.Lacking == 0 {
		s.printf(" `sheep cluster token create` creates a token for further machines.\n")
		return
	}
	s.printf(" The cluster needs %s with a drive for its copies.\n", units.Count(result.Lacking, "more node", "more nodes"))
	token := result.Token.Token
	if token == "" {
		return
	}
	drives := ""
	for _, path := range r.Drives {
		drives += " --drive " + path
	}
	s.printf("Run this on %d more machines before %s, with the names of their drives:\n\n", result.Token.Uses, result.Token.Until.Local().Format(time.DateTime))
	s.printf("    sheep setup%s --join %s\n\n", cmp.Or(drives, " --drive DEVICE"), state.Quote(token))
	s.printf("For two servers and a witness, use --witness instead of --drive on the third machine.\n")
}
