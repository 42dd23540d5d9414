package trust

import (
	"cmp"
	"context"
	"crypto/hmac"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// Token lets a node join. It is written sheep1.ID.SECRET@HOST:PORT. The secret never goes over the
// wire: the newcomer and the cluster prove to each other that they know it.
type Token struct {
	ID     string
	Addr   string // of a node to ask; any other will do too
	secret secret
}

var tokenForm = sync.OnceValue(func() *regexp.Regexp { // it is slow to compile
	return regexp.MustCompile(`^sheep1\.([0-9a-f]{8})\.([0-9a-f]{32})@([!-~]{1,255}:[0-9]{1,5})$`)
})

// ParseToken reads a token. Its error does not repeat the text, which may be nearly right.
func ParseToken(text string) (Token, error) {
	parts := tokenForm().FindStringSubmatch(strings.TrimSpace(text))
	if parts == nil {
		return Token{}, refuse(state.Invalid, "Invalid join token: use the whole sheep1.ID.SECRET@HOST:PORT that `sheep cluster token create` prints")
	}
	s, err := hex.DecodeString(parts[2])
	return Token{ID: parts[1], secret: s, Addr: parts[3]}, err
}

// Text is the token with its secret.
func (t Token) Text() string { return fmt.Sprintf("sheep1.%s.%x@%s", t.ID, []byte(t.secret), t.Addr) }

func (s secret) forToken(id string) secret { return s.derive("token " + id)[:16] }

// CreateToken makes a token for so many nodes.
func (m *Member) CreateToken(ctx context.Context, until time.Time, uses int) (Token, error) {
	if !speaksTLS(m.Trust()) {
		return Token{}, refuse(state.Invalid, "the cluster is open, so nodes join it with --join alone: `sheep cluster secure` shows how to change that")
	}
	id := hex.EncodeToString(newSecret()[:4])
	for {
		if s := m.secret(m.Trust()); s != nil {
			err := m.propose(ctx, state.TrustChange{AddToken: &state.JoinToken{ID: id, Secret: s.id(), Until: until, Uses: uses}})
			if !errors.Is(err, state.ErrStale) {
				return Token{ID: id, Addr: m.cfg.Addr, secret: s.forToken(id)}, err
			}
		}
		if wait.Sleep(ctx, retryPause) != nil {
			return Token{}, fmt.Errorf("wait for the cluster's next secret: %w", context.Cause(ctx))
		}
	}
}

// DeleteToken ends a token.
func (m *Member) DeleteToken(ctx context.Context, id string) error {
	return m.propose(ctx, state.TrustChange{DeleteToken: id})
}

// Join has this node's key listed, saves what nodes share, and returns the cluster's identity. The
// error wraps state.ErrWrong if the cluster refuses the token.
func (m *Member) Join(ctx context.Context, token Token) (cluster string, err error) {
	if err := m.Save(); err != nil { // a second try shows the same key
		return "", err
	}
	var first error
	for _, addr := range append([]string{token.Addr}, m.cfg.Seeds...) {
		a, err := m.askToJoin(ctx, addr, token)
		switch {
		case err == nil:
			return a.Cluster, m.take(&a)
		case a.Final:
			return "", refuse(state.Wrong, "%s refuses: %v", addr, err)
		}
		first = cmp.Or(first, fmt.Errorf("contact %s: %w", addr, err))
	}
	return "", first
}

var errNotIssuer = errors.New("it is not the cluster that issued the token")

func (m *Member) askToJoin(ctx context.Context, addr string, token Token) (answer, error) {
	x, err := openExchange(ctx, m.cfg.Net, addr, m.cfg.UUID, m.held.Load().key, exchangeTimeout)
	if err != nil {
		return answer{}, err
	}
	a, err := x.ask(request{Op: opJoin, Token: token.ID, Proof: x.proof(token.secret, asker), Addr: m.cfg.Addr, Gossip: m.cfg.Gossip,
		Name: m.cfg.Name, Boot: m.cfg.Boot})
	if err == nil && !hmac.Equal(a.Proof, x.proof(token.secret, answerer)) {
		return answer{}, errNotIssuer
	}
	return a, err
}

// provenToken returns the token that the asker has proved to know, and its secret.
func (m *Member) provenToken(x *exchange, q *request) (*state.JoinToken, secret, error) {
	if m.cfg.Node.Leader() == "" { // its list may be old
		return nil, nil, errors.New("this node cannot reach a majority of its cluster")
	}
	token := m.Trust().Token(q.Token)
	if token == nil {
		return nil, nil, refuse(state.Wrong, "the cluster has no such join token: it expired, was deleted, or ended when a node was removed; "+
			"create another with `sheep cluster token create`")
	}
	s := m.held.Load().secret(token.Secret)
	if s == nil {
		return nil, nil, errors.New("this node cannot check the token yet")
	}
	s = s.forToken(token.ID)
	if !hmac.Equal(q.Proof, x.proof(s, asker)) {
		return nil, nil, refuse(state.Wrong, "the join token is wrong: copy it again")
	}
	return token, s, nil
}

// checkName refuses the name of a member on another machine: migrations and power-offs know a
// machine by its name. A newcomer may replace a member that is down, or that had its address.
func checkName(m *state.Map, q *request) error {
	for _, n := range m.Nodes {
		if q.Name != "" && strings.EqualFold(n.Name, q.Name) && n.Up && !n.Removed && n.Boot != q.Boot && n.Addr != q.Addr {
			return refuse(state.Wrong, "node %d, on another machine at %s, is named %s too: give this machine a name of its own with "+
				"`hostnamectl set-hostname NAME`, change the node's --name if it has one, and restart the node", n.ID, n.Addr, n.Name)
		}
	}
	return nil
}

func (m *Member) answerJoin(x *exchange, q *request) (answer, error) {
	token, s, err := m.provenToken(x, q)
	if err != nil {
		return answer{}, err
	}
	if err := checkName(m.cfg.Node.Map(), q); err != nil {
		return answer{}, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), exchangeTimeout-askTimeout)
	defer cancel()
	key := state.NodeKey{UUID: x.peer.Subject.CommonName, Key: x.peer.RawSubjectPublicKeyInfo, Addr: q.Addr, Gossip: q.Gossip}
	if err := m.propose(ctx, state.TrustChange{Admit: &state.Admission{Node: key, Token: token.ID}}); err != nil {
		return answer{}, err
	}
	m.cfg.Logger.Info("admitted a node", "node", q.Addr, "uuid", key.UUID, "token", token.ID, "from", x.RemoteAddr())
	return m.share(x, s)
}

// Loopback says whether host:port is written as an address that no other machine reaches.
func Loopback(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}
