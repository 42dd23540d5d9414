package nvme_test

import (
	"context"
	"errors"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/block"
	"github.com/sheepdog-go/sheepdog/internal/nvme"
	"github.com/sheepdog-go/sheepdog/internal/nvme/initiator"
	"github.com/sheepdog-go/sheepdog/internal/nvme/internal/proto"
	"github.com/sheepdog-go/sheepdog/internal/nvme/nvmetest"
)

func TestNV1OnlyTheNewestControllerOfAHostServes(t *testing.T) {
	run(t, nvme.Config{}, func(r *rig) {
		ctx := r.Context()
		old, other := r.connect(r.config(hostA), 0), r.connect(r.config(hostB), 0)
		newer := r.connect(r.config(hostA), 0)
		if err := old.Write(ctx, fill(1, 512), 0); !errors.Is(err, initiator.ErrPath) || old.Optimized() {
			r.Fatalf("a write on the older controller: %v", err)
		}
		r.expect(0, 512, 0)
		r.must(newer.Write(ctx, fill(2, 512), 0))
		r.must(other.Write(ctx, fill(3, 512), 512))
		newer.Close()
		settle()
		r.must(old.Write(ctx, fill(4, 512), 0))
	})
}

func TestNV1DataAfterTheTurnIsRefused(t *testing.T) {
	run(t, nvme.Config{}, func(r *rig) {
		admin, io := r.serving(proto.Terms{})
		io.send(ioCommand(proto.OpWrite, 0, 16384), nil, 16384)
		r2t := proto.ParseTransfer(io.next().header)
		r.move(1)
		r.must(r.connect(r.config(hostA), 1).Write(r.Context(), fill(2, 16384), 0))
		r.move(0)
		for range 2 { // Inaccessible, then Optimized
			admin.expectStatus(proto.OK)
			admin.send(event, nil, 0)
		}
		settle() // the next turn has its proof before the data arrives
		io.sendData(r2t, fill(1, 16384))
		io.expectStatus(proto.Inaccessible)
		r.expect(0, 16384, 2)
		io.do(ioCommand(proto.OpWrite, 0, 512), fill(3, 512), 0, proto.OK)
	})
}

func TestNV3ATurnWaitsForTheRequestsOfEndedTurns(t *testing.T) {
	for _, successor := range []string{hostA, hostB} {
		run(t, nvme.Config{}, func(r *rig) {
			ctx := r.Context()
			r.hold(func(q *block.Request) bool { return q.Op == block.Trim })
			old := r.connect(r.config(hostA), 0)
			start(func() error { return old.Trim(ctx, 0, diskSize) })
			old.Close()
			d := r.open(r.config(successor))
			written := start(func() error { return d.Write(ctx, fill(2, 512), 0) })
			time.Sleep(time.Minute)
			if held := r.holding(); len(held) != 1 || !held[0].Gone.Load() {
				r.Error("the device is not told that the trim is given up")
			}
			if attachments, _ := r.disk.Open(); attachments != 3 {
				r.Errorf("%d attachments: the old controller must stay attached until it has drained", attachments)
			}
			r.release()
			r.must(<-written)
			r.expect(0, 512, 2)
		})
	}
}

func TestNV4AWriteWaitsForTheProofOfLife(t *testing.T) {
	run(t, nvme.Config{}, func(r *rig) {
		admin, io := r.rawController(proto.Terms{})
		io.send(ioCommand(proto.OpWrite, 0, 512), fill(1, 512), 0)
		settle()
		r.expect(0, 512, 0)
		if result, _ := admin.do(event, nil, 0, proto.OK); result != proto.EventANA {
			r.Fatalf("event %#x", result)
		}
		admin.do(keepAlive, nil, 0, proto.OK)
		if _, log := admin.do(proto.NewCommand(proto.OpGetLog, 0, 15<<16|proto.LogANA), nil, 64, proto.OK); log[32] != proto.ANAOptimized {
			r.Fatalf("ANA state %d", log[32])
		}
		time.Sleep(5 * time.Second)
		r.expect(0, 512, 0)
		admin.send(event, nil, 0)
		io.expectStatus(proto.OK)
		r.expect(0, 512, 1)
		admin.do(event, nil, 0, proto.EventLimit)
	})
}

