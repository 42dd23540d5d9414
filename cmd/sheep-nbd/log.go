package main

import (
	"context"
	"log/slog"

	"github.com/sheepdog-go/sheepdog/internal/version"
)

// versioned ends each line of the log with the program's version. By default sheep-nbd logs only
// warnings and errors, so there is no first line that could name it.
type versioned struct{ slog.Handler }

func (h versioned) Handle(ctx context.Context, r slog.Record) error {
	r = r.Clone()
	r.AddAttrs(slog.String("version", version.String()))
	return h.Handler.Handle(ctx, r)
}

func (h versioned) WithAttrs(attrs []slog.Attr) slog.Handler {
	return versioned{h.Handler.WithAttrs(attrs)}
}

func (h versioned) WithGroup(name string) slog.Handler { return versioned{h.Handler.WithGroup(name)} }
