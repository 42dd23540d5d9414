package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/x509"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/internal/app/certs"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/pki"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// parseSpan reads a time above zero, such as 30m, 12h or 90d.
func parseSpan(text string) (span time.Duration, ok bool) {
	span, err := units.ParseDuration(text)
	return span, err == nil && span > 0
}

func (s *shell) accessTokenCommand() *command {
	return &command{Command: cli.Command{Name: "token", Usage: "manage the tokens that authenticate users"}, Below: []*command{
		{Command: cli.Command{Name: "create", Usage: "create and print another token for a user", Flags: withAsk(lifetimeFlag), Action: s.userTokenCreate},
			Args: []argument{userArg}, Examples: []string{"sheep access token create host1 --for 12h"}},
		{Command: cli.Command{Name: "import", Usage: "accept a certificate from sheep tls client as a token of the user that it names", Flags: withAsk(),
			Action: s.userTokenImport},
			Args:     []argument{{Name: "DIR", Help: "the directory with client-cert.pem and ca-cert.pem", Complete: cmdline.Dirs}},
			Examples: []string{"sheep access token import ./web1"}},
		{Command: cli.Command{Name: "refresh", Usage: "print your token with the cluster's current certificate authority", Flags: withAsk(),
			Action: s.userTokenRefresh},
			Examples: []string{"(umask 077; sheep access token refresh >new.token)"}},
		{Command: cli.Command{Name: "list", Usage: "list the tokens, without their secrets", Flags: withAsk(), Action: s.userTokenList},
			Examples: []string{"sheep access token list"}},
		{Command: cli.Command{Name: "delete", Usage: "revoke a token and its certificates", Flags: withAsk(), Action: s.userTokenDelete},
			Args:     []argument{userArg, {Name: "ID", Help: "a token's id, as sheep access token list shows it", Complete: cmdline.Nothing}},
			Examples: []string{"sheep access token delete host1 3fa85f6457174562"}},
	}}
}

func (s *shell) userTokenCreate(c *cli.Context) error {
	return s.newToken(c, func(seconds int64) (manage.UserToken, error) {
		r := manage.CreateTokenRequest{User: c.Args().First(), Seconds: seconds}
		return call(s, c, "Failed to create a token for "+r.User, (*manage.Client).CreateToken, r)
	})
}

// newToken creates a token with the lifetime that --for gives, and prints it.
func (s *shell) newToken(c *cli.Context, create func(seconds int64) (manage.UserToken, error)) error {
	span, ok := parseSpan(c.String("for"))
	if !ok && c.IsSet("for") {
		return usagef("Invalid --for '%s': use a time such as 30m, 12h or 90d", c.String("for"))
	}
	t, err := create(int64(math.Ceil(span.Seconds())))
	switch {
	case err != nil:
		return err
	case style(c) == output.JSON:
		return output.Value(s.out, t)
	case terminal(s.stdout):
		fmt.Fprintf(s.err, "This token is shown only once. %s puts it into SHEEP_TOKEN, or into a file that SHEEP_TOKEN_FILE names.\n", t.User)
	}
	s.printf("%s\n", t.Token)
	return nil
}

// userTokenRefresh prints the caller's token with the fingerprint of the current authority.
func (s *shell) userTokenRefresh(c *cli.Context) error {
	token, err := ownToken(c)
	if err != nil {
		return err
	}
	table, err := request(s, c, "Failed to refresh the token", (*manage.Client).Access)
	if err != nil {
		return err
	}
	token.Authority = table.Authority
	if style(c) == output.JSON {
		t := manage.UserToken{User: token.User, ID: state.UserToken{Key: token.Fingerprint()}.ID(), Token: token.Text()}
		if u := table.User(token.User); u != nil && u.Token(token.Fingerprint()) != nil {
			t.Created, t.Until = u.Token(token.Fingerprint()).Created, u.Token(token.Fingerprint()).Until
		}
		return output.Value(s.out, t)
	}
	s.printf("%s\n", token.Text())
	return nil
}

// ownToken is the caller's token, for a command that needs one.
func ownToken(c *cli.Context) (*access.Token, error) {
	token, err := nodes.Token()
	if err == nil && token == nil {
		err = usagef("%s needs a user's token in SHEEP_TOKEN or SHEEP_TOKEN_FILE: `sheep access create` prints one", c.Command.HelpName)
	}
	return token, err
}

