package access

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"encoding/hex"
	"errors"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/internal/pki"
)

// Token is all that a user needs to reach its cluster:
//
//	sheepuser1.AUTHORITY.SECRET.USER
//
// The secret is a private key on P-256. The cluster keeps only the hash of its public key. Programs
// ask for a certificate of that key and prove it by TLS, so they never send the secret.
type Token struct {
	User      string
	Authority string // the fingerprint of the cluster's authority
	Key       *ecdsa.PrivateKey
	File      string // that it was read from; "": none
}

const tokenPrefix = "sheepuser1"

// NewToken draws a token. It counts once the table has its fingerprint.
func NewToken(user, authority string) (*Token, error) {
	key, err := pki.NewKey()
	return &Token{User: user, Authority: authority, Key: key}, err
}

// errToken repeats nothing of the text, which may be a secret.
var errToken = errors.New("this is not a complete user token: `sheep access token create` prints one")

// ParseToken reads what Text wrote.
func ParseToken(text string) (*Token, error) {
	parts := strings.SplitN(strings.TrimSpace(text), ".", 4)
	if len(parts) != 4 || parts[0] != tokenPrefix || len(parts[1]) != 64 || state.CheckUserName(parts[3]) != nil {
		return nil, errToken
	}
	secret, err := hex.DecodeString(parts[2])
	if err != nil {
		return nil, errToken
	}
	key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), secret)
	if err != nil {
		return nil, errToken
	}
	return &Token{User: parts[3], Authority: parts[1], Key: key}, nil
}

// Text is the token with its secret.
func (t *Token) Text() string {
	secret, _ := t.Key.Bytes() // fails only for a curve that is not standard
	return strings.Join([]string{tokenPrefix, t.Authority, hex.EncodeToString(secret), t.User}, ".")
}

// Fingerprint is what the table keeps of the token.
func (t *Token) Fingerprint() string { return trust.Fingerprint(t.Key.Public()) }

// Identity is who shows this token.
func (t *Token) Identity() trust.Identity {
	return trust.Identity{Kind: trust.Client, Name: t.User, Key: t.Fingerprint()}
}