// The host has given the controller up, and its old bytes arrive when the portal is the holder
// again: a Keep Alive, the renewal for an earlier event, and a write.
func TestNV4OldBytesGetNoTurn(t *testing.T) {
	run(t, nvme.Config{}, func(r *rig) {
		admin, io := r.serving(proto.Terms{})
		r.move(1)
		admin.expectStatus(proto.OK)
		r.must(r.connect(r.config(hostA), 1).Write(r.Context(), fill(2, 512), 0))
		r.move(0)
		admin.send(event, nil, 0)
		io.send(ioCommand(proto.OpWrite, 0, 512), fill(1, 512), 0)
		for range 10 {
			admin.send(keepAlive, nil, 0)
			time.Sleep(nvme.CommandTimeout / 8)
		}
		r.expect(0, 512, 2)
		if !admin.closed() || !io.closed() {
			r.Error("a controller without a proof stays")
		}
	})
}

func TestNV5EveryChangeIsDurable(t *testing.T) {
	run(t, nvme.Config{}, func(r *rig) {
		changes := 0
		r.hold(func(q *block.Request) bool {
			if changes++; !q.FUA {
				r.Errorf("a %s without FUA", q.Op)
			}
			return false
		})
		c, ctx := r.connect(r.config(hostA), 0), r.Context()
		r.must(errors.Join(c.Write(ctx, fill(1, 512), 0), c.Write(ctx, fill(1, 65536), 0), c.Trim(ctx, 0, 512), c.Zero(ctx, 0, 512), c.Flush(ctx)))
		if changes != 4 {
			r.Errorf("%d requests", changes)
		}
	})
}

func TestNV6ALostVolumeGivesPathErrors(t *testing.T) {
	run(t, nvme.Config{}, func(r *rig) {
		c := r.connect(r.config(hostA), 0)
		r.change(func(s *nvmetest.State) {
			s.Lost = errors.New("no lease")
			s.Intercept = func(q *block.Request) { q.From.Queue(syscall.EIO) }
		})
		if err := c.Write(r.Context(), fill(1, 512), 0); !errors.Is(err, initiator.ErrPath) {
			r.Fatalf("write: %v", err)
		}
		r.change(func(s *nvmetest.State) { s.Lost, s.Intercept = nil, nil })
		r.must(c.Write(r.Context(), fill(1, 512), 0))
	})
}

func TestNV6WithoutACurrentMapHostsTryAgain(t *testing.T) {
	run(t, nvme.Config{}, func(r *rig) {
		admin, io := r.serving(proto.Terms{})
		r.change(func(s *nvmetest.State) { s.Err = errors.New("no lease") })
		io.do(ioCommand(proto.OpRead, diskSize, 512), nil, 512, proto.PathError) // the disk may have grown
		if _, err := initiator.Connect(r.Context(), r.config(hostB), portals[0]); !errors.Is(err, syscall.EAGAIN) {
			r.Errorf("connect: %v", err)
		}
		admin.do(proto.NewCommand(proto.OpIdentify, 1, proto.IdentifyNamespace), nil, proto.IdentifyLen, proto.PathError)
		r.change(func(s *nvmetest.State) { s.Err = nil })
		if result, _ := admin.expectStatus(proto.OK); result != proto.EventNamespace {
			r.Errorf("event %#x: the host is not told to identify again", result)
		}
	})
}

func TestTheEndOfATurnAnswersAtOnceAndClosesLater(t *testing.T) {
	run(t, nvme.Config{}, func(r *rig) {
		_, io := r.serving(proto.Terms{})
		r.hold(all)
		io.send(ioCommand(proto.OpWrite, 0, 512), fill(1, 512), 0)
		io.send(ioCommand(proto.OpRead, 0, 512), nil, 512)
		standby := r.connect(r.config(hostA), 1)
		r.move(1)
		io.expectStatus(proto.Inaccessible)
		io.expectStatus(proto.Inaccessible)
		if standby.Optimized() {
			r.Fatal("the volume was closed with requests under way")
		}
		r.release()
		if !standby.Optimized() || len(io.pdus) > 0 {
			r.Fatalf("after the drain: optimized %v, %d further PDUs", standby.Optimized(), len(io.pdus))
		}
	})
}

