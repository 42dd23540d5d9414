package world

import (
	"context"
	"log/slog"
	"os"
	"time"

	"github.com/sheepdog-go/sheepdog/tests/seeded"
)

// log is what a node or a program writes to: nothing, unless TEST_LOG says from what level on.
func (w *World) log(who string) *slog.Logger {
	text, set := os.LookupEnv("TEST_LOG")
	if !set {
		return slog.New(slog.DiscardHandler)
	}
	var handler slog.Handler
	seeded.Aside(func() {
		level := slog.LevelDebug
		level.UnmarshalText([]byte(text)) // or everything
		handler = slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: level})
	})
	return slog.New(virtual{handler, w.began}).With("host", who)
}

// virtual stamps log lines with the time since the world began. It does not change a replay.
type virtual struct {
	slog.Handler
	began time.Time
}

func (v virtual) Handle(ctx context.Context, r slog.Record) (err error) {
	r.AddAttrs(slog.Duration("at", time.Since(v.began)))
	r.Time = time.Time{}
	seeded.Aside(func() { err = v.Handler.Handle(ctx, r) })
	return err
}

func (v virtual) WithAttrs(a []slog.Attr) slog.Handler {
	seeded.Aside(func() { v.Handler = v.Handler.WithAttrs(a) })
	return v
}

func (v virtual) WithGroup(name string) slog.Handler {
	return virtual{v.Handler.WithGroup(name), v.began}
}
