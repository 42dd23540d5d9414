package nvme_test

import (
	"bytes"
	"crypto/sha512"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/nvme"
	"github.com/sheepdog-go/sheepdog/internal/nvme/initiator"
	"github.com/sheepdog-go/sheepdog/internal/nvme/internal/proto"
	"github.com/sheepdog-go/sheepdog/internal/nvme/nvmetest"
)

func (r *rig) requireSecrets() {
	r.change(func(s *nvmetest.State) { s.Secrets = []nvme.Secrets{{Host: hostSecret, Target: targetSecret}} })
}

func TestOnlyListedHostsWithTheirSecretConnect(t *testing.T) {
	run(t, nvme.Config{}, func(r *rig) {
		r.requireSecrets()
		for name, c := range map[string]struct {
			host           string
			own, target    nvme.Secret
			admit, reports bool
		}{
			"one way":             {hostA, hostSecret, nil, true, false},
			"mutual":              {hostA, hostSecret, targetSecret, true, false},
			"no secret":           {hostA, nil, nil, false, true},
			"the target's secret": {hostA, targetSecret, nil, false, true},
			"another target":      {hostA, hostSecret, hostSecret, false, false},
			"unlisted":            {"nqn.2026-01.test:c", hostSecret, nil, false, true},
		} {
			cfg := r.config(c.host)
			cfg.HostSecret, cfg.TargetSecret, cfg.Queues, r.refused = c.own, c.target, 2, nil
			ctrl, err := initiator.Connect(r.Context(), cfg, portals[0])
			if err == nil {
				r.must(ctrl.Write(r.Context(), fill(1, 512), 0))
				ctrl.Close()
			}
			if (err == nil) != c.admit || err != nil && !errors.Is(err, fs.ErrPermission) || slices.Contains(r.refused, c.host) != c.reports {
				r.Errorf("%s: %v, reported %v", name, err, r.refused)
			}
		}
	})
}

func TestARevokedHostLosesItsControllers(t *testing.T) {
	run(t, nvme.Config{}, func(r *rig) {
		d, other := r.open(r.config(hostA)), r.connect(r.config(hostB), 0)
		r.change(func(s *nvmetest.State) { s.Hosts = []string{hostB} })
		if err := d.Write(r.Context(), fill(1, 512), 0); !errors.Is(err, fs.ErrPermission) {
			r.Errorf("write: %v", err)
		}
		r.expect(0, 512, 0)
		r.must(other.Write(r.Context(), fill(1, 512), 0))
	})
}

func TestAQueueDoesNothingBeforeItsAuthentication(t *testing.T) {
	run(t, nvme.Config{}, func(r *rig) {
		_, live := r.serving(proto.Terms{})
		r.requireSecrets()
		id := uint64(r.servers[0].Controllers()[0].ID)

		q := r.dial(proto.Terms{})
		q.do(ioCommand(proto.OpWrite, 0, 512), fill(1, 512), 0, proto.SequenceError)
		q.do(connectCommand(2, 0), connectData(r.disk.NQN, hostB, id), 0, proto.ConnectBusy)
		q.do(connectCommand(2, 0), connectData(r.disk.NQN, hostA, id), 0, proto.OK)
		q.do(ioCommand(proto.OpWrite, 0, 512), fill(1, 512), 0, proto.NeedsAuth)
		q.conn.Close()

		q = r.dial(proto.Terms{})
		q.do(connectCommand(0, 5000), connectData(r.disk.NQN, hostA, proto.AnyController), 0, proto.OK)
		q.do(enable, nil, 0, proto.NeedsAuth)
		q.do(proto.NewCommand(proto.OpIdentify, 0, proto.IdentifyController), nil, proto.IdentifyLen, proto.NeedsAuth)
		q.auth(proto.AuthMessage(proto.AuthSuccess2, 0, 0), proto.AuthFailure1)
		q.do(authCommand(proto.AuthSend, 72), negotiation(1), 0, proto.NeedsAuth)
		q.do(enable, nil, 0, proto.NeedsAuth)
		if time.Sleep(nvme.HandshakeTimeout); !q.closed() {
			r.Error("an unfinished handshake stays")
		}
		r.expect(0, 512, 0)
		live.do(ioCommand(proto.OpWrite, 0, 512), fill(1, 512), 0, proto.OK)
	})
}

