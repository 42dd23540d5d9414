package simulation

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/nvme/initiator"
	"github.com/sheepdog-go/sheepdog/tests/seeded"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

var nvmeSeeds = flag.Int("sim.nvme", 2, "how many seeds of TestNVMeHosts")

// TestNVMeHosts has one or two hosts, which fail over as Linux does, write one export during the
// faults of nvmefaults_test.go. No request may fail, and the history of each block must be
// linearizable. A write and its retries count as one request, none of which may take effect after
// its answer, and each answer counts as flushed.
// -sim.seed, -sim.repeat and -sim.first choose its seeds too.
func TestNVMeHosts(t *testing.T) {
	seeded.Each(t, seeds(*nvmeSeeds), func(t *testing.T, seed uint64) {
		r := rand.New(rand.NewPCG(seed, 64))
		o := world.Options{NVMe: true, Seed: seed, Nodes: 3 + r.IntN(3), Groups: 8, LoseUnsynced: r.IntN(2) == 0}
		world.Run(t, o, func(t *testing.T, w *world.World) {
			f := &fabric{World: w, t: t, r: r, faults: seeded.Urn[nvmeFault]{Seed: seed}}
			for _, k := range nvmeFaults {
				f.faults.Add(k.name, k.weight, k)
			}
			defer f.explain()
			f.live()
		})
	})
}

const (
	exportName   = "db"
	exportBlocks = 6 // two in each of three objects
	exportFaults = 10
	// nvmePatience is how long hosts may wait once all is repaired. They give a silent queue 30 s,
	// and reconnect after 10 s.
	nvmePatience = 2 * time.Minute
)

func blockOffset(i int) uint64 { return uint64(i/2)*client.ObjectSize + uint64(i%2)*client.BlockSize }

// fabric is one run of TestNVMeHosts.
type fabric struct {
	*world.World
	t      *testing.T
	r      *rand.Rand // only the driver uses it
	faults seeded.Urn[nvmeFault]

	export manage.Export
	hosts  []*nvmeHost
	clock  atomic.Int64 // orders the calls and returns of requests; it also makes values unique

	mu      sync.Mutex
	events  []string
	history [exportBlocks][]porcupine.Operation
}

// nvmeHost is one life of a host, from its grant to its end.
type nvmeHost struct {
	*world.NVMeHost
	links   *links
	disk    *initiator.Disk
	stop    atomic.Bool
	workers sync.WaitGroup
	done    atomic.Int64 // requests

	fenced atomic.Bool // it is being revoked, so requests may fail
	// revoked is closed, and revokedAt set, when the revocation has returned.
	revoked   chan struct{}
	revokedAt int64
	regranted atomic.Bool // it has a later grant, and still the device of this one
}

// blockOp is a request to one block. An attempt, and a write whose host was revoked, may have
// happened or not.
type blockOp struct {
	write, maybe bool
	value        uint64
}

var blockModel = (&porcupine.NondeterministicModel{
	Init: func() []any { return []any{uint64(0)} },
	Step: func(value, in, _ any) []any {
		switch op := in.(blockOp); {
		case op.maybe:
			return []any{value, op.value}
		case op.write || op.value == value:
			return []any{op.value}
		}
		return nil
	},
	Equal: func(a, b any) bool { return a == b },
}).ToModel()

func (f *fabric) event(format string, args ...any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.events = append(f.events, fmt.Sprintf("%8v %d ", f.Now().Round(time.Millisecond), f.clock.Load())+fmt.Sprintf(format, args...))
}

func (f *fabric) explain() {
	if f.t.Failed() {
		f.t.Log(strings.Join(f.events, "\n"))
	}
}

func (f *fabric) live() {
	f.Create(exportName, 1<<30)
	f.Snapshot(exportName, "empty")
	defer func() {
		for _, h := range f.hosts {
			h.end()
		}
	}()
	for n := range 1 + f.r.IntN(2) {
		f.hosts = append(f.hosts, f.startHost(n+1))
	}
	for range exportFaults {
		if f.r.IntN(3) > 0 { // otherwise the next fault meets a cluster that is recovering
			f.settle()
		}
		f.fault()
	}
	f.Pass(10 * time.Second) // a keep-alive that was late ends its controller after the fault
	f.settle()
	sessions := f.Map().NextSess
	if f.Pass(6 * time.Second); f.Map().NextSess != sessions {
		f.t.Error("NV8: the export moves although all links are stable")
	}
	for _, h := range f.hosts {
		h.stop.Store(true)
		h.workers.Wait()
	}
	f.Blackout() // NV5
	for i := range exportBlocks {
		f.request(f.hosts[0], i, i+1, blockOp{})
	}
	f.judge()
}

// settle waits until all copies are in sync, all paths are back, and every host makes progress.
func (f *fabric) settle() {
	f.Until(nvmePatience, "the cluster is whole and all hosts have all paths", func() bool {
		return f.WholeNow() && !slices.ContainsFunc(f.hosts, func(h *nvmeHost) bool {
			return slices.Contains(h.disk.Controllers(), nil) || slices.Contains(f.Map().ExportOf(f.Map().Working(exportName)).Host(h.NQN).Paths[:], false)
		})
	})
	for _, h := range f.hosts {
		done := h.done.Load()
		f.Until(nvmePatience, h.Name+" makes progress", func() bool { return h.done.Load() > done+2 })
	}
}

