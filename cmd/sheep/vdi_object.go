package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
)

// objectBytes is how much of a disk one object holds.
const objectBytes = 4 << 20

// objectRow says where one object's group is kept.
type objectRow struct {
	Index   uint32   `json:"index"`
	Object  string   `json:"object"` // the file's name in the stores: root of the family and index
	Group   string   `json:"group"`
	Term    uint64   `json:"term"`
	Primary string   `json:"primary"`
	InSync  []string `json:"inSync"`
	Target  []string `json:"target"`
	Holders []string `json:"holders,omitempty"` // of its shards, by position
}

func (s *shell) vdiObjectCommand() *command {
	return &command{Command: cli.Command{Name: "object", Usage: "show which nodes hold a VDI's objects", Action: s.vdiObject, Flags: withAsk(snapshotFlag,
		&cli.Int64Flag{Name: "index", Aliases: []string{"i"}, Value: -1, Usage: "only the object with this `INDEX`"})},
		Topic: "Storage and encryption", Args: []argument{snapshotArg}, Values: values{"snapshot": cmdline.Snapshots}, Examples: []string{"sheep vdi object vm1 --index 0"}}
}

func (s *shell) vdiObject(c *cli.Context) error {
	only := c.Int64("index")
	return s.ask(c, func(ctx context.Context, a *manage.Client) error {
		m, v, err := a.Find(ctx, c.Args().Get(c.NArg()-1), c.String("snapshot"))
		if err != nil {
			return err
		}
		objects := int64((v.Size + objectBytes - 1) / objectBytes)
		if c.IsSet("index") && (only < 0 || only >= objects) {
			return usagef("Invalid index %d: VDI %s has objects 0 to %d", only, v.Name, objects-1)
		}
		return s.printObjects(c.Context, style(c), m, v, only, objects)
	})
}

func (s *shell) printObjects(ctx context.Context, st output.Style, m *state.Map, v *state.VDI, only, objects int64) error {
	from, to := int64(0), objects
	if only >= 0 {
		from, to = only, only+1
	}
	names := make([]string, len(m.Nodes))
	for i, n := range m.Nodes {
		if names[i] = n.Addr; st == output.Text {
			names[i] = m.NodeTitle(n.ID)
		}
	}
	err := writeObjects(s.out, st, names, func(yield func(objectRow) bool) {
		for i := from; i < to && ctx.Err() == nil; i++ {
			if !yield(locate(m, v, uint32(i), names)) {
				return
			}
		}
	})
	return cmp.Or(err, ctx.Err(), s.out.Flush())
}

// writeObjects keeps no row: a large disk has millions.
func writeObjects(w io.Writer, st output.Style, names []string, rows iter.Seq[objectRow]) error {
	switch st {
	case output.JSON:
		return output.List(w, rows)
	case output.Raw:
		for row := range rows {
			fields := []any{row.Index, row.Object, row.Group, row.Primary}
			for _, n := range row.InSync {
				fields = append(fields, n)
			}
			if err := output.Fields(w, fields...); err != nil {
				return err
			}
		}
		return nil
	}
	t := output.NewTable(output.Column{Title: "Index", Width: 8}, output.Column{Title: "Object", Width: 16}, output.Column{Title: "Group", Width: 6},
		output.Column{Title: "Primary", Width: 18}, output.Column{Title: "In sync"})
	for _, name := range names {
		t.Row("", "", "", name)
	}
	return t.WriteRows(w, func(yield func([]string) bool) {
		for row := range rows {
			if !yield([]string{fmt.Sprintf("%08x", row.Index), row.Object, row.Group, row.Primary, fmt.Sprint(row.InSync)}) {
				return
			}
		}
	})
}

// locate says who keeps an object, according to the map.
func locate(m *state.Map, v *state.VDI, index uint32, names []string) objectRow {
	id := m.GroupFor(v, index)
	row := objectRow{Index: index, Object: fmt.Sprintf("%08x%08x", v.Root, index), Group: fmt.Sprintf("%d.%d", id.Pool(), id.Index())}
	g := m.Group(id)
	if g == nil {
		return row
	}
	name := func(n state.NodeID) string {
		if m.Node(n) != nil {
			return names[n]
		}
		return "-"
	}
	row.Term, row.Primary = g.Term, name(g.Primary.Node)
	for _, member := range g.InSync {
		row.InSync = append(row.InSync, name(member.Node))
	}
	for _, n := range g.Target {
		row.Target = append(row.Target, name(n))
	}
	for _, n := range g.Holders {
		row.Holders = append(row.Holders, name(n))
	}
	return row
}
