package vdi_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// trueNodes are daemons on this machine's disk and network, one per address from 127.0.0.1 on.
func trueNodes(b *testing.B, nodes int) []*daemon.Node {
	const port, gossip = 17100, 17146
	list := make([]*daemon.Node, nodes)
	for i := range list {
		var err error
		list[i], err = daemon.Start(b.Context(), daemon.Options{Node: node.Config{Dirs: []string{b.TempDir()}, Listen: fmt.Sprintf("127.0.0.%d:%d", i+1, port),
			GossipPort: gossip, Join: []string{"127.0.0.1"}, VNodes: 64}}, slog.New(slog.DiscardHandler))
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { list[i].Stop(context.Background()) })
	}
	for len(list[0].Met()) < nodes {
		time.Sleep(10 * time.Millisecond)
	}
	if err := list[0].Format(b.Context(), nodes, 0, 64, false); err != nil {
		b.Fatal(err)
	}
	for list[0].Client() == nil || manage.HealthOf(list[0].Map()).Full < 64 {
		time.Sleep(10 * time.Millisecond)
	}
	return list
}

// benchmark keeps 32 requests under way on a disk of true nodes, the first of which is the client's
// own.
func benchmark(b *testing.B, kind wire.Kind, nodes int) {
	n := trueNodes(b, nodes)[0]
	if _, err := n.Propose(b.Context(), &state.Command{CreateVDI: &state.CreateVDI{Name: "alpha", Size: 256 << 20}}); err != nil {
		b.Fatal(err)
	}
	d, err := n.Client().Open(b.Context(), "alpha", "", client.OpenOptions{})
	if err != nil {
		b.Fatal(err)
	}
	defer d.Close(context.Background())
	s := vdi.NewStream(context.Background(), d)
	fill := make([]byte, 1<<20)
	for at := int64(0); at < 256<<20; at += 1 << 20 {
		if _, err := s.WriteAt(fill, at); err != nil {
			b.Fatal(err)
		}
	}
	if err := s.Flush(); err != nil {
		b.Fatal(err)
	}
	const depth = 32
	var batch wire.Batch
	ops := make(chan *client.Op, depth)
	for range depth {
		buf := wire.GetBuf(4096)
		ops <- &client.Op{Kind: kind, Len: 4096, Data: buf.B, Owner: buf, Done: func(op *client.Op, _ *wire.Batch) {
			if op.Err != nil {
				b.Error(op.Err)
			}
			ops <- op
		}}
	}
	rnd := rand.New(rand.NewPCG(1, 2))
	b.ReportAllocs()
	b.SetBytes(4096)
	began := cpuTime()
	for b.Loop() {
		var op *client.Op
		select {
		case op = <-ops:
		default:
			batch.End()
			op = <-ops
		}
		op.Off = uint64(rnd.IntN(256<<20/4096)) * 4096
		d.Submit(op, &batch)
	}
	batch.End()
	for range depth {
		<-ops
	}
	b.ReportMetric(float64(cpuTime()-began)/float64(b.N), "cpu-ns/op")
}

// cpuTime is what this process has used, in nanoseconds.
func cpuTime() int64 {
	var r syscall.Rusage
	syscall.Getrusage(syscall.RUSAGE_SELF, &r)
	return r.Utime.Nano() + r.Stime.Nano()
}

func BenchmarkRandomRead4K(b *testing.B)     { benchmark(b, wire.KindRead, 3) }
func BenchmarkRandomWrite4K(b *testing.B)    { benchmark(b, wire.KindWrite, 3) }
func BenchmarkRandomWrite4KOne(b *testing.B) { benchmark(b, wire.KindWrite, 1) }
