package state

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// A node's name is for people; its number identifies it. Names need not be unique, because several
// nodes may run on one machine. A name that could be mistaken for another node is listed, but
// messages use the node's number or address instead.

const (
	nodeNameBytesMax = 64 // as for a host name on Linux

	// SelfName stands in requests for the node that receives them.
	SelfName = "self"
)

// NameNode records the name that a node was started with.
type NameNode struct {
	By Member
	To string
}

func (e *edit) nameNode(c *NameNode) *Error {
	if err := CheckNodeName(c.To); err != nil {
		return asError(err)
	}
	if !e.m.Intact(c.By) {
		return refuse(Stale, "incarnation %x of node %d is over", c.By.Inc, c.By.Node)
	}
	e.node(c.By.Node).Name = c.To
	return nil
}

// CheckNodeName allows only names that need no quoting in a shell, a URL, a label or a table.
func CheckNodeName(name string) error {
	if name == "" || name != NodeNameOf(name) {
		return refuse(Invalid, "Invalid node name %.80q: use up to %d letters, digits, '.', '-' and '_', starting with a letter or digit",
			name, nodeNameBytesMax)
	}
	return nil
}

// NodeNameOf turns a host name into a valid node name, or into "" if nothing of it is usable.
func NodeNameOf(host string) string {
	name := strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || r == '.' || r == '_' {
			return r
		}
		return '-'
	}, host)
	name = strings.TrimLeft(name, "-._")
	return name[:min(len(name), nodeNameBytesMax)]
}

// ReservedNodeName reports whether a name means something else where a node is expected.
func ReservedNodeName(name string) bool {
	return allDigits(name) || strings.EqualFold(name, SelfName)
}

// uniqueName returns the node's name if it identifies the node, and "" otherwise.
func (m *Map) uniqueName(id NodeID) string {
	n := m.Node(id)
	if n == nil || n.Name == "" || ReservedNodeName(n.Name) {
		return ""
	}
	if slices.ContainsFunc(m.Nodes, func(o *Node) bool { return o != n && !o.Removed && strings.EqualFold(o.Name, n.Name) }) {
		return ""
	}
	return n.Name
}

// NodeName is how messages and commands refer to a node: by its name if that identifies it, and
// otherwise by its number.
func (m *Map) NodeName(id NodeID) string {
	if name := m.uniqueName(id); name != "" {
		return name
	}
	return strconv.FormatUint(uint64(id), 10)
}

// NodeTitle is how sentences refer to a node: by its name if that identifies it, and otherwise by
// its address.
func (m *Map) NodeTitle(id NodeID) string {
	if name := m.uniqueName(id); name != "" {
		return name
	}
	return m.NodeLabel(id)
}

// NodeLabel is "NAME (ADDRESS)", or only the address if no name identifies the node.
func (m *Map) NodeLabel(id NodeID) string {
	n := m.Node(id)
	if n == nil {
		return fmt.Sprintf("node %d", id)
	}
	if name := m.uniqueName(id); name != "" {
		return name + " (" + n.Addr + ")"
	}
	return n.Addr
}

// FindNodes returns the nodes that a number, a name or an address (HOST:PORT) stands for. Digits
// are always a number. Names are compared without regard to case.
func (m *Map) FindNodes(text string) (found []*Node, err error) {
	number, notNumber := strconv.ParseUint(text, 10, 32)
	for _, n := range m.Nodes {
		named := text != "" && !ReservedNodeName(text) && strings.EqualFold(n.Name, text)
		if !n.Removed && (named || n.Addr == text || notNumber == nil && n.ID == NodeID(number)) {
			found = append(found, n)
		}
	}
	switch {
	case len(found) > 0:
		return found, nil
	case notNumber == nil:
		return nil, refuse(Missing, "no node %d", number)
	}
	return nil, refuse(Missing, "no node %.80q", text)
}

// FindNode is FindNodes where exactly one node is needed.
func (m *Map) FindNode(text string) (*Node, error) {
	found, err := m.FindNodes(text)
	if err != nil {
		return nil, err
	}
	if len(found) > 1 {
		var list []string
		for _, n := range found {
			list = append(list, fmt.Sprintf("%d (%s)", n.ID, n.Addr))
		}
		return nil, refuse(Invalid, "%q stands for several nodes, so use one of their numbers: %s", text, strings.Join(list, ", "))
	}
	return found[0], nil
}

// WithNames returns a copy of the map in which unnamed nodes have the given names. Below level 3
// only the nodes themselves know their names. The copy is for lookups and messages, not for Apply.
func (m *Map) WithNames(names map[NodeID]string) *Map {
	named := *m
	named.Nodes = slices.Clone(m.Nodes)
	for i, n := range m.Nodes {
		if n.Name == "" && CheckNodeName(names[n.ID]) == nil {
			named.Nodes[i] = new(*n)
			named.Nodes[i].Name = names[n.ID]
		}
	}
	return &named
}
