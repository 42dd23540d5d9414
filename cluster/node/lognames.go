package node

import (
	"context"
	"log/slog"
	"regexp"
	"slices"
	"strconv"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// namingHandler passes a node's log through forPeople.
type namingHandler struct {
	slog.Handler
	n *Node
}

func (h namingHandler) Handle(ctx context.Context, r slog.Record) error {
	if h.n.membership != nil && h.n.started.Load() {
		r = forPeople(r, h.n.Map(), h.n.Self().Node)
	}
	if !h.Enabled(ctx, r.Level) {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

func (h namingHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return namingHandler{h.Handler.WithAttrs(attrs), h.n}
}

func (h namingHandler) WithGroup(name string) slog.Handler {
	return namingHandler{h.Handler.WithGroup(name), h.n}
}

// nodeNumber matches "node 2", and also the beginning of an address, which is then no number.
var nodeNumber = regexp.MustCompile(`\bnode \d[\w.-]*`)

// WithNames replaces the number in each "node 2" of a text by that node's name.
func WithNames(m *state.Map, text string) string {
	return nodeNumber.ReplaceAllStringFunc(text, func(mention string) string {
		if id, err := strconv.ParseUint(mention[len("node "):], 10, 32); err == nil {
			return "node " + m.NodeName(state.NodeID(id))
		}
		return mention
	})
}

// forPeople replaces the numbers of nodes by their names, since the node with the number 1 may be
// called node3. A warning about another node that is in maintenance becomes information.
func forPeople(r slog.Record, m *state.Map, self state.NodeID) slog.Record {
	var attrs []slog.Attr
	level := r.Level
	for a := range r.Attrs {
		switch v := a.Value.Any().(type) {
		case state.NodeID:
			if v == state.NoNode {
				continue
			}
			a.Value = slog.StringValue(m.NodeName(v))
			if a.Key == "node" && level == slog.LevelWarn && m.InMaintenance(v) && v != self {
				level = slog.LevelInfo
			}
		case error:
			if text := a.Value.String(); nodeNumber.MatchString(text) {
				a.Value = slog.StringValue(WithNames(m, text))
			}
		}
		attrs = append(attrs, a)
	}
	if level != r.Level {
		attrs = append(slices.DeleteFunc(attrs, func(a slog.Attr) bool { return a.Key == "next" }), slog.Bool("maintenance", true))
	}
	named := slog.NewRecord(r.Time, level, r.Message, r.PC)
	named.AddAttrs(attrs...)
	return named
}
