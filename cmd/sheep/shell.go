package main

import (
	"bufio"
	"cmp"
	"context"
	"io"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/waiting"
	"github.com/sheepdog-go/sheepdog/internal/logsink"
	"github.com/sheepdog-go/sheepdog/internal/plain"
)

const defaultPort = 7000

const (
	// askTimeout bounds what is a question of moments: everything but check, read, write and the
	// like.
	askTimeout = 45 * time.Second
	// listTimeout bounds what needs all VDIs: a million take half a minute on a small machine. A
	// node that falls silent ends it sooner (package admin).
	listTimeout = 10 * time.Minute
)

// shell is what commands act on: the streams of the process, or a test's.
type shell struct {
	in     io.Reader
	out    *bufio.Writer // stdout; flushed at the end
	err    io.Writer     // takes one line at a time, and escapes it
	stdout io.Writer     // beneath out
	stderr io.Writer     // beneath err
	waits  *waiting.Monitor
	dog    bool              // called as dog or collie
	json   bool              // stdout is for JSON alone
	logs   []*logsink.Writer // beneath both streams of a service
}

// withAsk adds the flags of every command that asks a node.
func withAsk(flags ...cli.Flag) []cli.Flag {
	return withStyle(append(flags,
		&cli.StringFlag{Name: "address", Aliases: []string{"a"}, EnvVars: []string{"SHEEP_ADDRESS"}, DefaultText: "the local node",
			Usage: "the node to contact, or several to try in turn: `HOST[:PORT],...`"},
		&cli.IntFlag{Name: "port", Aliases: []string{"p"}, DefaultText: "7000", Usage: "the node's port, unless the address has one"},
	)...)
}

// style is how the command shall print.
func style(c *cli.Context) output.Style {
	switch {
	case c.Bool("json"):
		return output.JSON
	case c.Bool("raw"):
		return output.Raw
	}
	return output.Text
}

// candidates are host:port of the nodes that the command may ask.
func candidates(c *cli.Context) ([]string, error) {
	port := c.Int("port")
	if port < 0 || port > 65535 {
		return nil, usagef("Invalid port %d: use 1 to 65535", port)
	}
	text := cmp.Or(c.String("address"), nodes.Configured().Own)
	list := nodes.Split(text, port)
	if len(list) == 0 || strings.Contains(text, "/") {
		return nil, usagef("Invalid address '%s': use HOST[:PORT],...", text)
	}
	return list, nil
}

// address is host:port of the node to ask. A command stays with the node that it chose first.
func address(c *cli.Context) (string, error) {
	list, err := candidates(c)
	if err != nil {
		return "", err
	}
	if len(list) == 1 {
		return standIn(c, list[0])
	}
	addr, err := nodes.Choose(c.Context, list)
	if err == nil {
		err = c.Set("address", addr)
	}
	return addr, err
}

// oneNode refuses several addresses, and lets no other node stand in. It guards commands that
// change the very node that they ask.
func oneNode(c *cli.Context) error {
	list, err := candidates(c)
	if len(list) > 1 {
		return usagef("%s changes one node: use -a to choose one of %s", c.Command.HelpName, strings.Join(list, ", "))
	}
	if err != nil {
		return err
	}
	return c.Set("address", list[0])
}

// ask gives f a client of the node that the flags name, and a context that ends in good time.
func (s *shell) ask(c *cli.Context, f func(ctx context.Context, a *manage.Client) error) error {
	return s.askFor(c, askTimeout, f)
}

func (s *shell) askFor(c *cli.Context, most time.Duration, f func(ctx context.Context, a *manage.Client) error) error {
	return s.manage(c, "", func(ctx context.Context, a *manage.Client) error {
		ctx, cancel := context.WithTimeout(ctx, most)
		defer cancel()
		return f(ctx, a)
	})
}

// arguments checks how many arguments there are against their names; a name in brackets may be
// missing.
func arguments(c *cli.Context, names ...string) error {
	least := 0
	for _, n := range names {
		if !strings.HasPrefix(n, "[") {
			least++
		}
	}
	switch n := c.NArg(); {
	case n < least:
		return usagef("%s: %s is missing; Usage: %s %s", c.Command.HelpName, strings.Trim(names[n], "[]"), c.Command.HelpName, strings.Join(names, " "))
	case n > len(names):
		return usagef("%s: unexpected argument '%s'%s; Usage: %s %s", c.Command.HelpName, c.Args().Get(len(names)), compressHint(c)+driveHint(c), c.Command.HelpName, strings.Join(names, " "))
	}
	return nil
}

// terminal says whether a stream is one.
func terminal(stream any) bool {
	if w, ok := stream.(interface{ Unwrap() io.Writer }); ok {
		return terminal(w.Unwrap())
	}
	f, ok := stream.(*os.File)
	if !ok {
		return false
	}
	_, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS)
	return err == nil
}

// printf escapes its arguments, which may be text from users. See [plain.Fprintf]. With --json,
// text for people goes to stderr.
func (s *shell) printf(format string, v ...any) {
	if s.json {
		plain.Fprintf(s.stderr, format, v...)
		return
	}
	plain.Fprintf(s.out, format, v...)
}
