package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/textfile"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/vdi/image"
)

// joinTokenBytesMax bounds what is read as a join token.
const joinTokenBytesMax = 1 << 10

func (s *shell) joinTokenCommand() *command {
	return &command{Command: cli.Command{Name: "token", Usage: "manage the tokens with which nodes join (those of users: access token)"}, Topic: "Setup", Below: []*command{
		{Command: cli.Command{Name: "create", Usage: "create a join token, and print the command that uses it", Action: s.joinTokenCreate, Flags: withAsk(
			&cli.DurationFlag{Name: "for", Value: time.Hour, DefaultText: "1h", Usage: "the token's lifetime, a `TIME`"},
			&cli.IntFlag{Name: "uses", Value: 1, Usage: "`N` nodes may join with it"})},
			Examples: []string{"sheep cluster token create", "sheep cluster token create --for 24h --uses 10 --raw"}},
		{Command: cli.Command{Name: "list", Usage: "list the join tokens that are still valid", Action: s.joinTokenList, Flags: withAsk()},
			Examples: []string{"sheep cluster token list"}},
		{Command: cli.Command{Name: "delete", Usage: "revoke a join token", Action: s.joinTokenDelete, Flags: withAsk()},
			Args:     []argument{{Name: "ID", Help: "a token's id, as sheep cluster token list shows it, or the whole token", Complete: cmdline.Nothing}},
			Examples: []string{"sheep cluster token delete 5f0c21aa"}},
	}}
}

func (s *shell) joinCommand() *command {
	return &command{Command: cli.Command{Name: "join", Usage: "add this machine's unformatted node to a secure cluster", Action: s.clusterJoin, Flags: withAsk()},
		Topic:    "Setup",
		Args:     []argument{{Name: "TOKEN", Help: "the token printed by sheep cluster format or sheep cluster token create; - reads it from stdin", Complete: cmdline.Nothing}},
		Examples: []string{"sheep cluster join - <token.txt"}}
}

func (s *shell) joinTokenCreate(c *cli.Context) error {
	life, uses := c.Duration("for"), c.Int("uses")
	if life < time.Second || life > admin.JoinTokenLifeMax {
		return usagef("Invalid --for %v: use 1s to %.0fh", life, admin.JoinTokenLifeMax.Hours())
	}
	if uses < 1 {
		return usagef("Invalid --uses %d: use at least 1", uses)
	}
	return s.createJoinToken(c, manage.JoinTokenRequest{Seconds: int64(life.Seconds()), Uses: uses})
}

func (s *shell) createJoinToken(c *cli.Context, q manage.JoinTokenRequest) error {
	t, err := request(s, c, "Failed to create a join token", func(a *manage.Client, ctx context.Context) (manage.JoinToken, error) {
		return a.CreateJoinToken(ctx, q)
	})
	switch {
	case err != nil:
		return err
	case style(c) == output.JSON:
		return output.Value(s.out, t)
	case style(c) == output.Raw:
		return output.Fields(s.out, t.Token)
	}
	who := "One node"
	if t.Uses > 1 {
		who = fmt.Sprint(t.Uses, " nodes")
	}
	s.printf("%s may join until %s. Run this as root where `sheep daemon --secure` waits:\n\n", who, t.Until.Local().Format(time.DateTime))
	s.printf("    sheep cluster join %s\n\n", state.Quote(t.Token))
	s.printf("Or give the token to `sheep daemon --join-token`. `sheep cluster token create` creates more tokens.\n")
	return nil
}

func (s *shell) joinTokenList(c *cli.Context) error {
	list, err := request(s, c, "Failed to list the join tokens", (*manage.Client).JoinTokens)
	if err != nil {
		return err
	}
	t := output.NewTable(output.Column{Title: "Id", Width: 8}, output.Column{Title: "Uses left", Right: true}, output.Column{Title: "Until"})
	for _, k := range list {
		t.Record(k.ID, k.Uses, k.Until)
		t.Row(k.ID, fmt.Sprint(k.Uses), k.Until.Local().Format(time.DateTime))
	}
	return t.Print(s.out, style(c), list)
}

func (s *shell) joinTokenDelete(c *cli.Context) error {
	id, _, _ := strings.Cut(strings.TrimPrefix(c.Args().First(), "sheep1."), ".")
	if id == "" {
		return usagef("Invalid id of a join token: see `sheep cluster token list`")
	}
	return s.send(c, "Failed to delete the join token", func(a *manage.Client, ctx context.Context) error { return a.DeleteJoinToken(ctx, id) })
}

func (s *shell) clusterJoin(c *cli.Context) error {
	token, err := s.joinTokenArgument(c.Context, c.Args().First())
	if err != nil {
		return err
	}
	if err := ownNode(c, "the token"); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.Context, askTimeout)
	defer cancel()
	return s.direct(c, "Failed to join the cluster", func(a *manage.Client) error { return a.Join(ctx, token.Text()) })
}

// joinTokenArgument reads a token, or stdin for "-".
func (s *shell) joinTokenArgument(ctx context.Context, text string) (*trust.Token, error) {
	if text == "-" {
		return readJoinToken(image.Interruptible(ctx, s.input(), joinTokenBytesMax))
	}
	return readJoinToken(strings.NewReader(text))
}

func readJoinToken(r io.Reader) (*trust.Token, error) {
	text, err := io.ReadAll(io.LimitReader(r, joinTokenBytesMax))
	if err != nil {
		return nil, fmt.Errorf("Failed to read the join token: %w", err)
	}
	token, err := trust.ParseToken(textfile.Value(textfile.WithoutComments(textfile.Decode(text))))
	if err != nil {
		return nil, usageError(err)
	}
	return &token, nil
}

// daemonJoinToken is the token that the daemon's flags give; nil: none. The token's file may be
// deleted once the node in dir has joined.
func daemonJoinToken(c *cli.Context, dir string) (*trust.Token, error) {
	text, file := c.String("join-token"), c.String("join-token-file")
	switch {
	case text != "" && file != "":
		return nil, usagef("sheep daemon: use --join-token or --join-token-file, not both")
	case text != "":
		return readJoinToken(strings.NewReader(text))
	case file == "":
		return nil, nil
	}
	f, err := os.Open(file)
	if errors.Is(err, fs.ErrNotExist) && node.ClusterOf(dir, nil) != "" {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("Failed to read the join token: %w", err)
	}
	defer f.Close()
	return readJoinToken(f)
}