func authCommand(kind uint32, n int) proto.Command {
	return proto.NewCommand(proto.OpFabrics, kind, proto.AuthProtocol, uint32(n))
}

func negotiation(hash byte) []byte {
	m := proto.AuthMessage(proto.AuthNegotiate, 7, 56)
	m[7], m[8], m[10], m[11], m[12] = 1, proto.AuthCHAP, 1, 1, hash
	return m
}

// auth sends a message, and returns the answer.
func (q *raw) auth(m []byte, want uint16) []byte {
	q.Helper()
	q.do(authCommand(proto.AuthSend, len(m)), m, 0, proto.OK)
	_, answer := q.do(authCommand(proto.AuthReceive, 256), nil, 256, proto.OK)
	if got := proto.LE.Uint16(answer); got != want {
		q.Fatalf("message %#x, want %#x", got, want)
	}
	return answer
}

func TestAResponseServesOnce(t *testing.T) {
	run(t, nvme.Config{}, func(r *rig) {
		r.requireSecrets()
		q := r.dial(proto.Terms{})
		q.do(connectCommand(0, 5000), connectData(r.disk.NQN, hostA, proto.AnyController), 0, proto.OK)
		challenge := q.auth(negotiation(3), proto.AuthChallenge)
		x := proto.Exchange{Hash: sha512.New, Transaction: 7, Host: hostA, Subsystem: r.disk.NQN}
		reply := proto.AuthMessage(proto.AuthReply, 7, 128)
		reply[6] = 64
		copy(reply[16:], x.HostResponse(hostSecret, challenge[16:80], proto.LE.Uint32(challenge[12:])))
		q.auth(reply, proto.AuthSuccess1)
		q.do(enable, nil, 0, proto.OK)

		q.auth(negotiation(3), proto.AuthChallenge)
		q.auth(reply, proto.AuthFailure1)
		if settle(); len(r.servers[0].Controllers()) > 0 {
			r.Error("the controller survives a failed authentication")
		}
	})
}

func TestConnectChecksItsParameters(t *testing.T) {
	run(t, nvme.Config{}, func(r *rig) {
		q, good := r.dial(proto.Terms{}), connectData(r.disk.NQN, hostA, proto.AnyController)
		q.do(connectCommand(0, 0), good, 0, proto.ConnectInvalid)
		q.do(connectCommand(0, 121000), good, 0, proto.ConnectInvalid)
		q.do(connectCommand(5, 5000), good, 0, proto.ConnectInvalid)
		q.do(connectCommand(0, 5000), good[:512], 0, proto.ConnectFormat)
		q.do(connectCommand(0, 5000), connectData(r.disk.NQN, hostA+"\n", proto.AnyController), 0, proto.ConnectInvalid)
		q.do(connectCommand(0, 5000), connectData(r.disk.NQN+"x", hostA, proto.AnyController), 0, proto.ConnectRefused)
		q.do(connectCommand(0, 5000), good, 0, proto.OK)
		q.do(connectCommand(0, 5000), good, 0, proto.SequenceError)
		r.connect(r.config(hostA), 1)
		if id := r.servers[1].Controllers()[0].ID; id/4096 != 1 {
			r.Errorf("controller %d is not in slot 1", id)
		}
	})
}

func FuzzNames(f *testing.F) {
	// Linux has accepted this text for a secret of 32 bytes of 1.
	const known = "DHHC-1:00:AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQHMnzFi:"
	if got := hostSecret.Text(); got != known {
		f.Errorf("text %s", got)
	}
	if _, err := nvme.ParseSecret(strings.Replace(known, "AQEB", "AQEC", 1)); err == nil {
		f.Error("a wrong checksum is accepted")
	}
	for _, seed := range []string{known, targetSecret.Text(), "DHHC-1:00::", hostA, "nqn.\xff", "nqn." + strings.Repeat("x", 220)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if s, err := nvme.ParseSecret(text); err == nil {
			if again, err := nvme.ParseSecret(s.Text()); err != nil || !bytes.Equal(again, s) {
				t.Errorf("%q does not survive: %v", text, err)
			}
		}
		if nvme.CheckNQN(text) == nil && proto.Text(connectData(text, hostA, 0)[256:480]) != text {
			t.Errorf("%q does not fit its field", text)
		}
	})
}
