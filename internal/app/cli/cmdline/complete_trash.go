package cmdline

import (
	"cmp"
	"context"
	"fmt"
)

// Sources for what can be undeleted.
var (
	Trashed          = asking(trashed)
	TrashedSnapshots = asking(trashedSnapshots) // of the VDI in the first argument, or of all VDIs
)

func trashed(ctx context.Context, q query) (words []Word) {
	items, _ := q.node.Trash(ctx, "")
	for _, it := range items {
		words = append(words, Word{Text: it.Name})
	}
	return words
}

func trashedSnapshots(ctx context.Context, q query) (words []Word) {
	items, _ := q.node.Trash(ctx, q.first)
	for _, it := range items {
		for _, s := range it.Snapshots {
			words = append(words, Word{cmp.Or(s.Tag, fmt.Sprint(s.ID)), s.Taken.Local().Format("2006-01-02 15:04")})
		}
	}
	return words
}
