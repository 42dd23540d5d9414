package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"regexp"
	"strings"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/vdi/image"
)

// Exit codes, as Sheepdog's scripts know them.
const (
	exitOK      = 0
	exitFailed  = 1
	exitSystem  = 2 // no connection, or the system failed
	exitExists  = 3
	exitFull    = 4
	exitMissing = 5
	exitUsage   = 64

	exitNoReader = 128 + int(syscall.SIGPIPE) // as a shell reports other programs in a pipe
)

// coded is an error that knows its exit code; text "" prints nothing.
type coded struct {
	code int
	text string
}

func (e *coded) Error() string { return e.text }

func usagef(format string, v ...any) error { return &coded{exitUsage, fmt.Sprintf(format, v...)} }

// systemf is for what this machine refused: a port in use, a directory that cannot be read.
func systemf(format string, v ...any) error {
	return &image.SystemError{Err: fmt.Errorf(format, v...)}
}

// wrapFailure puts what, such as "Failed to rename VDI a", before err. Either may be empty.
func wrapFailure(what string, err error) error {
	if err == nil || what == "" {
		return err
	}
	return fmt.Errorf("%s: %w", what, err)
}

// exitCode finds the code of an error.
func exitCode(err error) int {
	var c *coded
	var conn *manage.ConnError
	var sys *image.SystemError
	var op *net.OpError
	switch {
	case err == nil:
		return exitOK
	case errors.As(err, &c):
		return c.code
	case manage.ReasonOf(err) == manage.BadRequest:
		return exitUsage
	case errors.As(err, &conn), errors.As(err, &sys):
		return exitSystem
	case errors.Is(err, fs.ErrExist):
		return exitExists
	case errors.Is(err, syscall.ENOSPC):
		return exitFull
	case errors.Is(err, fs.ErrNotExist):
		return exitMissing
	case errors.As(err, &op), errors.Is(err, context.DeadlineExceeded):
		return exitSystem
	}
	return exitFailed
}

// lineBreak spares other runs of spaces, which may be part of a name in a suggested command.
var lineBreak = regexp.MustCompile(` *[\t\r\n]\s*`)

// errorLine is what is printed of an error: one line, with what to do next where that is known.
func errorLine(err error) string {
	text := lineBreak.ReplaceAllString(strings.TrimSpace(err.Error()), " ")
	var conn *manage.ConnError
	switch {
	case errors.As(err, &conn) && errors.Is(err, syscall.ECONNREFUSED):
		text += "; start a node there with `sheep setup`, `systemctl start sheep` or `sheep daemon`, or name another with -a; `sheep dev` runs a trial cluster"
	case errors.As(err, &conn) && strings.Contains(text, "NBDMAGIC"):
		return fmt.Sprintf("failed to connect to %s: that is an NBD port; commands use the node's own port, by default %d", conn.Addr, defaultPort)
	case errors.As(err, &conn) && strings.Contains(text, "malformed HTTP"):
		return fmt.Sprintf("failed to connect to %s: that port speaks another protocol, perhaps only the original Sheepdog's; name the address of the node's --listen with -a", conn.Addr)
	case errors.Is(err, manage.ErrOutcomeUnknown):
		return strings.Replace(text, "Failed to ", "No answer to the request to ", 1)
	case errors.Is(err, context.Canceled):
		return "interrupted"
	case advice[manage.ReasonOf(err)] != "":
		text += ": " + advice[manage.ReasonOf(err)]
	}
	return text
}
