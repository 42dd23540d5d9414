package gossip

import (
	"crypto/aes"
	"crypto/cipher"
)

// label begins every packet, and is authenticated with it.
const label = "sheepdog"

// Ping returns a datagram that every node with this key answers, and that has no other effect. With
// it a machine can test the way to a gossip port before it has the key. It is nil for a bad key.
// The format is memberlist's:
//
//	244 │ length │ label │ 1 │ nonce │ AES-GCM of: 0 │ {"SeqNo": 1} in MessagePack
func Ping(key []byte) []byte {
	const hasLabel, encryptionVersion, ping = 244, 1, "\x00\x81\xa5SeqNo\x01"
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil
	}
	gcm, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		return nil
	}
	head := append([]byte{hasLabel, byte(len(label))}, label...)
	return gcm.Seal(append(head, encryptionVersion), nil, []byte(ping), []byte(label))
}
