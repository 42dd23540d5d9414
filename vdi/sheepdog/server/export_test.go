package server

import "strings"

// Simulated clients have no processes, so their hosts' names say whether they are tools.
func init() { isTool = func(o owner) bool { return strings.HasPrefix(o.Host, "tool") } }
