// Package audit keeps a node's record of who did what to which disk, and from where.
//
// Entries are lines of JSON in three pairs of files. When a file is full it replaces the older one
// of its pair. So the log is bounded, and nobody can push out the entries of those who may do more:
//
//	changes.jsonl    changes by operators and administrators
//	uses.jsonl       opened disks, and changes by other users
//	refusals.jsonl   refusals
//
// Each line has a checksum (line.go).
//
// Goroutines: one that writes, from Open to Close.
package audit

import (
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Kind is the sort of an entry.
type Kind string

const (
	Change  Kind = "change"
	Opened  Kind = "open"
	Refusal Kind = "refusal"
)

// Kinds are all kinds.
var Kinds = []Kind{Change, Opened, Refusal}

// Entry is one thing that somebody did or tried.
type Entry struct {
	Time   time.Time `json:"time"`
	Node   string    `json:"node"` // address of the node that was asked
	Kind   Kind      `json:"kind"`
	User   string    `json:"user"`
	Token  string    `json:"token,omitempty"` // its id
	From   string    `json:"from"`
	Via    string    `json:"via"` // http, wire, nbd, nvme or sheepdog
	Action string    `json:"action"`
	VDIs   []string  `json:"vdis,omitempty"` // NAME or NAME:SNAPSHOT
	Detail string    `json:"detail,omitempty"`
	Error  string    `json:"error,omitempty"` // why it was refused, or failed

	Operator bool `json:"-"` // the user is at least an operator
}

// Bounds of what a stranger's words may take of an entry.
const (
	textBytesMax = 512
	vdisMax      = 64
)

func (e *Entry) clip() {
	e.VDIs = slices.Clone(e.VDIs[:min(len(e.VDIs), vdisMax)])
	texts := []*string{&e.User, &e.Token, &e.Action, &e.Detail, &e.Error}
	for i := range e.VDIs {
		texts = append(texts, &e.VDIs[i])
	}
	for _, s := range texts {
		if len(*s) > textBytesMax {
			*s = strings.ToValidUTF8((*s)[:textBytesMax], "") + "..."
		}
	}
}

// Filter picks entries. A zero field picks all.
type Filter struct {
	User  string
	VDI   string // a pattern; a disk's name picks its snapshots too
	Kind  Kind
	Since time.Time
	Limit int // only so many of the newest
}

func (f *Filter) picks(e *Entry) bool {
	named := func(vdi string) bool {
		disk, _, _ := strings.Cut(vdi, ":")
		return state.Glob(f.VDI, vdi) || state.Glob(f.VDI, disk) || state.Selects(f.VDI, vdi) || state.Selects(f.VDI, disk)
	}
	return (f.User == "" || f.User == e.User) && (f.Kind == "" || f.Kind == e.Kind) && !e.Time.Before(f.Since) &&
		(f.VDI == "" || slices.ContainsFunc(e.VDIs, named))
}

// Newest orders entries by time, and drops the oldest ones beyond the limit.
func (f *Filter) Newest(list []Entry) []Entry {
	slices.SortStableFunc(list, func(a, b Entry) int { return a.Time.Compare(b.Time) })
	if f.Limit > 0 && len(list) > f.Limit {
		return list[len(list)-f.Limit:]
	}
	return list
}
