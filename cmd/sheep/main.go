package main

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/internal/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/cli/waiting"
	"github.com/sheepdog-go/sheepdog/internal/version"
)

func main() {
	nodes.DropComments()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	code := run(ctx, os.Args, os.Stdin, os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}

// outBytes is what is printed at once. A reader that has seen enough (grep -q, head) then does not
// kill the program in mid-answer.
const outBytes = 64 << 10

// run is the whole program but for the process: it returns the exit code.
func run(ctx context.Context, line []string, in io.Reader, out, errs io.Writer) int {
	waits := waiting.Start(errs, waiting.For("this command's files, drives or servers"))
	buffered := bufio.NewWriterSize(waits.Output(out), outBytes)
	s := &shell{in: in, out: buffered, err: waits, stdout: out, waits: waits}
	defer s.flushLogs()
	app := s.app()
	if name := originalName(line); name != "" {
		s.original(app, name)
	}
	var err error
	if !cmdline.Complete(ctx, buffered, app, completions, line) {
		err = execute(ctx, app, line)
	}
	waits.Stop()
	if flushed := buffered.Flush(); err == nil && flushed != nil {
		err = systemf("write the output: %w", flushed)
	}
	if err != nil {
		if text := errorLine(err); text != "" {
			fmt.Fprintln(s.err, text)
		}
	}
	return exitCode(err)
}

// execute runs the command that a line names.
func execute(ctx context.Context, app *cli.App, line []string) error {
	l := cmdline.Parse(app, line[1:])
	name := cmdline.Join(app.HelpName, l.Path)
	switch {
	case len(l.Command.Subcommands) > 0 && len(l.Args) > 0:
		return usagef("%s: unknown command '%s'%s", name, l.Args[0], cmp.Or(cmdline.SuggestCommand(l.Command, l.Args[0]), seeHelp(name)))
	case l.Pending != nil: // the parser would take the first argument for the value
		return usagef("%s: %s needs a value%s", name, cmdline.Dashed(l.Pending.Names()[0]), seeHelp(name))
	}
	joinSizes(l)
	guide.AddToHelp(app)
	cmdline.AcceptDays(app)
	return app.RunContext(ctx, append(line[:1:1], l.Words()...))
}

func seeHelp(command string) string { return "; see " + command + " --help" }

// app is all commands. It is also what completion and the man page are made of.
func (s *shell) app() *cli.App {
	app := &cli.App{
		Name:            "sheep",
		HelpName:        "sheep",
		Usage:           "Sheepdog: a replicated block store for virtual machines",
		Version:         version.String(),
		Reader:          s.in,
		Writer:          s.out,
		ErrWriter:       s.err,
		HideHelpCommand: true,
		Flags:           []cli.Flag{},
		ExitErrHandler:  func(*cli.Context, error) {}, // run says it, once
		Commands: []*cli.Command{
			s.setupCommand(),
			s.daemonCommand(),
			s.devCommand(),
			s.infoCommand("status", "show the cluster's status; the same as sheep cluster info"),
			s.clusterCommand(),
			s.nodeCommand(),
			s.vdiCommand(),
			s.backupCommand(),
			s.mirrorCommand(),
			s.nvmeCommand(),
			s.accessCommand(),
			s.tenantCommand(),
			s.tlsCommand(),
			s.diskCommand(),
			s.completionCommand(),
			s.manCommand(),
			s.guardianCommand(),
			s.lingerCommand(),
			s.libvirtCommand(),
		},
	}
	app.Action = group(app.Commands)
	app.OnUsageError = onUsageError
	checkArguments("", app.Commands)
	for path, c := range cmdline.Commands(app) {
		if path == "daemon" || path == "backup run" || path == "mirror run" {
			c.Action = s.refuseComments(c.Action)
		}
	}
	prepare(app.Commands)
	return app
}

// aliases are second names of commands, in every group.
var aliases = map[string]string{"list": "ls", "delete": "rm", "remove": "rm"}

// prepare gives every command the manners of all: usage errors of one line, and aliases.
func prepare(commands []*cli.Command) {
	for _, c := range commands {
		c.OnUsageError = onUsageError
		c.HideHelpCommand = true
		if alias := aliases[c.Name]; alias != "" && !c.HasName(alias) {
			c.Aliases = append(c.Aliases, alias)
		}
		if len(c.Subcommands) > 0 {
			c.Action = group(c.Subcommands)
			prepare(c.Subcommands)
		}
	}
}

func onUsageError(c *cli.Context, err error, _ bool) error {
	return usagef("%s: %v%s", c.Command.HelpName, err, cmp.Or(cmdline.SuggestFlag(c.Command, err), seeHelp(c.Command.HelpName)))
}

// group is the action of a command that has others below it: reached when none of them was named.
func group(below []*cli.Command) cli.ActionFunc {
	return func(c *cli.Context) error {
		if len(c.Lineage()) <= 2 && c.App.Name == c.Command.Name {
			return cli.ShowAppHelp(c)
		}
		names := ""
		for _, b := range below {
			if !b.Hidden {
				names += "|" + b.Name
			}
		}
		return usagef("Usage: %s {%s} ...", c.Command.HelpName, names[1:])
	}
}
