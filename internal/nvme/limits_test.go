package nvme_test

import (
	"slices"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/nvme"
	"github.com/sheepdog-go/sheepdog/internal/nvme/initiator"
	"github.com/sheepdog-go/sheepdog/internal/nvme/internal/proto"
)

func TestIdleStrangersDoNotKeepHostsOut(t *testing.T) {
	for _, limit := range []int{8, 0} {
		run(t, nvme.Config{MaxConns: limit}, func(r *rig) {
			before := r.connect(r.config(hostA), 0)
			most := nvme.StrangersMax + 2
			if limit > 0 {
				most = limit
			}
			for range most + 10 {
				_, err := r.net.Host("h").Dial(portals[0], time.Second)
				r.must(err)
			}
			if settle(); r.servers[0].Stats().Conns != most {
				r.Errorf("%d connections, want %d", r.servers[0].Stats().Conns, most)
			}
			r.must(r.connect(r.config(hostB), 0).Write(r.Context(), fill(1, 512), 0))
			r.must(before.Write(r.Context(), fill(1, 512), 0))
			if time.Sleep(nvme.HandshakeTimeout); r.servers[0].Stats().Conns != 4 {
				r.Errorf("%d connections after the handshake's time", r.servers[0].Stats().Conns)
			}
		})
	}
}

func TestHostsCannotExceedTheLimits(t *testing.T) {
	run(t, nvme.Config{MaxConns: 2}, func(r *rig) {
		first := r.connect(r.config(hostA), 0)
		if _, err := initiator.Connect(r.Context(), r.config(hostB), portals[0]); err == nil || first.Err() != nil {
			r.Errorf("at the limit: the new host has %v, the old one %v", err, first.Err())
		}
	})
	run(t, nvme.Config{}, func(r *rig) {
		for range nvme.HostControllersMax + 3 {
			r.connect(r.config(hostA), 0)
		}
		if n := r.servers[0].Stats().Controllers; n != nvme.HostControllersMax {
			r.Errorf("%d controllers", n)
		}
	})
}

func TestAHostThatWithholdsDataKeepsLittleMemoryAndNotForLong(t *testing.T) {
	const budget = 8 << 20
	run(t, nvme.Config{MaxBytes: budget}, func(r *rig) {
		admin, io := r.serving(proto.Terms{})
		for range nvme.QueueEntries {
			io.send(ioCommand(proto.OpWrite, 0, nvme.TransferMax), nil, nvme.TransferMax)
		}
		if settle(); r.servers[0].Stats().BytesHeld > budget/2 {
			r.Errorf("%+v", r.servers[0].Stats())
		}
		admin.do(keepAlive, nil, 0, proto.OK)
		r.must(r.connect(r.config(hostB), 0).Write(r.Context(), fill(1, nvme.TransferMax), 0))
		time.Sleep(2*nvme.CommandTimeout + 5*time.Second)
		if !io.closed() || r.servers[0].Stats().BytesHeld != 0 {
			r.Errorf("%+v", r.servers[0].Stats())
		}
	})
}

func TestAHostThatDoesNotReadIsDropped(t *testing.T) {
	const budget = 8 << 20
	run(t, nvme.Config{MaxBytes: budget}, func(r *rig) {
		_, io := r.serving(proto.Terms{})
		r.net.Cut("p0", "h")
		for range nvme.QueueEntries {
			io.send(ioCommand(proto.OpRead, 0, nvme.TransferMax), nil, nvme.TransferMax)
		}
		if settle(); r.servers[0].Stats().BytesHeld > budget/2 {
			r.Errorf("%+v", r.servers[0].Stats())
		}
		time.Sleep(2*nvme.CommandTimeout + 5*time.Second)
		if stats := r.servers[0].Stats(); stats.BytesHeld != 0 || stats.Controllers != 0 {
			r.Errorf("%+v", stats)
		}
	})
}

