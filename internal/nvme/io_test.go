package nvme_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/block"
	"github.com/sheepdog-go/sheepdog/internal/nvme"
	"github.com/sheepdog-go/sheepdog/internal/nvme/initiator"
	"github.com/sheepdog-go/sheepdog/internal/nvme/internal/proto"
	"github.com/sheepdog-go/sheepdog/internal/nvme/nvmetest"
)

// exercise has workers change and verify their own parts of a disk.
func exercise(t *testing.T, d *initiator.Disk, workers, part, rounds int, between func()) {
	var wg sync.WaitGroup
	for w := range workers {
		wg.Go(func() {
			rnd, ctx, base := rand.New(rand.NewPCG(1, uint64(w))), t.Context(), uint64(w*part)
			want, got := make([]byte, part), make([]byte, part)
			for round := range rounds {
				n := min(512<<rnd.IntN(12), part)
				off := rnd.IntN((part-n)/512+1) * 512
				var err error
				switch clear(want[off:][:n]); rnd.IntN(6) {
				case 0:
					err = d.Trim(ctx, base+uint64(off), uint64(n))
				case 1:
					err = d.Zero(ctx, base+uint64(off), uint64(n))
				default:
					copy(want[off:], fill(byte(round), n))
					err = d.Write(ctx, want[off:][:n], base+uint64(off))
				}
				if err = errors.Join(err, d.Read(ctx, got, base)); err != nil || !bytes.Equal(got, want) {
					t.Errorf("worker %d, round %d: wrong data, or %v", w, round, err)
					return
				}
				between()
			}
		})
	}
	wg.Wait()
}

// The budget is small, so that commands wait for memory, and the socket gets full.
func TestDataOverTCP(t *testing.T) {
	for _, digests := range []bool{false, true} {
		disk := nvmetest.NewDisk(nvmetest.State{Size: 16 << 20, Hosts: []string{hostA}})
		disk.Change(func(s *nvmetest.State) {
			s.Intercept = func(q *block.Request) { go func() { disk.Serve(q).Flush() }() }
		})
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		s := nvme.NewServer(disk.Portal(0), nvme.Config{MaxBytes: 4 << 20})
		served := make(chan error)
		go func() { served <- s.Serve(l) }()
		d := initiator.Open(initiator.Config{Host: hostA, Subsystem: disk.NQN, Queues: 2, Digests: digests, KeepAlive: time.Minute}, l.Addr().String())
		exercise(t, d, 16, 1<<20, 5, func() {})
		d.Close()
		if err := s.Shutdown(context.Background()); err != nil || !errors.Is(<-served, nvme.ErrServerClosed) || s.Stats() != (nvme.Stats{}) {
			t.Errorf("shutdown: %v, %+v", err, s.Stats())
		}
	}
}

func TestDataSurvivesMovesAndBrokenLinks(t *testing.T) {
	for seed := range uint64(4) {
		run(t, nvme.Config{}, func(r *rig) {
			r.change(func(s *nvmetest.State) {
				s.Intercept = func(q *block.Request) {
					time.AfterFunc(time.Duration(q.Offset%7)*10*time.Millisecond, func() { r.disk.Serve(q).Flush() })
				}
			})
			cfg := r.config(hostA)
			cfg.IgnoreANA, cfg.Queues, cfg.Reconnect = seed%2 == 1, 4, time.Second
			d := r.open(cfg)
			done := start(func() error { exercise(r.T, d, 8, 32<<10, 40, settle); return nil })
			rnd := rand.New(rand.NewPCG(seed, 0))
			for i := 0; i < 30 && len(done) == 0; i++ {
				portal := fmt.Sprint("p", rnd.IntN(2))
				switch rnd.IntN(6) {
				case 0:
					r.net.Reset("h", portal)
				case 1:
					r.net.Cut("h", portal)
					time.Sleep(time.Duration(rnd.IntN(9000)) * time.Millisecond)
				case 2:
					r.net.Cut(portal, "h")
				case 3:
					r.net.HealAll()
				}
				r.move(rnd.IntN(2))
			}
			r.net.HealAll()
			<-done
		})
	}
}

func TestDeviceErrorsBecomeFinalStatuses(t *testing.T) {
	var failures int
	observe := func(_ string, op block.Op, length uint64, _ time.Duration, failed bool) {
		if failed && op == block.Write && length == 512 {
			failures++
		}
	}
	run(t, nvme.Config{Observe: observe}, func(r *rig) {
		_, io := r.serving(proto.Terms{})
		for err, want := range map[error]proto.Status{syscall.ENOSPC: proto.CapacityExceeded, syscall.EROFS: proto.WriteProtected, syscall.EINVAL: proto.InvalidField, syscall.EIO: proto.WriteFault} {
			r.change(func(s *nvmetest.State) {
				s.Intercept = func(q *block.Request) { q.From.Queue(fmt.Errorf("write: %w", err)) }
			})
			io.do(ioCommand(proto.OpWrite, 0, 512), fill(1, 512), 0, want)
		}
		if failures != 4 {
			r.Errorf("%d failures were observed", failures)
		}
	})
}

func ranges(firstAndBlocks ...uint64) (proto.Command, []byte) {
	var data []byte
	for pair := range slices.Chunk(firstAndBlocks, 2) {
		data = proto.LE.AppendUint64(proto.LE.AppendUint64(data, pair[1]<<32), pair[0])
	}
	return proto.NewCommand(proto.OpDataset, 1, uint32(len(firstAndBlocks)/2-1), proto.Deallocate), data
}

