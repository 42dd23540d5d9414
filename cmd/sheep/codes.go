package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

var compressFlag = &cli.BoolFlag{Name: "compress", DisableDefaultText: true,
	Usage: "compress data at rest; an erasure code does so unless you give --compress=false"}

const redundancyOptions = "the number of copies with --copies N, an erasure code with --copies K:M, --compress or --class"

// copiesFlagOr is --copies, with the words for its default.
func copiesFlagOr(otherwise string) cli.Flag {
	return &cli.StringFlag{Name: "copies", Aliases: []string{"c"}, DefaultText: otherwise, Usage: "keep `N` copies, or use an erasure code K:M such as 4:2"}
}

// redundancy is what --copies and --compress ask for. The zero value asks for nothing.
type redundancy struct {
	copies   int
	code     string
	compress *bool
	coding   *state.Coding // code and compress, as commands have them
}

// copiesOption reads --copies and --compress. It also checks --class.
func copiesOption(c *cli.Context) (r redundancy, err error) {
	switch text := c.String("copies"); {
	case strings.Contains(text, ":"):
		r.code = text
	case c.IsSet("copies"):
		n, err := strconv.ParseInt(text, 0, 0)
		if err != nil {
			return r, usagef("Invalid number of copies %.40q: use a number, or an erasure code such as 4:2", text)
		}
		if r.copies = int(n); n < 1 {
			return r, usagef("Invalid number of copies %d: use at least 1", n)
		}
	}
	if c.IsSet("compress") {
		r.compress = new(c.Bool("compress"))
	}
	if r.coding, err = manage.CodingOf(r.copies, r.code, r.compress); err != nil {
		return r, usagef("%v", err)
	}
	return r, checkClassOption(c)
}

// compressHint explains the argument too many that `--compress false` leaves.
func compressHint(c *cli.Context) string {
	for _, word := range c.Args().Slice() {
		if c.Bool("compress") && (word == "false" || word == "true") {
			return " (write --compress=" + word + ")"
		}
	}
	return ""
}

// checkNew is checkLayout, and also refuses too many copies, or a name that is taken.
func (s *shell) checkNew(c *cli.Context, name string, r redundancy) error {
	if err := s.ask(c, func(ctx context.Context, m *manage.Client) error { return m.CheckVacant(ctx, name, r.copies) }); err != nil {
		return err
	}
	return s.checkLayout(c, r)
}

// checkLayout refuses a class or a code that the cluster cannot hold, before long work begins.
func (s *shell) checkLayout(c *cli.Context, r redundancy) error {
	if !c.IsSet("class") && r.coding == nil {
		return nil
	}
	return s.manage(c, "", func(ctx context.Context, m *manage.Client) error {
		now, err := m.Cluster.Family(ctx, "")
		if err != nil {
			return err
		}
		return now.CheckNew(r.copies, r.coding, c.String("class"))
	})
}

func (s *shell) vdiCompactCommand() *command {
	return &command{Command: cli.Command{Name: "compact", Usage: "compress and encode the data of a VDI, its snapshots and their clones now, and wait for that", Flags: withAsk(),
		Action: s.vdiCompact},
		Topic: "Storage and encryption", Args: []argument{vdiArg}, Examples: []string{"sheep vdi compact debian"}}
}

func (s *shell) vdiCompact(c *cli.Context) error {
	name := c.Args().First()
	v, err := call(s, c, "Failed to compact VDI "+name, (*manage.Client).CompactVDI, manage.VDIRequest{Name: name})
	switch {
	case c.Context.Err() != nil:
		return &coded{exitFailed, "Interrupted; the cluster encodes the rest by itself"}
	case err != nil:
		return err
	case style(c) == output.JSON:
		return output.Value(s.out, v)
	case v.Stored == nil: // a node did not report its part
		s.inform(c, "VDI %s is encoded.\n", name)
	case style(c) == output.Raw:
		return output.Fields(s.out, *v.Used, *v.Stored, v.ToEncode)
	default:
		rest := ""
		if v.ToEncode > 0 {
			rest = fmt.Sprintf(" %s were written meanwhile, and wait to be encoded.", units.Human(v.ToEncode))
		}
		s.printf("VDI %s holds %s, which take %s with %s.%s\n", name, units.Human(*v.Used), units.Human(*v.Stored), v.Redundancy(v.Copies), rest)
	}
	return nil
}
