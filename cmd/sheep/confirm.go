package main

import (
	"bufio"
	"fmt"
	"os"
	"strings"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"
)

var forceFlag = &cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "do not ask for confirmation"}

// confirm returns nil if -f was given or somebody at a terminal says yes. Without a terminal nobody
// can: then only -f will do.
func (s *shell) confirm(c *cli.Context, lines ...string) error {
	if c.Bool("force") {
		return nil
	}
	if !terminal(s.in) {
		return &coded{exitFailed, strings.Join(lines, " ") + " Nothing was done: use -f to skip the confirmation"}
	}
	defer s.waits.Hold()()
	for _, line := range lines {
		fmt.Fprintln(s.err, line)
	}
	fmt.Fprint(s.err, "Are you sure you want to continue? [yes/no]: ")
	answer, _ := bufio.NewReader(s.in).ReadString('\n')
	if answer = strings.ToLower(strings.TrimSpace(answer)); answer == "yes" || answer == "y" {
		return nil
	}
	return &coded{exitFailed, "Nothing was done"}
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