func (s *shell) userTokenImport(c *cli.Context) error {
	cert, authority, err := certs.ReadClient(c.Args().First())
	if err != nil {
		return err
	}
	r := manage.ImportCertificateRequest{Certificate: cert.Raw, Authority: authority.Raw}
	err = perform(s, c, "Failed to import the certificate in "+c.Args().First(), (*manage.Client).ImportCertificate, r)
	if err != nil || style(c) != output.JSON {
		return err
	}
	t := state.UserToken{Key: trust.Fingerprint(cert.PublicKey)}
	return output.Value(s.out, manage.UserToken{User: cert.Subject.CommonName, ID: t.ID(), Created: time.Now(), Until: cert.NotAfter})
}

func (s *shell) userTokenList(c *cli.Context) error {
	table, err := request(s, c, "", (*manage.Client).Users)
	if err != nil {
		return err
	}
	list, rows := []manage.UserToken{}, [][]string{}
	for _, u := range table.Users {
		for _, t := range u.Tokens {
			list = append(list, manage.UserToken{User: u.Name, ID: t.ID(), Created: t.Created, Until: t.Until})
			rows = append(rows, []string{u.Name, t.ID(), timeCell(c, t.Created), timeCell(c, t.Until)})
		}
	}
	return s.printRows(c, list, rows, "User", "Id", "Created", "Until")
}

func timeCell(c *cli.Context, t time.Time) string {
	switch {
	case t.IsZero():
		return ""
	case style(c) == output.Raw:
		return output.Field(t)
	}
	return t.Local().Format(time.DateTime)
}

func (s *shell) userTokenDelete(c *cli.Context) error {
	r := manage.TokenRequest{User: c.Args().First(), ID: c.Args().Get(1)}
	return perform(s, c, "Failed to delete a token of "+r.User, (*manage.Client).DeleteToken, r)
}

func (s *shell) accessCertificateCommand() *command {
	return &command{Command: cli.Command{Name: "certificate", Usage: "turn your token into a directory of certificates for QEMU, libnbd and curl",
		Flags: withAsk(&cli.StringFlag{Name: "server", Usage: "as an administrator, create a certificate for a sheep-nbd at `HOST,...` instead"}), Action: s.accessCertificate},
		Args:     []argument{{Name: "DIR", Help: "the directory for the certificates and the key", Complete: cmdline.Dirs}},
		Examples: []string{"sheep access certificate /etc/pki/sheepdog -a 10.0.0.1"}}
}

func (s *shell) accessCertificate(c *cli.Context) error {
	if c.IsSet("server") {
		return s.serverCertificate(c)
	}
	token, err := ownToken(c)
	if err != nil {
		return err
	}
	return s.storeCertificate(c, certs.Client, token.Key, func(a *manage.Client, ctx context.Context) (manage.Signed, error) {
		return a.StoredLogin(ctx, token)
	})
}

func (s *shell) serverCertificate(c *cli.Context) error {
	q := manage.ServerCertificateRequest{Hosts: strings.Split(c.String("server"), ",")}
	if slices.Contains(q.Hosts, "") {
		return usagef("Invalid --server '%s': use HOST,...", c.String("server"))
	}
	key, err := pki.NewKey()
	if err == nil {
		q.PublicKey, err = x509.MarshalPKIXPublicKey(key.Public())
	}
	if err != nil {
		return err
	}
	return s.storeCertificate(c, certs.Server, key, func(a *manage.Client, ctx context.Context) (manage.Signed, error) {
		return a.ServerCertificate(ctx, q)
	})
}

// storeCertificate has a key signed, and writes the directory that the command names.
func (s *shell) storeCertificate(c *cli.Context, kind string, key *ecdsa.PrivateKey, sign func(*manage.Client, context.Context) (manage.Signed, error)) error {
	signed, err := request(s, c, "Failed to get a certificate", sign)
	if err != nil {
		return err
	}
	dir := c.Args().First()
	if err := certs.Store(dir, kind, key, signed.Certificate, append([][]byte{signed.Authority}, signed.Also...), signed.Former); err != nil {
		return err
	}
	return s.printPath(c, dir)
}
