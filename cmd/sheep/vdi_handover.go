package main

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func (s *shell) handoverCommand() *cli.Command {
	return &cli.Command{Name: "handover", Usage: "let one more client open a VDI and take it over with its first write, as when a virtual machine migrates", ArgsUsage: "NAME", Action: s.vdiHandover, Flags: withAsk(
		&cli.StringFlag{Name: "to", DefaultText: "any", Usage: "only a client on `HOST`"},
		&cli.DurationFlag{Name: "for", Value: 10 * time.Minute, Usage: "how long the client may take to open it"},
		&cli.BoolFlag{Name: "cancel", Usage: "take it back; a client that has the VDI open for it can only read from then on"})}
}

func (s *shell) vdiHandover(c *cli.Context) error {
	if err := arguments(c, "NAME"); err != nil {
		return err
	}
	name, to := c.Args().First(), c.String("to")
	if c.Bool("cancel") {
		if c.IsSet("to") || c.IsSet("for") {
			return usagef("sheep vdi handover: --cancel goes without --to and --for")
		}
		return s.tell(c, "Failed to cancel the handover of VDI "+name, state.Command{EndHandover: &state.EndHandover{Name: name}}, nil)
	}
	if c.IsSet("to") && to == "" {
		return usagef("sheep vdi handover: --to names no host")
	}
	if c.Duration("for") <= 0 {
		return usagef("sheep vdi handover: --for %v: the client needs more time than that", c.Duration("for"))
	}
	cmd := state.Command{HandoverVDI: &state.HandoverVDI{Name: name, For: c.Duration("for")}}
	if to != "" {
		cmd.HandoverVDI.To = hostNames(c.Context, to)
	}
	what := "Failed to hand over VDI " + name
	if err := s.ask(c, func(ctx context.Context, a *admin.Client) error { return awaitHeir(ctx, a, name) }); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return s.tell(c, what, cmd, nil)
}

// heirWait is how long a new handover waits for the last one to end, before it replaces it.
const heirWait = 10 * time.Second

// awaitHeir lets a machine that has just migrated become the owner of its disk. That takes a moment
// after the source has ended. A new handover in that moment would leave the machine a mere reader.
func awaitHeir(ctx context.Context, a *admin.Client, name string) error {
	m, err := a.Map(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, heirWait)
	defer cancel()
	for {
		if v := m.Working(name); v == nil || m.HeirOf(v.Vid) == nil {
			return nil
		}
		m, err = a.MapAfter(ctx, m.Index)
		if ctx.Err() == context.DeadlineExceeded {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// hostNames are a host's name and its addresses: clients are known by either. What this machine's
// name stands for need not be the address that its node has, so all of its addresses count.
func hostNames(ctx context.Context, host string) []string {
	names := []string{host}
	if net.ParseIP(host) != nil {
		return names
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	addrs, _ := net.DefaultResolver.LookupHost(ctx, host) // none: it is known by its name
	names = append(names, addrs...)
	if own, _ := os.Hostname(); host == own || host == "localhost" {
		list, _ := net.InterfaceAddrs()
		for _, a := range list {
			if n, ok := a.(*net.IPNet); ok && !n.IP.IsLinkLocalUnicast() {
				names = append(names, n.IP.String())
			}
		}
	}
	slices.Sort(names[1:])
	names = slices.Compact(names)
	return names[:min(len(names), state.HandoverNamesMax)]
}

// handoverOf is who may take a VDI over: a client that has it open, or the host that is awaited. It
// is "" for most VDIs.
func handoverOf(m *state.Map, v *state.VDI) string {
	if v.Handover == nil {
		return ""
	}
	if heir := m.HeirOf(v.Vid); heir != nil {
		return "to " + heir.Owner
	}
	host := ""
	if len(v.Handover.To) > 0 {
		host = v.Handover.To[0]
	}
	return fmt.Sprintf("awaits %s", cmp.Or(host, "any host"))
}
