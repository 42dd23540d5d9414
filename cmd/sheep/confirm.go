package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/waiting"
)

var forceFlag = &cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "do not ask for confirmation"}

// forceFlagTo is -f for a command that asks nothing, but refuses a risk.
func forceFlagTo(usage string) cli.Flag {
	return &cli.BoolFlag{Name: forceFlag.Name, Aliases: forceFlag.Aliases, Usage: usage}
}

// confirm returns nil if -f was given or somebody at a terminal says yes. Without a terminal nobody
// can: then only -f will do. The original's scripts pipe their answer in, so dog takes that too.
func (s *shell) confirm(c *cli.Context, lines ...string) error {
	if c.Bool("force") {
		return nil
	}
	if !terminal(s.in) {
		if s.dog && s.saysYes(c.Context) {
			return nil
		}
		return unconfirmed(strings.Join(lines, " ") + " Nothing was done: use -f to skip the confirmation")
	}
	defer s.waits.Hold()()
	for _, line := range lines {
		fmt.Fprintln(s.err, line)
	}
	fmt.Fprint(s.err, "Are you sure you want to continue? [yes/no]: ")
	if s.saysYes(c.Context) {
		return nil
	}
	return unconfirmed("Nothing was done")
}

// unconfirmed ends a command at its question.
type unconfirmed string

func (u unconfirmed) Error() string { return string(u) }

func (u unconfirmed) Unwrap() []error {
	return []error{&coded{exitFailed, string(u)}, manage.ErrUnconfirmed}
}

// answerBytesMax ends an answer that has no line break.
const answerBytesMax = 256

func (s *shell) saysYes(ctx context.Context) bool {
	defer s.waits.Await(waiting.For("a yes on standard input; -f skips the question"))()
	word := strings.ToLower(s.answer(ctx))
	return word == "yes" || word == "y" && terminal(s.in)
}

// answer reads one line of the input, and leaves the rest for the next question or program. It
// returns "" when ctx ends.
func (s *shell) answer(ctx context.Context) string {
	answer := make(chan string, 1)
	go func() {
		var line []byte
		for b := []byte{0}; b[0] != '\n' && len(line) < answerBytesMax; line = append(line, b[0]) {
			if _, err := io.ReadFull(s.in, b); err != nil {
				break
			}
		}
		answer <- strings.TrimSpace(string(line))
	}()
	select {
	case line := <-answer:
		return line
	case <-ctx.Done():
		return ""
	}
}

// doubt asks at a terminal whether to go on, in spite of what speaks against it. A script is
// warned: it may well mean what it does. "": nothing does.
func (s *shell) doubt(c *cli.Context, what string) error {
	if what == "" {
		return nil
	}
	if c.Bool("force") || !foreground(s.in) || !terminal(s.err) {
		fmt.Fprintf(s.err, "Warning: %s\n", what)
		return nil
	}
	return s.confirm(c, what)
}

// foreground says that somebody at a terminal can answer: a process in the background that reads
// from it is stopped.
func foreground(in any) bool {
	if !terminal(in) {
		return false
	}
	group, err := unix.IoctlGetInt(int(in.(*os.File).Fd()), unix.TIOCGPGRP)
	return err == nil && group == unix.Getpgrp()
}
