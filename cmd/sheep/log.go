package main

import (
	"io"
	"log/slog"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/internal/logsink"
)

func logFlags(level string) []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "log-level", Value: level, Usage: "debug, info, warn or error"},
		&cli.StringFlag{Name: "log-format", Value: "text", Usage: "text or json"},
	}
}

// becomeService is the first step of a command that runs until it is stopped. Its standard output
// and standard error are logs from now on: no reader can end the command or make it wait.
func (s *shell) becomeService() {
	out, errs := logsink.New(s.stdout), logsink.New(s.stderr)
	s.stdout, s.stderr, s.logs = out, errs, []*logsink.Writer{out, errs}
	s.out.Reset(s.waits.Output(out))
	s.waits.Redirect(errs)
}

// flushLogs gives the readers of a service's logs a moment to take the last lines.
func (s *shell) flushLogs() {
	for _, w := range s.logs {
		w.Flush()
	}
}

// serviceLogger returns the log that the flags ask for, on standard error.
func (s *shell) serviceLogger(c *cli.Context) (*slog.Logger, error) {
	log, err := logger(c, s.err)
	for _, w := range s.logs {
		w.ReportTo(log)
	}
	return log, err
}

// logger makes the log that the flags ask for, on w.
func logger(c *cli.Context, w io.Writer) (*slog.Logger, error) {
	var level slog.Level
	if err := level.UnmarshalText([]byte(c.String("log-level"))); err != nil {
		return nil, usagef("Invalid log level '%s': use debug, info, warn or error", c.String("log-level"))
	}
	o := &slog.HandlerOptions{Level: level}
	switch c.String("log-format") {
	case "json":
		return slog.New(slog.NewJSONHandler(w, o)), nil
	case "text":
		if os.Getenv("JOURNAL_STREAM") != "" { // systemd's journal has its own clock
			o.ReplaceAttr = func(groups []string, a slog.Attr) slog.Attr {
				if len(groups) == 0 && a.Key == slog.TimeKey {
					return slog.Attr{}
				}
				return a
			}
		}
		return slog.New(slog.NewTextHandler(w, o)), nil
	}
	return nil, usagef("Invalid log format '%s': use text or json", strings.TrimSpace(c.String("log-format")))
}
