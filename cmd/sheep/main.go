package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/interrupt"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/waiting"
	"github.com/sheepdog-go/sheepdog/internal/version"
)

func main() {
	nodes.DropComments()
	ctx, stop := interrupt.Context()
	code := run(ctx, os.Args, os.Stdin, os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}

// outBytes is what is printed at once. A reader that has seen enough (grep -q, head) then does not
// end the program in mid-answer.
const outBytes = 64 << 10

// run is the whole program but for the process: it returns the exit code.
func run(ctx context.Context, line []string, in io.Reader, out, errs io.Writer) int {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	waits := waiting.Start(interrupt.Output(ctx, end, errs), waiting.For("this command's files, drives or servers"))
	printed := &noticed{Writer: waits.Output(interrupt.Output(ctx, end, out))}
	buffered := bufio.NewWriterSize(printed, outBytes)
	s := &shell{in: in, out: buffered, err: waits, stdout: out, stderr: errs, waits: waits}
	defer s.flushLogs()
	app := s.app(programName(line))
	var err error
	if !cmdline.Complete(ctx, buffered, app, line) {
		s.json = printsJSON(cmdline.Parse(app, line[1:]))
		err = execute(ctx, app, line)
	}
	waits.Stop()
	if flushed := buffered.Flush(); err == nil && flushed != nil {
		err = systemf("write the output: %w", flushed)
	}
	if errors.Is(context.Cause(ctx), interrupt.ErrNoReader) {
		return exitNoReader
	}
	if errors.Is(err, state.ErrUnformatted) && !s.dog {
		err = fmt.Errorf("%w; %s", err, nodes.FormatHint)
	}
	if err != nil {
		if text := errorLine(err); text != "" {
			fmt.Fprintln(s.err, text)
		}
		if s.json && !printed.written { // otherwise the output already says what has failed
			output.Value(out, failureOf(err))
		}
	}
	return exitCode(err)
}

// execute runs the command that a line names.
func execute(ctx context.Context, app *cli.App, line []string) error {
	l := cmdline.Parse(app, line[1:])
	name, isGroup := cmdline.Join(app.HelpName, l.Path), len(l.Command.Below) > 0
	switch {
	case isGroup && len(l.Args) > 0 && l.Args[0] == "help":
		return execute(ctx, app, slices.Concat(line[:1], strings.Fields(l.Path), l.Args[1:], []string{"--help"}))
	case slices.Equal(line[1:], []string{"version"}):
		return execute(ctx, app, []string{line[0], "--version"})
	case l.Path == "" && l.Pending != nil && line[len(line)-1] == "-s" && len(l.Args) == 0:
		return usagef("%s: unknown option -s%s", name, habit("", "health"))
	case isGroup && len(l.Args) > 0:
		typed := line[slices.Index(line, l.Args[0]):] // with options, which are qemu-img's verbs
		if len(typed) < 2 || typed[0] != "snapshot" {
			typed = l.Args
		}
		return usagef("%s: unknown command '%s'%s", name, l.Args[0], cmp.Or(habit(l.Path, typed...), cmdline.SuggestCommand(l.Command, l.Args[0]), seeHelp(name)))
	case l.Pending != nil: // the parser would take the first argument for the value
		return usagef("%s: %s needs a value%s", name, cmdline.Dashed(l.Pending.Names()[0]), seeHelp(name))
	}
	l.JoinSizes()
	guide.AddToHelp(app)
	return app.RunContext(ctx, append(line[:1:1], l.Words()...))
}

func seeHelp(name string) string { return "; see " + name + " --help" }

// app is all commands of the program with this name.
func (s *shell) app(name string) *cli.App {
	root := &command{Command: cli.Command{Name: name, Usage: "Sheepdog: a replicated block store for virtual machines"},
		Topics: []string{"Virtual disks", "Running a cluster", "Security"},
		Below: []*command{s.statusCommand(), s.setupCommand(), s.devCommand(), s.daemonCommand(), s.clusterCommand(), s.nodeCommand(), s.vdiCommand(), s.backupCommand(),
			s.mirrorCommand(), s.nvmeCommand(), s.accessCommand(), s.tenantCommand(), s.tlsCommand(), s.diskCommand(), s.completionCommand(), s.manCommand(), s.guardianCommand(),
			s.lingerCommand(), s.libvirtCommand()}}
	if name != "sheep" {
		s.original(root)
	}
	return cmdline.Build(&cli.App{Version: version.String(), Reader: s.in, Writer: s.out, ErrWriter: s.err}, root, s.prepare)
}

// aliases are second names of commands, in every group.
var aliases = map[string]string{"list": "ls", "delete": "rm", "remove": "rm"}

// prepare gives a command what all have: an alias, usage errors of one line, and the checks that
// follow from its arguments.
func (s *shell) prepare(cmd *command) {
	cmd.OnUsageError = func(c *cli.Context, err error, _ bool) error { return optionError(c, cmd, err) }
	if alias := aliases[cmd.Name]; alias != "" && !cmd.HasName(alias) {
		cmd.Aliases = append(cmd.Aliases, alias)
	}
	if len(cmd.Below) > 0 {
		cmd.Action = group
		return
	}
	action := cmd.Action
	cmd.Action = func(c *cli.Context) error {
		c, err := cmd.SplitSnapshots(c, func(name string) string { return s.resolveAt(c, name) })
		if errors.Is(err, cmdline.ErrTagsDiffer) {
			return usagef("%s: %v%s", c.Command.HelpName, err, habitOf("snap", c.Args().First()))
		} else if err != nil {
			return usagef("%s: %v", c.Command.HelpName, err)
		}
		if !cmd.OwnCount && !cmd.Takes(c.NArg()) {
			return arguments(c, strings.Fields(cmd.ArgsUsage)...)
		}
		return s.explainArguments(c, cmd, action(c))
	}
	if s.dog {
		s.like(cmd)
	}
}

func optionError(c *cli.Context, cmd *command, err error) error {
	name := c.Command.HelpName
	option, unknown := cmdline.UnknownFlag(err)
	if !unknown {
		return usagef("%s: %v%s", name, err, seeHelp(name))
	}
	usage := ""
	if len(cmd.Examples) > 0 && len(cmd.Args) > 0 {
		usage = fmt.Sprintf("; Usage: %s %s, as in `%s`", name, cmd.ArgsUsage, cmd.Examples[0])
	}
	if slices.Contains([]string{"o", "ojson", "output", "format"}, option) && slices.ContainsFunc(cmd.Flags, func(f cli.Flag) bool { return f.Names()[0] == "json" }) {
		return usagef("%s: unknown option %s; for JSON, use --json%s", name, cmdline.Dashed(option), seeHelp(name))
	}
	return usagef("%s: unknown option %s%s", name, cmdline.Dashed(option), cmp.Or(cmdline.SuggestFlag(c.Command, err), usage+seeHelp(name)))
}

// group is the action of a command that has others below it: reached when none of them was named.
func group(c *cli.Context) error {
	if len(c.Lineage()) <= 2 && c.App.Name == c.Command.Name {
		return cli.ShowAppHelp(c)
	}
	names := ""
	for _, below := range c.Command.VisibleCommands() {
		names += "|" + below.Name
	}
	return usagef("Usage: %s {%s} ...", c.Command.HelpName, names[1:])
}
