package audit

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"
)

const (
	// Within a window, each distinct refusal is recorded once.
	window = time.Minute
	// refusalsMax bounds the distinct refusals of one user in a window, so that a flood from one
	// user hides no other. All unauthenticated callers count as one user.
	refusalsMax = 1000
	// windowMax bounds those of all users together.
	windowMax = 4 * refusalsMax
	// actionsMax bounds the actions that a summary names.
	actionsMax = 20
)

// refusals are those of one window.
type refusals struct {
	seen  map[string]bool
	users map[string]*tally
}

// tally counts the refusals of one user.
type tally struct {
	recorded, repeated, dropped int
	actions                     []string // of those that were repeated or dropped
}

// add reports whether a refusal is new in this window, and there is room for it.
func (r *refusals) add(e *Entry) bool {
	host, _, _ := net.SplitHostPort(e.From)
	key := fmt.Sprintf("%q", append([]string{e.User, e.Token, host, e.Via, e.Action, e.Detail, e.Error}, e.VDIs...))
	user, full := e.User, len(r.seen) >= windowMax
	if full && r.users[user] == nil {
		user = ""
	}
	if r.users[user] == nil {
		r.users[user] = new(tally)
	}
	t := r.users[user]
	switch {
	case r.seen[key]:
		t.repeated++
	case full || t.recorded >= refusalsMax:
		t.dropped++
	default:
		r.seen[key] = true
		t.recorded++
		return true
	}
	if len(t.actions) < actionsMax && !slices.Contains(t.actions, e.Action) {
		t.actions = append(t.actions, e.Action)
	}
	return false
}

// summaries has one entry for each user with refusals that were not recorded.
func (r *refusals) summaries() (list []Entry) {
	for _, user := range slices.Sorted(maps.Keys(r.users)) {
		if t := r.users[user]; t.repeated+t.dropped > 0 {
			list = append(list, Entry{Kind: Refusal, User: user, Action: "more", Detail: strings.Join(t.actions, ","),
				Error: fmt.Sprintf("%d further refusals within a minute: %d repeated, %d over the limit", t.repeated+t.dropped, t.repeated, t.dropped)})
		}
	}
	return list
}