func TestInvalidCommandsChangeNothing(t *testing.T) {
	run(t, nvme.Config{}, func(r *rig) {
		_, io := r.serving(proto.Terms{})
		io.do(ioCommand(proto.OpWrite, 0, 4096), fill(1, 4096), 0, proto.OK)
		io.do(ioCommand(proto.OpWrite, diskSize-512, 1024), fill(2, 1024), 0, proto.LBAOutOfRange)
		io.do(proto.NewCommand(proto.OpZeroes, 1, 0, 1<<23), nil, 0, proto.LBAOutOfRange) // its offset wraps to 0
		io.do(ioCommand(proto.OpWrite, 0, 1024), fill(2, 512), 0, proto.InvalidSGL)
		io.do(ioCommand(proto.OpRead, 0, 512), fill(2, 512), 0, proto.InvalidSGL)
		io.do(ioCommand(proto.OpRead, 0, 512), nil, 1024, proto.InvalidSGL)
		io.do(ioCommand(proto.OpRead, 0, 2<<20), nil, 2<<20, proto.InvalidField)
		io.do(proto.NewCommand(proto.OpZeroes, 2), nil, 0, proto.InvalidNamespace)
		io.do(ioCommand(0x05, 0, 512), fill(2, 512), 0, proto.InvalidOpcode) // Compare
		trim, data := ranges(0, 1, diskSize/512, 1)
		io.do(trim, data, 0, proto.LBAOutOfRange)
		trim, data = ranges(1, 1, 2, 0, 3, 2)
		io.do(proto.NewCommand(proto.OpDataset, 1, 2), data, 0, proto.OK) // only a hint
		r.change(func(s *nvmetest.State) { s.ReadOnly = true })
		io.do(trim, data, 0, proto.WriteProtected)
		io.do(ioCommand(proto.OpWrite, 0, 512), fill(2, 512), 0, proto.WriteProtected)
		io.do(ioCommand(proto.OpZeroes, 0, 512), nil, 0, proto.WriteProtected)
		r.expect(0, 4096, 1)

		r.change(func(s *nvmetest.State) { s.ReadOnly = false })
		io.do(trim, data, 0, proto.OK)
		for i, b := range []byte{1, 0, 1, 0, 0, 1} {
			r.expect(i*512, 512, b)
		}
	})
}

func TestDigestsCatchDamage(t *testing.T) {
	run(t, nvme.Config{}, func(r *rig) {
		_, io := r.serving(proto.Terms{HeaderDigest: true, DataDigest: true, Align: 15})
		b := io.capsule(ioCommand(proto.OpWrite, 0, 512), fill(1, 512), 0)
		b[200] ^= 1
		io.conn.Write(b)
		io.expectStatus(proto.TransportError)

		io.send(ioCommand(proto.OpWrite, 0, 1024), nil, 1024)
		x := proto.ParseTransfer(io.next().header)
		x.Length = 512
		b = io.withData(io.terms.AppendTransfer(nil, proto.H2CData, 0, x), fill(1, 512))
		b[200] ^= 1
		io.conn.Write(b)
		x.Offset = 512
		io.sendData(x, fill(1, 512))
		io.expectStatus(proto.TransportError)

		io.send(ioCommand(proto.OpRead, 0, 1024), nil, 1024)
		if p := io.next(); p.header[3] != 64 || !bytes.Equal(p.data, fill(0, 1024)) {
			r.Errorf("data %x... at offset %d of its PDU", p.data[:4], p.header[3])
		}
		io.expectStatus(proto.OK)

		b = io.capsule(ioCommand(proto.OpZeroes, 0, 512), nil, 0)
		b[48] ^= 1
		io.conn.Write(b)
		if io.next().kind != proto.C2HTerm || !io.closed() {
			r.Error("a damaged header does not end the connection")
		}
	})
}

func TestEveryPathLearnsOfAResize(t *testing.T) {
	run(t, nvme.Config{}, func(r *rig) {
		d := r.open(r.config(hostA))
		r.change(func(s *nvmetest.State) { s.Size = 2*diskSize + 100 })
		for i, c := range d.Controllers() {
			if c.Size() != 2*diskSize {
				r.Errorf("path %d has %d bytes", i, c.Size())
			}
		}
		r.disk.Change(func(s *nvmetest.State) { s.Size = 3 * diskSize }) // before the Refresh
		r.must(d.Controllers()[0].Write(r.Context(), fill(1, 512), 3*diskSize-512))
	})
}

func TestDiscovery(t *testing.T) {
	run(t, nvme.Config{}, func(r *rig) {
		want := []nvme.Path{{Subsystem: r.disk.NQN, Addr: netip.MustParseAddrPort("192.0.2.1:4420"), Port: 0}, {Subsystem: r.disk.NQN, Addr: netip.MustParseAddrPort("[2001:db8::1]:14420"), Port: 1}}
		r.change(func(s *nvmetest.State) { s.Paths = want })
		if got, err := initiator.Discover(r.Context(), r.config(hostA), portals[1]); err != nil || !slices.Equal(got, want) {
			r.Errorf("paths %v, %v", got, err)
		}
		if got, err := initiator.Discover(r.Context(), r.config("nqn.2026-01.test:c"), portals[1]); err != nil || len(got) > 0 {
			r.Errorf("an unlisted host sees %v, %v", got, err)
		}

		q := r.dial(proto.Terms{})
		q.do(connectCommand(0, 0), connectData(nvme.DiscoveryNQN, hostA, proto.AnyController), 0, proto.OK)
		q.do(enable, nil, 0, proto.OK)
		q.send(event, nil, 0)
		if r.change(func(*nvmetest.State) {}); len(q.pdus) > 0 {
			r.Error("an event without a change")
		}
		r.change(func(s *nvmetest.State) { s.Paths = want[:1] })
		if result, _ := q.expectStatus(proto.OK); result != proto.EventDiscovery {
			r.Errorf("event %#x", result)
		}
	})
}
