package main

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// What the original's tools printed. --json is that of sheep.

// record prints the fields of one --raw line. What is empty stays empty, as scripts know it.
func (s *shell) record(fields ...any) {
	words := make([]string, len(fields))
	for i, f := range fields {
		words[i] = output.Field(f)
	}
	s.printf("%s\n", strings.Join(words, " "))
}

// originalInfo says "running" whenever guests are served: the original had no other word for that,
// and OpenStack's drivers wait for it.
func (s *shell) originalInfo(c *cli.Context) error {
	return show(s, c, "", (*manage.Client).Status, func(st manage.Status) error {
		text := st.Text
		if st.State == "running" || st.State == "degraded" {
			text = "running, auto-recovery enabled"
			if st.Settings.RebuildAfter >= never {
				text = "running, auto-recovery disabled"
			}
		}
		if style(c) == output.Raw {
			s.printf("%s\n\n", text)
			s.epochs(c, &st)
			return nil
		}
		s.printf("Cluster status: %s\n", text)
		if c.Bool("verbose") && len(st.Pools) > 0 {
			s.printf("Cluster store: plain with %s redundancy policy\n", cmp.Or(st.DefaultEncoding().Code, strconv.Itoa(st.DefaultCopies())))
			s.printf("Cluster vnodes strategy: %s\nCluster vnode mode: node\n", vnodesStrategy(s.mapForHints(c)))
		}
		if st.Created.IsZero() {
			s.printf("\n")
			return nil
		}
		s.printf("\nCluster created at %s\n", st.Created.Local().Format(time.ANSIC))
		s.epochs(c, &st)
		return nil
	})
}

// vnodesStrategy is "fixed" if no node's share follows its drives. m may be nil.
func vnodesStrategy(m *state.Map) string {
	follows := func(n *state.Node) bool { return !n.Removed && !n.Overrides() }
	if m == nil || m.Settings.Placement == state.ByCapacity && slices.ContainsFunc(m.Nodes, follows) {
		return "auto"
	}
	return "fixed"
}

// originalSize has no unit below MB.
func originalSize(bytes uint64) string {
	if bytes < 1<<20 {
		return fmt.Sprintf("%.1f MB", float64(bytes)/(1<<20))
	}
	return units.Human(bytes)
}

// originalZone is a number: nodes without a zone have their own.
func originalZone(n *manage.Node) string { return cmp.Or(n.Zone, fmt.Sprint(n.ID)) }

// originalNodes lists nodes that are there: the original forgot others.
func (s *shell) originalNodes(c *cli.Context) error {
	return show(s, c, "", (*manage.Client).Nodes, func(nodes []manage.Node) error {
		s.inform(c, "  Id   Host:Port         V-Nodes       Zone\n")
		for i := range nodes {
			n := &nodes[i]
			switch {
			case n.State == "down" || n.State == "out":
			case style(c) == output.Raw:
				s.record(n.ID, hostPort(n), n.VNodes, originalZone(n))
			default:
				s.printf("%4d   %-20s\t%2d%11s\n", n.ID, hostPort(n), n.VNodes, originalZone(n))
			}
		}
		return nil
	})
}

func (s *shell) originalSpace(c *cli.Context) error {
	return show(s, c, "", (*manage.Client).Nodes, func(nodes []manage.Node) error {
		m, err := request(s, c, "", (*manage.Client).Map)
		if err != nil {
			return err
		}
		disks := uint64(0) // sizes of all VDIs
		for _, v := range manage.Living(m) {
			if v.SnapID == 0 {
				disks += v.Size
			}
		}
		s.inform(c, "Id\tSize\tUsed\tAvail\tUse%%\n")
		var size, used, avail uint64
		for i := range nodes {
			n := &nodes[i]
			if n.Self == nil {
				continue
			}
			a, b, d := n.Self.Space()
			size, used, avail = size+a, used+b, avail+d
			if style(c) == output.Raw {
				s.record(n.ID, a, b, d, percent(b, a))
			} else {
				s.printf("%2d\t%s\t%s\t%s\t%4s\n", n.ID, originalSize(a), originalSize(b), originalSize(d), percent(b, a))
			}
		}
		if style(c) == output.Raw {
			s.record("Total", size, used, avail, percent(used, size), disks)
			return nil
		}
		s.printf("Total\t%s\t%s\t%s\t%4s\n\nTotal virtual image size\t%s\n", originalSize(size), originalSize(used), originalSize(avail), percent(used, size), originalSize(disks))
		return nil
	})
}

