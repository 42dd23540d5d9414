package nodes

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/textfile"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// TokenVariable is the environment variable for the user's token.
const TokenVariable = "SHEEP_TOKEN"

// Token is the user's token: the environment's, or else that of the machine's configuration. It is
// nil if there is none. An empty SHEEP_TOKEN_FILE hides the machine's token.
func Token() (*access.Token, error) {
	if _, set := os.LookupEnv(TokenVariable + "_FILE"); !set && os.Getenv(TokenVariable) == "" {
		if file := Configured().TokenFile; file != "" {
			return ReadToken(file)
		}
	}
	return TokenIn(TokenVariable)
}

// TokenIn is the token in an environment variable, or else in the file that VARIABLE_FILE names.
func TokenIn(variable string) (*access.Token, error) {
	if text := os.Getenv(variable); text != "" {
		return parseToken(variable, text)
	}
	if file := os.Getenv(variable + "_FILE"); file != "" {
		return ReadToken(file)
	}
	return nil, nil
}

// ReadToken reads a token from a file. Its errors are not fs.ErrNotExist, which programs take for a
// missing VDI.
func ReadToken(file string) (*access.Token, error) {
	if _, err := access.ParseToken(file); err == nil {
		return nil, errors.New("expected a file name, but got a token: put the token into SHEEP_TOKEN")
	}
	var text []byte
	f, err := os.Open(file)
	if err == nil {
		defer f.Close()
		text, err = io.ReadAll(io.LimitReader(f, tokenBytesMax))
	}
	if err != nil {
		return nil, fmt.Errorf("read the token: %v", err)
	}
	token, err := parseToken(file, string(text))
	if err == nil {
		token.File, _ = filepath.Abs(file) // the program may change its directory
	}
	return token, err
}

// tokenBytesMax is how much of a token's file is read.
const tokenBytesMax = 4096

func parseToken(where, text string) (*access.Token, error) {
	t, err := access.ParseToken(textfile.Value(textfile.WithoutComments(textfile.Decode([]byte(text)))))
	if err != nil {
		return nil, fmt.Errorf("%s: %v", where, err)
	}
	return t, nil
}

// ClientID is a new id for this process as a client of a cluster. token may be nil.
func ClientID(program string, token *access.Token) string {
	id := fmt.Sprintf("%s-%d-%x", program, os.Getpid(), time.Now().UnixNano())
	if token == nil {
		return id
	}
	return state.ClientOf(token.User, id)
}

// userNetwork reaches a cluster as the user of a token. It gets the token's certificate from the
// first node that answers, and keeps it in memory.
type userNetwork struct {
	wire.TCP
	token  *access.Token
	dialer atomic.Pointer[trust.Dialer] // nil before the login

	mu     sync.Mutex // guards stored, and is held while the token's file is written
	stored string     // the authority that the token's file was given; "": the token's own
}

// Dial returns a *state.Error if the cluster refuses the token.
func (n *userNetwork) Dial(addr string, timeout time.Duration) (net.Conn, error) {
	if n.dialer.Load() == nil {
		if _, err := wire.ResolveToDial(addr, timeout); err != nil { // a slow lookup would use up the login's time
			return nil, err
		}
		if err := n.login(addr); err != nil {
			return nil, n.explain(addr, &net.OpError{Op: "dial", Net: "tls", Err: err})
		}
	}
	c, err := n.dialer.Load().Dial(addr, timeout)
	return c, n.explain(addr, err)
}

// DialLocal implements wire.LocalDialer.
func (n *userNetwork) DialLocal(addr string, timeout time.Duration) net.Conn {
	if d := n.dialer.Load(); d != nil {
		return d.DialLocal(addr, timeout)
	}
	return nil
}

// explain names the token if a node belongs to another authority than the token does.
func (n *userNetwork) explain(addr string, err error) error {
	if !errors.Is(err, trust.ErrForeign) {
		return err
	}
	return &net.OpError{Op: "dial", Net: "tls", Err: &foreignToken{addr, n.token.User}}
}

// foreignToken is no refusal, so clients keep trying: the next node may be of the right cluster.
type foreignToken struct{ addr, user string }

func (e *foreignToken) Error() string {
	return fmt.Sprintf("the token of %s is for another cluster: the certificate of %s is from a foreign authority; %s", e.user, e.addr, e.Advice())
}

func (*foreignToken) Is(target error) bool { return target == trust.ErrForeign }

// Advice implements client.Adviser.
func (*foreignToken) Advice() string { return "use a token of that cluster, or correct the address" }

// loginTimeout bounds the wait for one node's certificate.
const loginTimeout = 5 * time.Second

func (n *userNetwork) login(addr string) error {
	ctx, cancel := context.WithTimeout(context.Background(), loginTimeout)
	defer cancel()
	cfg := trust.DialerConfig{AuthorityHash: n.token.Authority}
	anonymous := trust.NewDialer(cfg)
	node := manage.NewClientOn(anonymous, addr)
	defer node.Close()
	signed, err := node.Login(ctx, n.token)
	if e, ok := errors.AsType[*manage.Error](err); ok && errors.Is(e, fs.ErrPermission) {
		return &state.Error{Code: state.Denied, Text: e.Text}
	} else if ok {
		return errors.New(e.Text)
	} else if err != nil {
		return err
	}
	cfg.Certificate = &tls.Certificate{Certificate: [][]byte{signed.Certificate}, PrivateKey: n.token.Key}
	cfg.AuthorityHash = anonymous.AuthorityHash()
	n.dialer.CompareAndSwap(nil, trust.NewDialer(cfg))
	if cfg.AuthorityHash != n.token.Authority {
		// The file may be on the device that this process is about to serve.
		done := make(chan struct{})
		go func() { n.storeAuthority(); close(done) }()
		select {
		case <-done:
		case <-time.After(time.Second):
		}
	}
	return nil
}

// storeAuthority updates the token's file after a rotation of the authority.
func (n *userNetwork) storeAuthority() {
	n.mu.Lock()
	defer n.mu.Unlock()
	was := *n.token
	was.Authority = cmp.Or(n.stored, was.Authority)
	if n.stored = n.dialer.Load().AuthorityHash(); n.stored != was.Authority {
		updateTokenFile(&was, n.stored)
	}
}

var _, _ client.MapFollower = (*userNetwork)(nil), (*trust.Dialer)(nil)

// Follow is told of each new map, which says who the nodes are.
func (n *userNetwork) Follow(m *state.Map) {
	if d := n.dialer.Load(); d != nil {
		was := d.AuthorityHash()
		if d.Follow(m); d.AuthorityHash() != was {
			go n.storeAuthority()
		}
	}
}

// noNetwork stands for a token that cannot be read. The program must not go on as somebody else.
type noNetwork struct{ why error }

func (n noNetwork) Dial(string, time.Duration) (net.Conn, error) {
	return nil, &state.Error{Code: state.Denied, Text: n.why.Error()}
}
