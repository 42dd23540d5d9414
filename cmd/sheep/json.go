package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"syscall"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
)

// This file has what --json prints for a failure, and for the things that several commands make.

func jsonFlag() cli.Flag { return &cli.BoolFlag{Name: "json", Usage: "print JSON"} }

// printsJSON reports whether a line's stdout is for JSON. That of a command which sends a VDI's
// data there is not, because its reader could write an error onto a disk.
func printsJSON(l *cmdline.Line) bool {
	toStdout := slices.ContainsFunc(l.Args, func(arg string) bool { return arg == "-" || isStream(arg, "/dev/stdout", 1) })
	switch l.Path {
	case "vdi read":
		return false
	case "vdi export", "vdi backup", "disk export":
		return l.JSON && len(l.Args) > 1 && l.Args[1] != "" && !toStdout
	}
	return l.JSON
}

// noticed is a writer that knows whether it was used.
type noticed struct {
	io.Writer
	written bool
}

func (w *noticed) Write(b []byte) (int, error) {
	w.written = true
	return w.Writer.Write(b)
}

// unreachable is the code of a failure for which the API has none: no node has answered.
const unreachable = "unreachable"

// exitKinds are the errors that the API has for exit codes.
var exitKinds = map[int]error{exitExists: fs.ErrExist, exitFull: syscall.ENOSPC, exitMissing: fs.ErrNotExist}

// failureOf describes an error as the HTTP API does. Its code agrees with the exit code.
func failureOf(err error) *manage.Error {
	e, _ := manage.Encode(err)
	answer, answered := errors.AsType[*manage.Error](err)
	switch exit := exitCode(err); {
	case exit == exitUsage:
		e, _ = manage.Encode(manage.Malformed(""))
	case exitKinds[exit] != nil:
		kind, _ := manage.Encode(exitKinds[exit])
		e.Code = kind.Code
	case answered: // it may be a code that this program does not know
		e.Code = answer.Code
	case errors.Is(err, manage.ErrOutcomeUnknown), errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		e, _ = manage.Encode(manage.ErrNoAnswer)
	case errors.As(err, new(*manage.ConnError)):
		e.Code = unreachable
	case exit == exitSystem: // a file of this machine is not what the API calls missing
		e, _ = manage.Encode(errors.New(""))
	}
	e.Text = errorLine(err)
	return e
}

// printMade prints a new VDI with --json, as an element of `vdi list --json`. With snap, it prints
// that snapshot of it.
func (s *shell) printMade(c *cli.Context, name, snap string) error {
	if style(c) != output.JSON {
		return nil
	}
	err := s.askFor(c, listTimeout, func(ctx context.Context, a *manage.Client) error {
		m, err := a.Cluster.Family(ctx, name)
		if err != nil {
			return err
		}
		usage := a.KnownUsage(ctx, m)
		footprints := a.KnownFootprints(ctx, m, usage)
		if footprints == nil { // that must not fail a change which was made
			fmt.Fprintln(s.err, "Warning: not all nodes answer, so the used space is shown as 0.")
		}
		rows := vdiRows(m, usage, footprints, a.KnownHealth(ctx, name), name)
		rows = slices.DeleteFunc(rows, func(r vdiRow) bool { return !r.hasTag(snap) })
		if len(rows) == 0 {
			return errors.New("it has been renamed or deleted since")
		}
		return output.Value(s.out, rows[len(rows)-1])
	})
	if err != nil { // a script must not take the code for that of the change
		return fmt.Errorf("%s is there now, but cannot be shown: %v", subject(name, snap), err)
	}
	return nil
}

// printPath prints a new file or directory with --json.
func (s *shell) printPath(c *cli.Context, path string) error {
	if style(c) != output.JSON {
		return nil
	}
	made := struct {
		Path string `json:"path"`
		Size int64  `json:"size,omitempty"` // of a file
	}{Path: path}
	if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() {
		made.Size = info.Size()
	}
	return output.Value(s.out, made)
}
