package nvme

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"strings"
	"unicode"
	"unicode/utf8"
)

// DiscoveryNQN is the well-known name of the discovery service.
const DiscoveryNQN = "nqn.2014-08.org.nvmexpress.discovery"

// nqnMax is the specification's limit for a name, in bytes.
const nqnMax = 223

// UUIDName returns the NQN that the specification derives from a UUID.
func UUIDName(u [16]byte) string {
	return fmt.Sprintf("nqn.2014-08.org.nvmexpress:uuid:%x-%x-%x-%x-%x", u[:4], u[4:6], u[6:8], u[8:10], u[10:])
}

// CheckNQN reports why a text cannot be the name of a host or subsystem.
func CheckNQN(name string) error {
	switch {
	case !strings.HasPrefix(name, "nqn.") || name == "nqn.":
		return errors.New(`an NQN begins with "nqn.", as the one in /etc/nvme/hostnqn does`)
	case len(name) > nqnMax:
		return fmt.Errorf("an NQN has at most %d bytes", nqnMax)
	case !utf8.ValidString(name) || strings.ContainsFunc(name, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }):
		return errors.New("an NQN has only printable characters, and no spaces")
	}
	return nil
}

// Secret is a key for DH-HMAC-CHAP, of 32, 48 or 64 bytes.
type Secret []byte

const secretPrefix = "DHHC-1:00:" // 00: the key is used as it is, not hashed with the NQN

// Text returns the secret as nvme-cli takes it: DHHC-1:00:BASE64:.
func (s Secret) Text() string {
	summed := binary.LittleEndian.AppendUint32(s[:len(s):len(s)], crc32.ChecksumIEEE(s))
	return secretPrefix + base64.StdEncoding.EncodeToString(summed) + ":"
}

// LogValue keeps the secret out of logs.
func (Secret) LogValue() slog.Value { return slog.StringValue("(secret)") }

// ParseSecret is the inverse of Text.
func ParseSecret(text string) (Secret, error) {
	rest, begins := strings.CutPrefix(text, secretPrefix)
	rest, ends := strings.CutSuffix(rest, ":")
	b, err := base64.StdEncoding.DecodeString(rest)
	n := len(b) - 4
	if !begins || !ends || err != nil || n != 32 && n != 48 && n != 64 {
		return nil, errors.New("a secret has the form " + secretPrefix + "BASE64: and a key of 32, 48 or 64 bytes")
	}
	if binary.LittleEndian.Uint32(b[n:]) != crc32.ChecksumIEEE(b[:n]) {
		return nil, errors.New("the secret's checksum is wrong: copy it again")
	}
	return b[:n], nil
}
