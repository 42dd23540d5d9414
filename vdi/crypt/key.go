package crypt

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// The names of the constructions. They are stored.
const (
	cipherName = "adiantum-xchacha12-aes256-4096"
	wrapName   = "hkdf-sha256-aes256-gcm"
)

const (
	// keyBytesMin keeps passwords out. Everybody who reads the map can test guesses quickly.
	keyBytesMin = 32
	keyBytesMax = 8192
)

// Key is a user's key. It wraps data keys.
type Key struct {
	fingerprint string
	wrap        cipher.AEAD
}

// ParseKey reads a key. Line ends at its end do not count, unless the key would be too short
// without them. So a file and a command give the same key.
func ParseKey(secret []byte) (*Key, error) {
	n := len(secret)
	if n < keyBytesMin || n > keyBytesMax {
		return nil, fmt.Errorf("a key has %d to %d random bytes: make one with `head -c 32 /dev/urandom | base64`", keyBytesMin, keyBytesMax)
	}
	for n > keyBytesMin && (secret[n-1] == '\n' || secret[n-1] == '\r') {
		n--
	}
	block, err := aes.NewCipher(derive(secret[:n], "wrap", 32))
	if err != nil {
		return nil, err
	}
	wrap, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		return nil, err
	}
	return &Key{hex.EncodeToString(derive(secret[:n], "key fingerprint", 8)), wrap}, nil
}

// String is the key's fingerprint, which is no secret.
func (k *Key) String() string { return k.fingerprint }

// Wrap returns what the cluster keeps of a data key.
func (k *Key) Wrap(d *DataKey) *state.Encryption {
	wrapped := k.wrap.Seal(nil, nil, d.secret, []byte(cipherName))
	return &state.Encryption{Cipher: cipherName, DataKey: d.fingerprint, Wrap: wrapName, Key: k.fingerprint, Wrapped: hex.EncodeToString(wrapped)}
}

var errDamaged = errors.New("its wrapped data key is damaged: restore a backup")

// unwrap returns the data key that this key has wrapped.
func (k *Key) unwrap(x *state.Encryption) (*DataKey, error) {
	wrapped, err := hex.DecodeString(x.Wrapped)
	if err != nil {
		return nil, errDamaged
	}
	secret, err := k.wrap.Open(nil, nil, wrapped, []byte(x.Cipher))
	if err != nil {
		return nil, errDamaged
	}
	d := dataKeyOf(secret)
	if d.fingerprint != x.DataKey {
		return nil, errDamaged
	}
	return d, nil
}

func derive(secret []byte, purpose string, n int) []byte {
	key, err := hkdf.Key(sha256.New, secret, nil, "sheepdog "+purpose, n)
	if err != nil {
		panic(err) // only for lengths that this package does not use
	}
	return key
}
