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

// mention matches a quoted command, or HOST:PORT with the word and the parentheses around it.
var mention = regexp.MustCompile("`[^`]*`" + `|(?:([\w.-]+) \(|(\())?((?:\[[\w:.%]+\]|[\w.-]+):\d+)(\))?`)

// Spell turns each node's address in a text, and each "NAME (ADDRESS)", into the name. It leaves
// commands in backquotes and other addresses in parentheses alone.
func (l Labels) Spell(text string) string {
	if len(l) == 0 || !strings.Contains(text, ":") {
		return text
	}
	return mention.ReplaceAllStringFunc(text, func(found string) string {
		parts := mention.FindStringSubmatch(found)
		word, opened, addr, closed := parts[1], parts[2], parts[3], parts[4]
		switch name := l[addr]; {
		case name != "" && word == "" && opened == "":
			return name + closed
		case name != "" && word == name && closed != "":
			return name
		}
		return found
	})
}