func (s *shell) originalRecoveryInfo(c *cli.Context) error {
	return show(s, c, "", (*manage.Client).Recovery, func(rows []manage.Recovery) error {
		s.inform(c, "Nodes In Recovery:\n  Id   Host:Port         V-Nodes       Zone       Progress\n")
		for _, r := range rows {
			if style(c) == output.Raw {
				s.record(r.Node.ID, hostPort(&r.Node), r.Node.VNodes, originalZone(&r.Node), r.Progress.Total-r.Progress.Left, r.Progress.Total)
				continue
			}
			s.printf("%4d   %-20s%5d%11s%11.1f%%\n", r.Node.ID, hostPort(&r.Node), r.Node.VNodes, originalZone(&r.Node), r.Progress.Percent())
		}
		return nil
	})
}

// originalDisks lists the disks of the node asked, or with -A of all.
func (s *shell) originalDisks(c *cli.Context) error {
	return s.ask(c, func(ctx context.Context, a *manage.Client) error {
		nodes, all := []manage.Node(nil), c.Bool("all")
		var err error
		if all {
			nodes, err = a.Nodes(ctx)
		} else {
			var n manage.Node
			n, err = a.Node(ctx)
			nodes = append(nodes, n)
		}
		if err != nil {
			return err
		}
		s.inform(c, "Id\tSize\tUsed\tAvail\tUse%%\tPath\n")
		for i := range nodes {
			n := &nodes[i]
			if n.Self == nil {
				continue
			}
			if all && style(c) == output.Text {
				s.printf("Node %d:\n", n.ID)
			}
			for k, d := range n.Self.Disks {
				if style(c) == output.Raw {
					s.record(hostPort(n), k, d.Size, d.Used, d.Avail, percent(d.Used, d.Size), d.Path)
					continue
				}
				s.printf("%2d\t%s\t%s\t%s\t%4s\t%s\n", k, originalSize(d.Size), originalSize(d.Used), originalSize(d.Avail), percent(d.Used, d.Size), d.Path)
			}
		}
		return nil
	})
}

// printVids is the line of -v. The original's --raw has only the ids.
func (s *shell) printVids(c *cli.Context, sentence string, vids ...any) {
	if !s.dog || style(c) != output.Raw {
		s.printf(sentence, vids...)
		return
	}
	var short []any
	for _, vid := range vids {
		short = append(short, strings.TrimLeft(fmt.Sprint(vid), "0"))
	}
	s.record(short...)
}

// originalVerdict ends a check that has found nothing.
func (s *shell) originalVerdict(c *cli.Context, name string) {
	if c.Bool("exist") {
		s.printf("%s is fine, no object is missing.\n", name)
	} else {
		s.printf("finish check&repair %s\n", name)
	}
}

// blockSizeShift is the last field of `vdi list`: 2 to this power is the size of an object.
const blockSizeShift = 22

func (s *shell) originalVDIs(c *cli.Context) error {
	return s.listVDIs(c, func(st output.Style, rows []vdiRow) (err error) {
		if c.IsSet("oid") {
			if rows, err = s.sharingObject(c, rows); err != nil {
				return err
			}
		}
		if st == output.JSON {
			return s.printVDIs(st, rows)
		}
		if st == output.Text {
			s.printf("  Name        Id    Size    Used  Shared    Creation time   VDI id  Copies  Tag   Block Size Shift\n")
		}
		for _, r := range rows {
			if st == output.Raw {
				s.record(r.Kind, r.Name, r.ID, r.Size, r.Used, r.SharedBytes, r.Created, strings.TrimLeft(r.Vid, "0"), cmp.Or(r.Code, strconv.Itoa(r.Copies)), r.Tag, blockSizeShift)
				continue
			}
			s.printf("%s %-8s %5d %7s %7s %7s %s  %7s %6s %13s %3s\n", kindCell(r.Kind), r.Name, r.ID, originalSize(r.Size), originalSize(r.Used), originalSize(r.SharedBytes),
				units.Minute(r.Created), strings.TrimLeft(r.Vid, "0"), cmp.Or(r.Code, strconv.Itoa(r.Copies)), r.Tag, strconv.Itoa(blockSizeShift))
		}
		return nil
	})
}

// openFailure matches the error of manage.Lookup: the name, and a snapshot's number or tag.
var openFailure = regexp.MustCompile(`^(Failed to open VDI [^ :]*)(?: \(snapshot: (?:(\d{1,7})|(.*))\))?: `)

// originalLine is errorLine, with a missing VDI or snapshot in the original's words.
func originalLine(err error) string {
	text := errorLine(err)
	m := openFailure.FindStringSubmatch(text)
	if m == nil {
		return text
	}
	return fmt.Sprintf("%s (snapshot id: %s snapshot tag: %s): %s", m[1], cmp.Or(m[2], "0"), m[3], text[len(m[0]):])
}