func TestASlowCommandIsRepeatedWithoutAReset(t *testing.T) {
	run(t, nvme.Config{}, func(r *rig) {
		d := r.open(r.config(hostA))
		before := d.Controllers()[0]
		r.hold(all)
		written := start(func() error { return d.Write(r.Context(), fill(1, 512), 0) })
		time.Sleep(time.Minute)
		held := r.holding()
		r.held = nil
		r.release()
		held[0].From.Queue(context.Canceled).Flush()
		r.must(<-written)
		r.expect(0, 512, 1)
		r.must(before.Err())
	})
}

func TestASilentHostLosesItsController(t *testing.T) {
	run(t, nvme.Config{}, func(r *rig) {
		r.connect(r.config(hostA), 0)
		time.Sleep(time.Minute)
		if list := r.servers[0].Controllers(); len(list) != 1 || !list[0].Serving || list[0].Host != hostA {
			r.Fatalf("controllers: %+v", list)
		}
		r.net.Cut("h", "p0")
		time.Sleep(5 * time.Second)
		if attachments, volumes := r.disk.Open(); attachments+volumes != 0 {
			r.Errorf("%d attachments, %d volumes", attachments, volumes)
		}
	})
}

// Linux closes its I/O queues first, and then waits for the answer to its shutdown command.
func TestTheAdminQueueOutlivesAnIOQueue(t *testing.T) {
	run(t, nvme.Config{}, func(r *rig) {
		admin, io := r.serving(proto.Terms{})
		io.conn.Close()
		settle()
		if _, volumes := r.disk.Open(); volumes != 0 {
			r.Error("the turn has not ended")
		}
		time.Sleep(2 * time.Second) // for a shutdown command
		if attachments, _ := r.disk.Open(); attachments != 0 {
			r.Error("the controller has not ended")
		}
		admin.do(keepAlive, nil, 0, proto.PathError)
		admin.do(proto.NewCommand(proto.OpFabrics, proto.PropertySet, 0, proto.PropConfig, 1<<14|1), nil, 0, proto.OK)
		if status, _ := admin.do(proto.NewCommand(proto.OpFabrics, proto.PropertyGet, 0, proto.PropStatus), nil, 0, proto.OK); status&proto.StatusShutDown == 0 {
			r.Errorf("status %#x", status)
		}
		if time.Sleep(time.Minute); !admin.closed() {
			r.Error("the admin queue stays")
		}
	})
}

func TestANewControllerHoldsIOForItsFirstTurn(t *testing.T) {
	run(t, nvme.Config{}, func(r *rig) {
		c := r.connect(r.config(hostA), 1)
		read := start(func() error { return c.Read(r.Context(), make([]byte, 512), 0) })
		r.move(1)
		r.must(<-read)
		standby := r.connect(r.config(hostA), 0)
		if err := standby.Read(r.Context(), make([]byte, 512), 0); !errors.Is(err, initiator.ErrPath) {
			r.Errorf("a read on a standby: %v", err)
		}
	})
}

func TestNV10OnlyAShutdownIsACleanEnd(t *testing.T) {
	for config, want := range map[uint32]int{1<<14 | proto.ConfigEnable: 1, 0: 0, proto.ConfigEnable: 0} {
		run(t, nvme.Config{}, func(r *rig) {
			admin, io := r.serving(proto.Terms{})
			io.conn.Close() // Linux does this first
			settle()
			admin.do(proto.NewCommand(proto.OpFabrics, proto.PropertySet, 0, proto.PropConfig, config), nil, 0, proto.OK)
			admin.conn.Close()
			settle()
			if attached, _ := r.disk.Open(); attached != 0 || r.disk.Shutdowns() != want {
				r.Errorf("after configuration %#x: %d attached, %d shut down", config, attached, r.disk.Shutdowns())
			}
		})
	}
}
