package manage

import (
	"regexp"
	"strings"
)

// Labels has the names that identify nodes, by the nodes' addresses. Fields of the API keep
// addresses; text for people gets the names.
type Labels map[string]string

// LabelsOf leaves out an address that several nodes have.
func LabelsOf(nodes []Node) Labels {
	l, count := Labels{}, map[string]int{}
	for _, n := range nodes {
		if count[n.Addr()]++; count[n.Addr()] > 1 {
			delete(l, n.Addr())
		} else if n.Name != "" && !n.Ambiguous {
			l[n.Addr()] = n.Name
		}
	}
	return l
}

// addressOrCommand matches HOST:PORT with a parenthesis before it, or a quoted command.
var addressOrCommand = regexp.MustCompile("`[^`]*`" + `|\(?(\[[\w:.%]+\]|[\w.-]+):\d+`)

// Apply turns each node's address in a text into "NAME (ADDRESS)". It leaves commands in backquotes
// and addresses in parentheses alone, so it can be applied twice.
func (l Labels) Apply(text string) string {
	if len(l) == 0 || !strings.Contains(text, ":") {
		return text
	}
	return addressOrCommand.ReplaceAllStringFunc(text, func(addr string) string {
		if name := l[addr]; name != "" {
			return name + " (" + addr + ")"
		}
		return addr
	})
}