func (f *fabric) startHost(n int) *nvmeHost {
	h := &nvmeHost{NVMeHost: f.NVMeHost(n), revoked: make(chan struct{})}
	f.export = h.Grant(exportName, "")
	cfg := h.Config(f.export)
	h.links = &links{dial: cfg.Dial, conns: map[string][]*link{}}
	cfg.Dial, cfg.Queues, cfg.IgnoreANA = h.links.Dial, 1+f.r.IntN(2), f.r.IntN(4) == 0
	if f.r.IntN(2) == 0 { // it gives up a controller that the portal still has
		cfg.IOTimeout, cfg.Reconnect = time.Duration(500+f.r.IntN(1500))*time.Millisecond, time.Second
	}
	if cfg.IgnoreANA && cfg.IOTimeout > 0 { // a new controller may hold its requests for 2 s
		cfg.IOTimeout += 2 * time.Second
	}
	f.event("%s connects: %d queues, ignores ANA: %v, I/O timeout %v", h.Name, cfg.Queues, cfg.IgnoreANA, cfg.IOTimeout)
	h.disk = initiator.Open(cfg, world.Portals(f.export)...)
	for range 3 {
		r := rand.New(rand.NewPCG(f.r.Uint64(), 0))
		h.workers.Go(func() { f.work(h, r) })
	}
	return h
}

func (h *nvmeHost) end() {
	h.stop.Store(true)
	if !h.fenced.Swap(true) {
		close(h.revoked)
	}
	h.disk.Close()
	h.workers.Wait()
}

func (f *fabric) work(h *nvmeHost, r *rand.Rand) {
	for ok := true; ok && !h.stop.Load(); time.Sleep(time.Duration(r.IntN(300)) * time.Millisecond) {
		switch i, kind := r.IntN(exportBlocks), r.IntN(20); {
		case kind == 0:
			ok = f.request(h, i, i+1+r.IntN(exportBlocks-i), blockOp{write: true})
		case kind < 8:
			ok = f.request(h, i, i+1, blockOp{write: true, value: uint64(f.clock.Add(1))})
		default:
			ok = f.request(h, i, i+1, blockOp{})
		}
	}
}

// request reads or writes a block, or zeroes the blocks [first, last), and records that.
func (f *fabric) request(h *nvmeHost, first, last int, op blockOp) (ok bool) {
	ctx, cancel := context.WithTimeout(f.Ctx, 10*nvmePatience)
	defer cancel()
	filled := func() []byte { return bytes.Repeat(binary.BigEndian.AppendUint64(nil, op.value), client.BlockSize/8) }
	data, off, call := filled(), blockOffset(first), f.clock.Add(1)
	var err error
	late := h.regranted.Load()
	switch {
	case !op.write:
		err = h.disk.Read(ctx, data, off)
		if op.value = binary.BigEndian.Uint64(data); err == nil && !bytes.Equal(data, filled()) {
			f.t.Errorf("%s reads a torn block %d", h.Name, first)
		}
	case op.value == 0:
		err = h.disk.Zero(ctx, off, blockOffset(last-1)+client.BlockSize-off)
	default:
		err = h.disk.Write(ctx, data, off)
	}
	ret := f.clock.Add(1)
	switch {
	case err != nil && !h.fenced.Load():
		f.t.Errorf("NV6: at %v a request of %s fails: %v", f.Now(), h.Name, err)
		return false
	case err == nil && late:
		f.t.Errorf("NV10: at %v a request of %s is served on the device of a grant that has ended", f.Now(), h.Name)
		return false
	case err != nil:
		<-h.revoked
		if ret, op.maybe = h.revokedAt, true; !op.write || call > ret { // NV9: it has no effect after that
			return false
		}
	}
	h.done.Add(1)
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := first; i < last; i++ {
		f.history[i] = append(f.history[i], porcupine.Operation{Input: op, Call: call, Return: ret})
		// Each attempt of a write may take effect, as long as it is not answered. That shows only
		// if other requests come in between.
		if op.write && ret-call > 4 {
			attempt := porcupine.Operation{Input: blockOp{true, true, op.value}, Call: call, Return: ret}
			f.history[i] = append(f.history[i], attempt, attempt)
		}
	}
	return err == nil
}

// judge checks each block's history, and prints the requests around the first that does not fit.
func (f *fabric) judge() {
	for i, ops := range f.history {
		if porcupine.CheckOperations(blockModel, ops) {
			continue
		}
		slices.SortFunc(ops, func(a, b porcupine.Operation) int { return cmp.Compare(a.Call, b.Call) })
		writesAndReads := func(n int) []porcupine.Operation { // a read may see a write that began later
			return append(slices.Clone(ops[:n]), slices.DeleteFunc(slices.Clone(ops[n:]), func(o porcupine.Operation) bool { return !o.Input.(blockOp).write })...)
		}
		n := 1
		for porcupine.CheckOperations(blockModel, writesAndReads(n)) {
			n++
		}
		text := ""
		for _, o := range ops[max(0, n-12):n] {
			text += fmt.Sprintf("\n    %d to %d: %+v", o.Call, o.Return, o.Input)
		}
		f.t.Errorf("no order explains the history of block %d, which ends with:%s", i, text)
	}
}
