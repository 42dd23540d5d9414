package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/plain"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// vdiNode is a VDI or snapshot and what descends from it.
type vdiNode struct {
	vdi   *state.VDI
	Name  string     `json:"name"`
	ID    uint32     `json:"id"`
	Tag   string     `json:"tag"`
	Vid   string     `json:"vid"`
	Alone bool       `json:"diskDeleted,omitempty"` // a snapshot whose disk was deleted
	Below []*vdiNode `json:"children,omitempty"`
}

// title is the name as it is drawn.
func (n *vdiNode) title() string {
	if _, says := state.CutOutlived(n.Name); n.Alone && !says {
		return n.Name + " (deleted)"
	}
	return n.Name
}

// forest hangs every living VDI below its nearest living ancestor; the deleted ones between are
// left out, and so are minutely snapshots unless they are wanted.
func forest(m *state.Map, minutely bool) []*vdiNode {
	list := slices.DeleteFunc(manage.Living(m), func(v *state.VDI) bool { return !minutely && m.Transient(v) })
	nodes := make(map[uint32]*vdiNode, len(list))
	for _, v := range list {
		nodes[v.Vid] = &vdiNode{vdi: v, Name: v.Name, ID: v.SnapID, Tag: v.Tag, Vid: fmt.Sprintf("%06x", v.Vid), Alone: m.Outlived(v)}
	}
	var roots []*vdiNode
	// by name and age; but what goes on under the same name comes before clones
	for _, v := range list {
		if up := livingParent(m, nodes, v); up != nil {
			up.Below = append(up.Below, nodes[v.Vid])
		} else {
			roots = append(roots, nodes[v.Vid])
		}
	}
	for _, n := range nodes {
		slices.SortStableFunc(n.Below, func(a, b *vdiNode) int { return order(a.Name != n.Name) - order(b.Name != n.Name) })
	}
	return roots
}

func order(later bool) int {
	if later {
		return 1
	}
	return 0
}

func livingParent(m *state.Map, nodes map[uint32]*vdiNode, v *state.VDI) *vdiNode {
	for above := m.VDI(v.Parent); above != nil; above = m.VDI(above.Parent) {
		if up := nodes[above.Vid]; up != nil {
			return up
		}
	}
	return nil
}

func (s *shell) vdiTreeCommand() *command {
	return &command{Command: cli.Command{Name: "tree", Usage: "show the ancestry of VDIs and snapshots", Flags: withAsk(minutelyFlag), Action: s.vdiTree},
		Topic: "Snapshots and clones", Examples: []string{"sheep vdi tree"}}
}

func (s *shell) vdiTree(c *cli.Context) error { return s.treeOf(c, nodeLabel) }

func (s *shell) treeOf(c *cli.Context, label func(*state.VDI) string) error {
	m, err := requestWithin(s, c, listTimeout, "", (*manage.Client).Map)
	if err != nil {
		return err
	}
	roots := forest(m, c.Bool("minutely"))
	if style(c) == output.JSON {
		return output.Value(s.out, roots)
	}
	for _, root := range roots {
		drawTree(s.out, root, label)
	}
	return nil
}

// drawTree draws one family on its side, as Sheepdog does:
//
//	alpha---[2026-11-22 08:25 first]-+-[2026-11-22 08:25]---(you are here)
//	                                 `-clone---(you are here)
func drawTree(w io.Writer, root *vdiNode, label func(*state.VDI) string) {
	plain.Fprintf(w, "%s", root.title())
	drawBelow(w, root.Name, []*vdiNode{root}, output.Width(root.title()), nil, label)
}

// drawBelow draws the siblings in nodes: the first on this line, the others on lines of their own.
// bars are the columns where lines of outer siblings pass.
func drawBelow(w io.Writer, name string, nodes []*vdiNode, column int, bars []int, label func(*state.VDI) string) {
	for i, n := range nodes {
		joint, passing := "---", bars
		switch {
		case len(nodes) > 1 && i == 0:
			joint = "-+-"
		case i > 0:
			indent(w, column+1, bars)
			joint = "`-"
			if i < len(nodes)-1 {
				joint = "+-"
			}
		}
		if i < len(nodes)-1 {
			passing = append(bars[:len(bars):len(bars)], column+1)
		}
		text := label(n.vdi)
		if n.Name != name {
			text = n.title() + "---" + text
		}
		plain.Fprintf(w, "%s%s", joint, text)
		if len(n.Below) == 0 {
			fmt.Fprintln(w)
			continue
		}
		drawBelow(w, n.Name, n.Below, column+3+output.Width(text), passing, label)
	}
}

func indent(w io.Writer, to int, bars []int) {
	line := []byte(strings.Repeat(" ", to))
	for _, b := range bars {
		line[b] = '|'
	}
	w.Write(line)
}

func nodeLabel(v *state.VDI) string {
	if v.Tag == "" {
		return originalLabel(v)
	}
	return "[" + units.Minute(bornAt(v)) + " " + v.Tag + "]"
}

// originalLabel is without the tag.
func originalLabel(v *state.VDI) string {
	if v.SnapID == 0 {
		return "(you are here)"
	}
	return "[" + units.Minute(bornAt(v)) + "]"
}

func (s *shell) vdiGraphCommand() *command {
	return &command{Command: cli.Command{Name: "graph", Usage: "print the ancestry for Graphviz: sheep vdi graph | dot -Tsvg", Flags: withAsk(minutelyFlag), Action: s.vdiGraph},
		Topic: "Snapshots and clones", Examples: []string{"sheep vdi graph | dot -Tsvg >disks.svg"}}
}

func (s *shell) vdiGraph(c *cli.Context) error {
	m, err := requestWithin(s, c, listTimeout, "", (*manage.Client).Map)
	if err != nil {
		return err
	}
	drawGraph(s.out, forest(m, c.Bool("minutely")))
	return nil
}

// drawGraph writes the families in Graphviz' language.
func drawGraph(w io.Writer, roots []*vdiNode) {
	fmt.Fprint(w, "digraph G {\n  node [shape = \"box\", fontname = \"Courier\"];\n\n  \"0\" [shape = \"ellipse\", label = \"root\"];\n\n")
	var draw func(above string, n *vdiNode)
	draw = func(above string, n *vdiNode) {
		v := n.vdi
		tag := cmp.Or(v.Tag, fmt.Sprint(v.SnapID))
		plain.Fprintf(w, "  \"%s\" -> \"%s\";\n  \"%s\" [\n    group = %s,\n    label = \"", above, n.Vid, n.Vid, dotQuote(v.Name))
		plain.Fprintf(w, "Name: %10s\\nTag:  %10s\\nSize: %10s\\nDate: %10s\\nTime: %10s\"", dotEscape(n.title()), dotEscape(tag), units.Human(v.Size),
			bornAt(v).Local().Format("2006-01-02"), bornAt(v).Local().Format("15:04:05"))
		if v.SnapID == 0 {
			fmt.Fprint(w, ",\n    color=\"red\"")
		}
		fmt.Fprint(w, "\n  ];\n\n")
		for _, below := range n.Below {
			draw(n.Vid, below)
		}
	}
	for _, root := range roots {
		draw("0", root)
	}
	fmt.Fprint(w, "}\n")
}

func dotQuote(s string) string { return `"` + dotEscape(s) + `"` }

func dotEscape(s string) string { return strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(s) }
