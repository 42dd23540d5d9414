package proto

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/sha512"
	"hash"
)

// AuthProtocol is dword 10 of Authentication Send and Receive.
const AuthProtocol = 0xe9<<24 | 1<<16 | 1<<8

// The messages of DH-HMAC-CHAP, by their first two bytes. The transaction ID is at offset 4.
//
//	Negotiate  | 6: secure channel 1 | descriptors 1 | 8: 64 bytes each |
//	  descriptor | protocol 1 | reserved 1 | hashes 1 | groups 1 | hash IDs 30 | group IDs 30 |
//	Challenge  | 6: hash length 1 | 8: hash 1 | group 1 | DH length 2 | sequence 4 | challenge |
//	Reply      | 6: hash length 1 | 8: mutual 1 | 10: DH length 2 | sequence 4 | response | challenge |
//	Success1   | 6: hash length 1 | 8: mutual 1 | 16: response |
//	Failure    | 6: code 1 | reason 1 |
const (
	AuthNegotiate = 0x0000
	AuthChallenge = 0x0101
	AuthReply     = 0x0201
	AuthSuccess1  = 0x0301
	AuthSuccess2  = 0x0401
	AuthFailure2  = 0xf000 // from the host
	AuthFailure1  = 0xf100 // from the controller

	AuthHeaderLen     = 16
	AuthDescriptorLen = 64
	AuthCHAP          = 1 // the protocol in a descriptor
	AuthNullGroup     = 0
)

// The reasons of a failure.
const (
	AuthFailed        = 1
	AuthNoProtocol    = 2
	AuthNoChannel     = 3
	AuthNoHash        = 4
	AuthNoGroup       = 5
	AuthWrongPayload  = 6
	AuthWrongSequence = 7
)

// AuthMessage returns a message with n bytes after its header.
func AuthMessage(kind, transaction uint16, n int) []byte {
	m := make([]byte, AuthHeaderLen+n)
	LE.PutUint16(m, kind)
	LE.PutUint16(m[4:], transaction)
	return m
}

// AuthHash returns the hash function with an ID, or nil.
func AuthHash(id byte) func() hash.Hash {
	switch id {
	case 1:
		return sha256.New
	case 2:
		return sha512.New384
	case 3:
		return sha512.New
	}
	return nil
}

// Exchange is what both responses of one authentication depend on.
type Exchange struct {
	Hash            func() hash.Hash
	Transaction     uint16
	Host, Subsystem string
}

// HostResponse answers the controller's challenge.
func (x *Exchange) HostResponse(key, challenge []byte, sequence uint32) []byte {
	return x.response(key, challenge, sequence, "HostHost"+x.Host+"\x00"+x.Subsystem)
}

// ControllerResponse answers the host's challenge.
func (x *Exchange) ControllerResponse(key, challenge []byte, sequence uint32) []byte {
	return x.response(key, challenge, sequence, "Controller"+x.Subsystem+"\x00"+x.Host)
}

func (x *Exchange) response(key, challenge []byte, sequence uint32, names string) []byte {
	mac := hmac.New(x.Hash, key)
	mac.Write(challenge)
	mac.Write(append(LE.AppendUint16(LE.AppendUint32(nil, sequence), x.Transaction), 0))
	mac.Write([]byte(names))
	return mac.Sum(nil)
}
