package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/x509"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/internal/certs"
	"github.com/sheepdog-go/sheepdog/internal/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/pki"
)

// userTokenRow is a token as it is printed. Only a new one has its text.
type userTokenRow struct {
	User    string    `json:"user"`
	ID      string    `json:"id"`
	Created time.Time `json:"created"`
	Until   time.Time `json:"until,omitzero"`
	Token   string    `json:"token,omitempty"`
}

// parseSpan reads a time above zero, such as 30m, 12h or 90d.
func parseSpan(text string) (span time.Duration, ok bool) {
	if number, ok := strings.CutSuffix(text, "d"); ok {
		days, err := strconv.ParseUint(number, 10, 16)
		return time.Duration(days) * 24 * time.Hour, err == nil && days > 0
	}
	span, err := time.ParseDuration(text)
	return span, err == nil && span > 0
}

func (s *shell) userTokenCreate(c *cli.Context) error {
	if err := arguments(c, "USER"); err != nil {
		return err
	}
	return s.addUserToken(c, "create a token for "+c.Args().First(), &state.SetUser{Name: c.Args().First()})
}

// addUserToken draws a token here, so that the cluster never sees its secret, and prints it.
func (s *shell) addUserToken(c *cli.Context, what string, set *state.SetUser) error {
	kept := &state.UserToken{Created: time.Now()}
	if c.IsSet("for") {
		span, ok := parseSpan(c.String("for"))
		if !ok {
			return usagef("Invalid --for '%s': use a time such as 30m, 12h or 90d", c.String("for"))
		}
		kept.Until = kept.Created.Add(span)
	}
	table, err := s.accessTable(c)
	if err != nil {
		return fmt.Errorf("Failed to %s: %w", what, err)
	}
	token, err := access.NewToken(set.Name, table.Authority)
	if err != nil {
		return err
	}
	kept.Key, set.AddToken = token.Fingerprint(), kept
	return s.tell(c, "Failed to "+what, state.Command{SetUser: set}, func(state.Result) error {
		if style(c) == output.JSON {
			return output.Value(s.out, userTokenRow{set.Name, kept.ID(), kept.Created, kept.Until, token.Text()})
		}
		if terminal(s.stdout) {
			fmt.Fprintf(s.err, "This token is shown only once. %s puts it into SHEEP_TOKEN, or into a file that SHEEP_TOKEN_FILE names.\n", set.Name)
		}
		s.printf("%s\n", token.Text())
		return nil
	})
}

func (s *shell) userTokenImport(c *cli.Context) error {
	if err := arguments(c, "DIR"); err != nil {
		return err
	}
	cert, authority, err := certs.ReadClient(c.Args().First())
	if err != nil {
		return err
	}
	table, err := s.accessTable(c)
	if err != nil {
		return err
	}
	what := "Failed to import the certificate in " + c.Args().First()
	if trust.Fingerprint(authority.PublicKey) != table.Authority || cert.CheckSignatureFrom(authority) != nil {
		return fmt.Errorf("%s: this cluster's authority has not signed it; `sheep access certificate` makes a new one", what)
	}
	kept := &state.UserToken{Key: trust.Fingerprint(cert.PublicKey), Until: cert.NotAfter}
	return s.tell(c, what, state.Command{SetUser: &state.SetUser{Name: cert.Subject.CommonName, AddToken: kept}}, nil)
}

func (s *shell) userTokenList(c *cli.Context) error {
	if err := arguments(c); err != nil {
		return err
	}
	table, err := s.accessTable(c)
	if err != nil {
		return err
	}
	list, rows := []userTokenRow{}, [][]string{}
	for _, u := range table.Users {
		for _, t := range u.Tokens {
			list = append(list, userTokenRow{User: u.Name, ID: t.ID(), Created: t.Created, Until: t.Until})
			rows = append(rows, []string{u.Name, t.ID(), timeCell(c, t.Created), timeCell(c, t.Until)})
		}
	}
	if style(c) == output.JSON {
		return output.Value(s.out, list)
	}
	return s.printRows(c, rows, "User", "Id", "Created", "Until")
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
	if err := arguments(c, "USER", "ID"); err != nil {
		return err
	}
	set := &state.SetUser{Name: c.Args().First(), DeleteToken: c.Args().Get(1)}
	if _, err := strconv.ParseUint(set.DeleteToken, 16, 64); err != nil { // it may be a whole token, which no log should get
		return usagef("Invalid ID: use the 16 digits that `sheep access token list` shows")
	}
	return s.changeAccess(c, "delete a token of "+set.Name, state.Command{SetUser: set})
}

func (s *shell) accessCertificate(c *cli.Context) error {
	if err := arguments(c, "DIR"); err != nil {
		return err
	}
	if c.IsSet("server") {
		return s.serverCertificate(c)
	}
	token, err := nodes.Token()
	if err != nil {
		return err
	}
	if token == nil {
		return usagef("%s needs a user's token in SHEEP_TOKEN or SHEEP_TOKEN_FILE: `sheep access create` prints one", c.Command.HelpName)
	}
	return s.storeCertificate(c, certs.Client, token.Key, func(ctx context.Context, a *admin.Client) (admin.Signed, error) {
		return a.Login(ctx, token)
	})
}

func (s *shell) serverCertificate(c *cli.Context) error {
	q := admin.ServerCertificateRequest{Hosts: strings.Split(c.String("server"), ",")}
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
	return s.storeCertificate(c, certs.Server, key, func(ctx context.Context, a *admin.Client) (admin.Signed, error) {
		return a.ServerCertificate(ctx, q)
	})
}

// storeCertificate has a key signed, and writes the directory that the command names.
func (s *shell) storeCertificate(c *cli.Context, kind string, key *ecdsa.PrivateKey, sign func(context.Context, *admin.Client) (admin.Signed, error)) error {
	return s.ask(c, func(ctx context.Context, a *admin.Client) error {
		signed, err := sign(ctx, a)
		if err != nil {
			return fmt.Errorf("Failed to get a certificate: %w", err)
		}
		return certs.Store(c.Args().First(), kind, key, signed.Certificate, signed.Authority)
	})
}