func TestViolationsEndTheConnection(t *testing.T) {
	write := ioCommand(proto.OpWrite, 0, 1024)
	asked := func(io *raw) proto.Transfer {
		io.send(write, nil, 1024)
		return proto.ParseTransfer(io.next().header)
	}
	for name, violate := range map[string]func(io *raw){
		"unknown type":   func(io *raw) { io.conn.Write(fill(0x55, 8)) },
		"second ICReq":   func(io *raw) { io.conn.Write(io.terms.Append(nil, proto.ICReq)) },
		"large capsule":  func(io *raw) { io.send(ioCommand(proto.OpWrite, 0, 16384), fill(1, 16384), 0) },
		"unasked data":   func(io *raw) { io.sendData(proto.Transfer{Tag: 999}, fill(1, 512)) },
		"too much data":  func(io *raw) { io.sendData(asked(io), fill(1, 1536)) },
		"data with gaps": func(io *raw) { x := asked(io); x.Offset = 512; io.sendData(x, fill(1, 512)) },
		"queue overflow": func(io *raw) {
			for range nvme.QueueEntries {
				asked(io)
			}
			io.send(write, fill(1, 1024), 0)
		},
	} {
		run(t, nvme.Config{}, func(r *rig) {
			_, io := r.serving(proto.Terms{})
			if violate(io); io.next().kind != proto.C2HTerm || !io.closed() {
				r.Errorf("%s: the connection stays", name)
			}
			r.expect(0, 16384, 0)
		})
	}
}

// FuzzQueue sends bytes to a queue in each of its states. The rig checks that all memory,
// attachments and goroutines end.
func FuzzQueue(f *testing.F) {
	const stranger, authenticating, admin, io, discovery, states = 0, 1, 2, 3, 4, 5
	var q raw
	trim, data := ranges(0, 1, 5, 2)
	f.Add(byte(stranger), q.capsule(connectCommand(0, 1), connectData(nvme.DiscoveryNQN, hostA, proto.AnyController), 0))
	f.Add(byte(authenticating), slices.Concat(q.capsule(authCommand(proto.AuthSend, 72), negotiation(1), 0),
		q.capsule(authCommand(proto.AuthReceive, 64), nil, 64), q.capsule(authCommand(proto.AuthSend, 80), proto.AuthMessage(proto.AuthReply, 7, 64), 0)))
	f.Add(byte(admin), slices.Concat(q.capsule(proto.NewCommand(proto.OpIdentify, 1, 1), nil, 4096), q.capsule(event, nil, 0),
		q.capsule(proto.NewCommand(proto.OpGetLog, 0, 15<<16|proto.LogHealth), nil, 64), q.capsule(enable, nil, 0)))
	f.Add(byte(io), slices.Concat(q.capsule(trim, data, 0), q.capsule(ioCommand(proto.OpRead, 0, 512), nil, 512), q.capsule(trim, nil, len(data)),
		q.terms.AppendTransfer(nil, proto.H2CData, 0, proto.Transfer{ID: q.nextID, Length: uint32(len(data))}), data))
	f.Add(byte(discovery), q.capsule(proto.NewCommand(proto.OpGetLog, 0, 511<<16|proto.LogDiscovery, 0, 8), nil, 2048))
	f.Fuzz(func(t *testing.T, state byte, input []byte) {
		run(t, nvme.Config{}, func(r *rig) {
			var q *raw
			switch state % states {
			case stranger:
				q = r.dial(proto.Terms{})
			case authenticating:
				r.requireSecrets()
				q = r.dial(proto.Terms{})
				q.do(connectCommand(0, 5000), connectData(r.disk.NQN, hostA, proto.AnyController), 0, proto.OK)
			case admin:
				q, _ = r.serving(proto.Terms{})
			case io:
				_, q = r.serving(proto.Terms{})
			case discovery:
				q = r.dial(proto.Terms{})
				q.do(connectCommand(0, 0), connectData(nvme.DiscoveryNQN, hostA, proto.AnyController), 0, proto.OK)
				q.do(enable, nil, 0, proto.OK)
			}
			q.conn.Write(input[:min(len(input), 16<<10)])
			settle()
			if state%states == authenticating && len(r.servers[0].Controllers()) > 0 {
				r.Error("a controller without authentication")
			}
		})
	})
}
