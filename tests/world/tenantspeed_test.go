package world

import (
	"bytes"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// These tests count requests in virtual time, so they do not depend on the machine's speed.

// writeAtDepth writes blocks to a VDI at some depth, for d. It adds what was written in time to n.
func writeAtDepth(t *testing.T, wg *sync.WaitGroup, disk *Disk, depth int, d time.Duration, n *atomic.Int64) {
	until := time.Now().Add(d)
	for i := range depth {
		wg.Go(func() {
			for block := make([]byte, 4096); time.Now().Before(until); {
				block[0] = 1
				if err := disk.Do(&client.Op{Kind: wire.KindWrite, Off: uint64(i) * 4096, Len: 4096, Data: block}); err != nil {
					t.Error(err)
					return
				}
				if time.Now().Before(until) {
					n.Add(1)
				}
			}
		})
	}
}

// withoutCeilings shows a client no limits, as if it were changed to ignore them.
type withoutCeilings struct{ client.Maps }

func (x withoutCeilings) Map() *state.Map {
	m := *x.Maps.Map()
	m.Tenants = nil
	return &m
}

func TestNodesHoldAClientToItsCeiling(t *testing.T) {
	Run(t, Options{Secure: true, Nodes: 1, Groups: 4}, func(t *testing.T, w *World) {
		acme := w.addTenant("acme", state.Quota{})
		must(w.Machine(0).Admin().SetQuota(w.Ctx, manage.QuotaRequest{Name: "acme", Terms: &manage.Terms{Ceilings: map[string]string{"iops": "40"}}}))
		p := acme.program()
		cheat := must(client.New(client.Config{Maps: withoutCeilings{p.watcher}, Net: acme, Propose: p.watcher.Propose, Latest: p.watcher.Latest,
			ID: state.ClientOf(acme.user, "2"), Logger: w.log("cheat")}))
		defer cheat.Close()
		// The node adds a quarter, and a second's burst.
		for i, c := range []struct {
			*client.Client
			least, most int64
		}{{p.Client, 195, 210}, {w.Machine(0).Gateway(), 195, 210}, {cheat, 250, 310}} {
			name := fmt.Sprint("acme.vm", i)
			w.Create(name, 1<<20)
			var wg sync.WaitGroup
			var n atomic.Int64
			disk := w.Open(c.Client, name)
			must(disk.WriteAt([]byte{1}, 0)) // the first request may find the node's map behind
			w.Pass(5 * time.Second)
			retries := c.Stats.Retries.Load()
			writeAtDepth(t, &wg, disk, 8, 5*time.Second, &n)
			wg.Wait()
			if t.Logf("client %d: %d writes in 5 s", i, n.Load()); n.Load() < c.least || n.Load() > c.most {
				t.Errorf("want %d to %d", c.least, c.most)
			}
			if c.Client != cheat && c.Stats.Retries.Load() > retries {
				t.Error("a node has refused a client that keeps to the ceiling")
			}
			disk.Close()
		}
	})
}

func TestTenantsTakeTurns(t *testing.T) {
	const run = 5 * time.Millisecond // the network's latency bounds the writes
	Run(t, Options{Secure: true, Nodes: 2, Groups: 1}, func(t *testing.T, w *World) {
		disks := map[string][]*Disk{}
		for name, count := range map[string]int{"acme": 4, "bolt": 1} {
			w.addTenant(name, state.Quota{})
			for i := range count {
				w.Create(fmt.Sprint(name, ".vm", i), 1<<20)
				// One of the gateways is the primary's own, and the other needs a connection.
				disks[name] = append(disks[name], w.Machine(i%2).Disk(fmt.Sprint(name, ".vm", i)))
			}
		}
		writes := func(boltDepth int) (acme, bolt int64) {
			w.Pass(2 * time.Second)
			var wg sync.WaitGroup
			var a, b atomic.Int64
			writeAtDepth(t, &wg, disks["bolt"][0], boltDepth, run, &b)
			for _, d := range disks["acme"] {
				writeAtDepth(t, &wg, d, 16, run, &a)
			}
			wg.Wait()
			return a.Load(), b.Load()
		}
		writes(1) // the connections are made
		acme, bolt := writes(16)
		writes(0) // the node learns that bolt has left
		alone, _ := writes(0)
		if t.Logf("together %d and %d writes, alone %d", acme, bolt, alone); acme == 0 || acme > bolt*5/4 || bolt > acme*5/4 || alone < 3*acme {
			t.Error("tenants must get equal shares, and one that is alone must not wait")
		}
	})
}

func TestATenantsCommandsHaveARate(t *testing.T) {
	Run(t, Options{Secure: true, Nodes: 1, Groups: 4}, func(t *testing.T, w *World) {
		acme, bolt := w.addTenant("acme", state.Quota{}), w.addTenant("bolt", state.Quota{})
		w.Create("acme.vm", 1<<20)
		w.Create("bolt.vm", 1<<20)
		send := func(c *manage.Client, name string) error {
			_, err := c.Do(w.Ctx, state.Command{SetVDI: &state.SetVDI{Name: name}})
			return err
		}
		own, p, began := acme.admin(w.Machine(0)), acme.program(), time.Now()
		for range 240 {
			if err := send(own, "acme.vm"); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(began); took < 1900*time.Millisecond || took > 2500*time.Millisecond {
			t.Errorf("40 commands beyond the burst took %v", took)
		}
		var wg sync.WaitGroup
		var refused atomic.Int64
		for range 50 {
			wg.Go(func() {
				if err := send(own, "acme.vm"); errors.Is(err, syscall.EBUSY) {
					refused.Add(1)
				} else if err != nil {
					t.Error(err)
				}
			})
		}
		time.Sleep(100 * time.Millisecond)
		began = time.Now()
		p.Disk("acme.vm")
		if err := send(bolt.admin(w.Machine(0)), "bolt.vm"); err != nil || time.Since(began) > 500*time.Millisecond {
			t.Errorf("a guest and another tenant took %v: %v", time.Since(began), err)
		}
		if wg.Wait(); refused.Load() == 0 {
			t.Error("all of a flood of commands was accepted")
		}
	})
}

// Requests wait for their turns while a snapshot parks others, and while a primary dies.
func TestTurnsSurviveFailures(t *testing.T) {
	Run(t, Options{Secure: true, Groups: 2}, func(t *testing.T, w *World) {
		var wg sync.WaitGroup
		var disks []*Disk
		const depth, rounds = 32, 8
		for _, name := range []string{"acme", "bolt"} {
			w.Create(name+".vm", 1<<20)
			disks = append(disks, w.addTenant(name, state.Quota{}).program().Disk(name+".vm"))
		}
		for round := range byte(rounds) {
			for _, d := range disks {
				for i := range uint64(depth) {
					wg.Go(func() {
						if err := d.Do(&client.Op{Kind: wire.KindWrite, Off: i * 4096, Len: 4096, Data: bytes.Repeat([]byte{round + 1}, 4096)}); err != nil {
							t.Error(err)
						}
					})
				}
			}
			switch round {
			case 2:
				w.Snapshot("acme.vm", "s")
			case 5:
				time.Sleep(150 * time.Microsecond)
				m := w.Map()
				primary := m.Node(m.Group(m.GroupFor(m.Working("acme.vm"), 0)).Primary.Node)
				for _, machine := range w.Machines() {
					if machine.Host+Port == primary.Addr {
						machine.Kill()
						defer machine.Start()
					}
				}
			}
			wg.Wait()
			for _, d := range disks {
				d.Holds(bytes.Repeat([]byte{round + 1}, depth*4096), 0, fmt.Sprint("after round ", round))
			}
		}
	})
}

func TestALargeTrimIsOneRequest(t *testing.T) {
	Run(t, Options{Secure: true, Nodes: 1, Groups: 4}, func(t *testing.T, w *World) {
		acme := w.addTenant("acme", state.Quota{})
		const objects = 64
		w.Create("acme.vm", objects*client.ObjectSize)
		p := acme.program()
		d := p.Disk("acme.vm")
		for i := range int64(objects) {
			must(d.WriteAt([]byte{1}, i*client.ObjectSize))
		}
		must(w.Machine(0).Admin().SetQuota(w.Ctx, manage.QuotaRequest{Name: "acme", Terms: &manage.Terms{Ceilings: map[string]string{"iops": "10"}}}))
		began := time.Now()
		if err := d.Do(&client.Op{Kind: wire.KindTrim, Len: objects * client.ObjectSize}); err != nil || time.Since(began) > time.Second {
			t.Errorf("the trim took %v: %v", time.Since(began), err)
		}
	})
}
