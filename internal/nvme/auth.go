package nvme

import (
	"bytes"
	"crypto/hmac"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/sheepdog-go/sheepdog/internal/nvme/internal/proto"
)

// authentication is DH-HMAC-CHAP on one queue. A host may repeat it on an admitted queue.
//
//	host:        Negotiate             Reply            Success2, if mutual
//	controller:            Challenge         Success1
//
// The Diffie-Hellman group is always the null group. The others protect weak secrets against
// guessing, and would let strangers use much processor time.
type authentication struct {
	proto.Exchange
	expects   uint16 // the host's next message
	failed    bool   // there is no second try on a connection
	out       []byte // the message that the host has to fetch
	complete  bool   // when it has fetched that, the host is admitted
	challenge []byte
	sequence  uint32
	version   uint64 // of the secrets that the host has proven
}

// authError is a failed authentication, with its reason for the host.
type authError struct {
	reason byte
	what   string
}

func (e *authError) Error() string { return "authentication failed: " + e.what }

func (e *authError) Is(target error) bool { return target == fs.ErrPermission }

var errAuthPayload = &authError{proto.AuthWrongPayload, "a malformed message"}

// authenticate handles Authentication Send and Receive.
func (q *queue) authenticate(cmd *proto.Command, data []byte) answer {
	a := &q.auth
	if cmd.Dword(10) != proto.AuthProtocol || q.c.discovery {
		return answer{status: proto.InvalidField}
	}
	if cmd.FabricsType() == proto.AuthReceive {
		return q.fetchAuth(cmd.Dword(11))
	}
	if a.failed {
		return answer{status: proto.NeedsAuth}
	}
	info, err := q.srv.backend.Lookup(q.c.subsystem, q.c.host)
	if err != nil && !final(err) {
		return answer{status: proto.PathError} // a failure message would be final (NV6)
	}
	a.Host, a.Subsystem = q.c.host, q.c.subsystem
	if err == nil {
		err = a.take(data, &info)
	}
	if err != nil {
		q.failAuth(err)
	} else if a.complete && a.out == nil {
		q.welcome()
	}
	return answer{}
}

func (q *queue) fetchAuth(n uint32) answer {
	a := &q.auth
	if a.out == nil {
		return answer{status: proto.SequenceError}
	}
	if int(n) < len(a.out) || n > adminDataMax {
		return answer{status: proto.InvalidField}
	}
	data := make([]byte, n)
	copy(data, a.out)
	if a.out = nil; a.complete {
		q.welcome()
	}
	return answer{data: data}
}

func (q *queue) failAuth(err error) {
	failure := &authError{reason: proto.AuthFailed}
	errors.As(err, &failure)
	out := proto.AuthMessage(proto.AuthFailure1, q.auth.Transaction, 0)[:8]
	out[6], out[7] = 1, failure.reason
	q.auth = authentication{failed: true, out: out}
	q.refused(q.c.subsystem, q.c.host, err)
	if q.admitted {
		q.c.end(err)
	}
}

// take handles a message of the host.
func (a *authentication) take(m []byte, info *Subsystem) error {
	if len(m) < 8 {
		return errAuthPayload
	}
	kind, transaction := proto.LE.Uint16(m), proto.LE.Uint16(m[4:])
	if kind == proto.AuthNegotiate {
		a.Transaction, a.complete = transaction, false
	}
	switch {
	case len(info.Secrets) == 0:
		return &authError{proto.AuthNoProtocol, "the host has no secret here"}
	case kind == proto.AuthNegotiate:
		return a.negotiate(m)
	case kind == proto.AuthFailure2:
		return &authError{proto.AuthFailed, "the host has another secret for the controller"}
	case kind != a.expects || transaction != a.Transaction || a.out != nil:
		return &authError{proto.AuthWrongSequence, fmt.Sprintf("unexpected message %#x", kind)}
	case kind == proto.AuthReply:
		return a.verify(m, info)
	}
	a.expects, a.complete = proto.AuthNegotiate, true // Success2
	return nil
}

// negotiate chooses the host's first usable hash, and prepares the challenge.
func (a *authentication) negotiate(m []byte) error {
	if len(m) < 8+int(m[7])*proto.AuthDescriptorLen {
		return errAuthPayload
	}
	if m[6] != 0 {
		return &authError{proto.AuthNoChannel, "the host asks for TLS"}
	}
	for d := range slices.Chunk(m[8:][:int(m[7])*proto.AuthDescriptorLen], proto.AuthDescriptorLen) {
		if d[0] != proto.AuthCHAP {
			continue
		}
		hashes, groups := d[4:][:min(d[2], 30)], d[34:][:min(d[3], 30)]
		i := slices.IndexFunc(hashes, func(id byte) bool { return proto.AuthHash(id) != nil })
		if i < 0 {
			return &authError{proto.AuthNoHash, "the host offers no known hash"}
		}
		if !slices.Contains(groups, proto.AuthNullGroup) {
			return &authError{proto.AuthNoGroup, "the host does not offer the null Diffie-Hellman group"}
		}
		a.Hash = proto.AuthHash(hashes[i])
		n := a.Hash().Size()
		a.out, a.expects = proto.AuthMessage(proto.AuthChallenge, a.Transaction, n), proto.AuthReply
		rand.Read(a.out[12:])
		a.out[6], a.out[8] = byte(n), hashes[i]
		a.out[12] |= 1 // the sequence number must not be 0
		a.sequence, a.challenge = proto.LE.Uint32(a.out[12:]), a.out[proto.AuthHeaderLen:]
		return nil
	}
	return &authError{proto.AuthNoProtocol, "the host does not offer DH-HMAC-CHAP"}
}

// verify checks the host's response, and answers its challenge.
func (a *authentication) verify(m []byte, info *Subsystem) error {
	n := len(a.challenge)
	if len(m) < proto.AuthHeaderLen+2*n || int(m[6]) != n || proto.LE.Uint16(m[10:]) != 0 {
		return errAuthPayload
	}
	response, challenge := m[proto.AuthHeaderLen:][:n], m[proto.AuthHeaderLen+n:][:n]
	mutual := m[8] != 0
	proven := slices.IndexFunc(info.Secrets, func(s Secrets) bool {
		return hmac.Equal(response, a.HostResponse(s.Host, a.challenge, a.sequence))
	})
	switch {
	case proven < 0:
		return &authError{proto.AuthFailed, "wrong secret"}
	case mutual && (info.Secrets[proven].Target == nil || bytes.Equal(challenge, a.challenge)):
		return &authError{proto.AuthFailed, "the host's challenge cannot be answered"}
	}
	a.version = info.Secrets[proven].Version
	a.out = proto.AuthMessage(proto.AuthSuccess1, a.Transaction, n)
	a.out[6], a.expects, a.complete = byte(n), proto.AuthSuccess2, !mutual
	if mutual {
		a.out[8] = 1
		copy(a.out[proto.AuthHeaderLen:], a.ControllerResponse(info.Secrets[proven].Target, challenge, proto.LE.Uint32(m[12:])))
	}
	return nil
}
