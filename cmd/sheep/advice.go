package main

import (
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

// advice says what a user of the command line can do about an error or a warning.
var advice = map[manage.Reason]string{
	manage.NeedsUpgrade: "`sheep cluster upgrade` raises it",

	// VDIs

	// The cluster and its nodes
}

// advised returns the sentences of a notice, followed by the advice for its reason.
func advised(n manage.Notice) string {
	return strings.TrimSpace(n.Text + " " + advice[n.Reason])
}
