package manage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// UnknownNode is a name or an address that no node has.
const UnknownNode Reason = "unknown-node"

// Ref is how messages and commands refer to the node, like state.Map.NodeName.
func (n *Node) Ref() string {
	if n.Name == "" || n.Ambiguous {
		return fmt.Sprint(n.ID)
	}
	return n.Name
}

// Label is the node's name and address, like state.Map.NodeLabel.
func (n *Node) Label() string {
	if n.Name == "" || n.Ambiguous {
		return n.Addr()
	}
	return n.Name + " (" + n.Addr() + ")"
}

// Title is how sentences refer to the node, like state.Map.NodeTitle.
func (n *Node) Title() string {
	if n.Name == "" || n.Ambiguous {
		return n.Addr()
	}
	return n.Name
}

// NameNodes gives nodes that have no name in the map the one that they report, and sets Ambiguous.
func NameNodes(nodes []Node) {
	count := map[string]int{}
	for i := range nodes {
		n := &nodes[i]
		if n.Name == "" && n.Self != nil {
			n.Name = state.NodeNameOf(n.Self.Name)
		}
		count[strings.ToLower(n.Name)]++
	}
	for i := range nodes {
		n := &nodes[i]
		n.Ambiguous = n.Name != "" && (count[strings.ToLower(n.Name)] > 1 || state.ReservedNodeName(n.Name))
	}
}

// Named returns the map with the names that nodes report: see state.Map.WithNames.
func Named(m *state.Map, nodes []Node) *state.Map {
	names := map[state.NodeID]string{}
	for _, n := range nodes {
		if known := m.Node(n.ID); known != nil && known.Name == "" && known.UUID == n.UUID && n.Name != "" {
			names[n.ID] = n.Name
		}
	}
	if len(names) == 0 {
		return m
	}
	return m.WithNames(names)
}

// FindNode returns the number of the node with a name, number or address, or of state.SelfName.
func (m *Manager) FindNode(ctx context.Context, text string) (state.NodeID, error) {
	_, n, err := m.findNode(ctx, text)
	if err != nil {
		return state.NoNode, err
	}
	return n.ID, nil
}

// findNode returns the current map, which may lack all VDIs, and the node that a request means.
func (m *Manager) findNode(ctx context.Context, text string) (*state.Map, *state.Node, error) {
	now, err := m.Cluster.Family(ctx, "")
	if err != nil {
		return nil, nil, err
	}
	if !now.Formatted() {
		return nil, nil, state.ErrUnformatted
	}
	if text, err = m.resolveSelf(ctx, text); err != nil {
		return nil, nil, err
	}
	named := now
	if _, notNumber := strconv.ParseUint(text, 10, 32); notNumber != nil && m.Reports != nil && hasUnnamed(now) {
		nodes, err := m.Reports.Nodes(ctx)
		if err != nil {
			return nil, nil, err
		}
		named = Named(now, nodes)
	}
	n, err := named.FindNode(text)
	return now, n, unknownNode(text, err)
}

func hasUnnamed(m *state.Map) bool {
	for _, n := range m.Nodes {
		if n.Name == "" && !n.Removed {
			return true
		}
	}
	return false
}

// resolveSelf replaces state.SelfName by the number of the node that is asked.
func (m *Manager) resolveSelf(ctx context.Context, text string) (string, error) {
	if text != state.SelfName || m.Reports == nil {
		return text, nil
	}
	n, err := m.Reports.Node(ctx)
	if err == nil && n.ID == state.NoNode {
		err = Refuse(ErrStarting, "", "this node has not registered with its cluster yet")
	}
	return fmt.Sprint(n.ID), err
}

// unknownNode adds the reason to the error for a name.
func unknownNode(text string, err error) error {
	if errors.Is(err, fs.ErrNotExist) && !state.ReservedNodeName(text) {
		return Refuse(err, UnknownNode, "%v", err)
	}
	return err
}
