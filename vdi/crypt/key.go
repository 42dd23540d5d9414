package crypt

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/text/encoding/unicode"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/textfile"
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
	other       *Key // a list of the keys that the same text gives when it is saved in other ways
}

// ParseKey reads a key. Line ends at its end do not count, unless the key would be too short
// without them. So a file and a command give the same key.
func ParseKey(secret []byte) (*Key, error) {
	k, err := parseExact(secret)
	if err != nil {
		return nil, err
	}
	for _, text := range savedOtherwise(secret) {
		if other, err := parseExact(text); err == nil && k.as(other.fingerprint) == nil {
			k.other, other.other = other, k.other
		}
		clear(text)
	}
	return k, nil
}

// savedOtherwise returns what a key may have been before an editor saved it, or what an editor may
// have made of it. A key counts byte for byte, so these serve only to find an existing VDI's key by
// its fingerprint.
func savedOtherwise(secret []byte) (list [][]byte) {
	text := textfile.Decode(secret)
	value := textfile.Value(text)
	bare := textfile.Value(textfile.WithoutComments(text))
	wide := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder()
	for _, lf := range []string{text, strings.TrimSpace(text), value, value + "\n", value + " \n", bare} {
		for _, saved := range []string{lf, strings.ReplaceAll(lf, "\n", "\r\n")} {
			utf16, _ := wide.Bytes([]byte(saved))
			list = append(list, []byte(saved), []byte("\ufeff"+saved), utf16)
		}
	}
	return list
}

// as returns the form of the key that has this fingerprint, or nil.
func (k *Key) as(fingerprint string) *Key {
	for k != nil && k.fingerprint != fingerprint {
		k = k.other
	}
	return k
}

func parseExact(secret []byte) (*Key, error) {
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
	return &Key{fingerprint: hex.EncodeToString(derive(secret[:n], "key fingerprint", 8)), wrap: wrap}, nil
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
