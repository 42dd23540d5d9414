package cmdline

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// Sources that ask the node which the command itself would ask. They offer nothing if it is silent.
var (
	VDIs       = asking(vdis)
	Snapshots  = asking(snapshots)  // of the VDI in the first argument, or of all VDIs
	Exports    = asking(exports)    // NAME, and NAME:SNAP once the colon is typed
	Attributes = asking(attributes) // keys of the VDI in the first argument
	NodeIDs    = asking(nodeIDs)
	Users      = asking(users)
	Tenants    = asking(tenants)
	MirrorSets = asking(mirrorSets)
)

// query is a completion that needs the cluster.
type query struct {
	node  *manage.Client
	first string // the command's first argument without a tag, if it is typed
	begun string
}

func asking(f func(context.Context, query) []Word) Source {
	return Source{Words: func(ctx context.Context, l *Line, begun string) []Word {
		port := 0
		if l.Path != "" { // sheep-nbd has no commands, and its --port is not a node's
			port, _ = strconv.Atoi(l.Values["port"])
		}
		list := nodes.Split(cmp.Or(l.Values["address"], os.Getenv("SHEEP_ADDRESS"), nodes.Configured().Own), port)
		if len(list) == 0 {
			return nil
		}
		addr, err := nodes.Choose(ctx, list)
		if err != nil {
			return nil
		}
		q := query{node: nodes.Admin(addr), begun: begun}
		defer q.node.Close()
		if len(l.Args) > 0 {
			q.first, _, _ = strings.Cut(l.Args[0], ":")
		}
		return f(ctx, q)
	}}
}

// living returns the VDI of a name and its snapshots, or all that the cluster has for "".
func (q query) living(ctx context.Context, name string) (list []*state.VDI) {
	var m *state.Map
	var err error
	if name == "" {
		m, err = q.node.Map(ctx)
	} else {
		m, err = q.node.Family(ctx, name)
	}
	if err != nil {
		return nil
	}
	for _, v := range m.VDIs {
		if v.State != state.Deleted && (name == "" || v.Name == name) {
			list = append(list, v)
		}
	}
	return list
}

func vdis(ctx context.Context, q query) []Word {
	var working, frozen []Word
	for _, v := range q.living(ctx, "") {
		if v.SnapID == 0 {
			working = append(working, Word{v.Name, units.Human(v.Size)})
		} else {
			frozen = append(frozen, Word{v.Name, "only snapshots"})
		}
	}
	return append(working, frozen...) // the first of equal words stays
}

func snapshots(ctx context.Context, q query) (words []Word) {
	for _, v := range q.living(ctx, q.first) {
		if v.SnapID > 0 {
			words = append(words, Word{cmp.Or(v.Tag, fmt.Sprint(v.SnapID)), v.Frozen.Local().Format("2006-01-02 15:04")})
		}
	}
	return words
}

func exports(ctx context.Context, q query) []Word {
	name, _, colon := strings.Cut(q.begun, ":")
	if !colon || name == "" {
		return vdis(ctx, q)
	}
	q.first = name
	words := snapshots(ctx, q)
	for i := range words {
		words[i].Text = name + ":" + words[i].Text
	}
	return words
}

func attributes(ctx context.Context, q query) (words []Word) {
	for _, v := range q.living(ctx, q.first) {
		for _, a := range v.Attributes {
			words = append(words, Word{Text: string(a.Key)})
		}
	}
	return words
}

func users(ctx context.Context, q query) (words []Word) {
	table, _ := q.node.Access(ctx)
	for _, u := range table.Users {
		words = append(words, Word{u.Name, string(u.Role)})
	}
	return words
}

func tenants(ctx context.Context, q query) (words []Word) {
	m, err := q.node.Family(ctx, "")
	if err != nil {
		return nil
	}
	for _, t := range m.Tenants {
		words = append(words, Word{t.Name, t.Quota.String()})
	}
	return words
}

func nodeIDs(ctx context.Context, q query) (words []Word) {
	m, err := q.node.Family(ctx, "")
	if err != nil {
		return nil
	}
	for _, n := range m.Nodes {
		if !n.Removed {
			words = append(words, Word{m.NodeName(n.ID), n.Addr})
		}
	}
	return words
}

func mirrorSets(ctx context.Context, q query) (words []Word) {
	all, _ := q.node.Mirrors(ctx)
	for _, set := range all.Sets {
		words = append(words, Word{Text: set.Name, About: string(set.Role)})
	}
	return words
}
