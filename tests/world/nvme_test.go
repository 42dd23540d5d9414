package world

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/internal/nvme"
	"github.com/sheepdog-go/sheepdog/internal/nvme/initiator"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
)

// namespace is an export as one host has it.
type namespace struct {
	*initiator.Disk
	w    *World
	host *NVMeHost
	x    manage.Export
}

// connect grants db to host n, which connects to these machines, or to all portals.
func connect(w *World, n int, through ...*Machine) *namespace {
	h := w.NVMeHost(n)
	x := h.Grant("db", "")
	addrs := Portals(x)
	if len(through) > 0 {
		addrs = nil
	}
	for _, m := range through {
		addrs = append(addrs, m.Portal())
	}
	return h.open(x, h.Config(x), addrs...)
}

func (h *NVMeHost) open(x manage.Export, cfg initiator.Config, addrs ...string) *namespace {
	w := h.w
	d := &namespace{initiator.Open(cfg, addrs...), w, h, x}
	w.wg.Go(func() {
		<-w.Ctx.Done()
		d.Close()
	})
	return d
}

func (d *namespace) awaitPaths(n int) {
	d.w.T.Helper()
	d.w.Until(time.Minute, fmt.Sprintf("%s has %d paths", d.host.Name, n), func() bool {
		_, h := d.w.Map().GrantOf(d.x.NQN, d.host.NQN)
		return h != nil && len(slices.DeleteFunc(slices.Clone(h.Paths[:]), func(has bool) bool { return !has })) == n
	})
}

func (d *namespace) write(within time.Duration, off uint64, value byte) error {
	ctx, cancel := context.WithTimeout(d.w.Ctx, within)
	defer cancel()
	return d.Write(ctx, bytes.Repeat([]byte{value}, 4096), off)
}

// begin starts a write, and returns where its outcome arrives.
func (d *namespace) begin(off uint64, value byte) <-chan error {
	done := make(chan error, 1)
	go func() { done <- d.write(time.Minute, off, value) }()
	return done
}

// works writes a block and reads it back, both in the time given.
func (d *namespace) works(within time.Duration, value byte, when string) {
	d.w.T.Helper()
	ctx, cancel := context.WithTimeout(d.w.Ctx, within)
	defer cancel()
	got := make([]byte, 4096)
	if err := errors.Join(d.write(within, 0, value), d.Read(ctx, got, 0)); err != nil || got[4095] != value {
		d.w.T.Fatalf("%s: %s reads %d for %d: %v", when, d.host.Name, got[4095], value, err)
	}
}

func finding(w *World, code health.Code) *health.Finding {
	status, _ := w.Machine(0).Admin().Status(w.Ctx)
	if i := slices.IndexFunc(status.Findings, func(f health.Finding) bool { return f.Code == code }); i >= 0 {
		return &status.Findings[i]
	}
	return nil
}

// The times are virtual. They allow for an election, since the holder may be raft's leader.
func TestExportsFailOver(t *testing.T) {
	Run(t, Options{NVMe: true}, func(t *testing.T, w *World) {
		w.Create("db", 64<<20)
		d := connect(w, 1)
		maintenance := func(m *Machine) manage.MaintenanceRequest {
			return manage.MaintenanceRequest{Node: m.Host + Port}
		}
		for i, step := range []struct {
			name          string
			within        time.Duration
			cause, repair func(m *Machine)
		}{
			{"a move", time.Second, func(m *Machine) {
				if _, err := m.Admin().MoveExport(w.Ctx, manage.MoveExportRequest{Name: "db", Node: w.Others(m)[0].Host + Port}); err != nil {
					t.Fatal(err)
				}
			}, func(*Machine) {}},
			{"maintenance", time.Second, func(m *Machine) {
				if _, err := m.Admin().StartMaintenance(w.Ctx, maintenance(m)); err != nil {
					t.Fatal(err)
				}
			}, func(m *Machine) { m.Admin().EndMaintenance(w.Ctx, manage.NodeRequest{Node: m.Host + Port}) }},
			{"a stop", time.Second, func(m *Machine) { m.Stop() }, (*Machine).Start},
			{"a kill", 3 * time.Second, (*Machine).Kill, (*Machine).Start},
			{"isolation", 6 * time.Second, (*Machine).Isolate, func(*Machine) { w.Net.HealAll() }},
			{"a pause", 9 * time.Second, (*Machine).Pause, (*Machine).Resume},
			{"a silent link", 9 * time.Second, func(m *Machine) { w.Net.Cut(d.host.Name, m.Host) }, func(*Machine) { w.Net.HealAll() }},
		} {
			d.awaitPaths(3)
			d.works(time.Minute, 1, "before "+step.name)
			old := w.Holder("db")
			step.cause(old)
			d.works(step.within, byte(2+i), "after "+step.name)
			next := w.Holder("db")
			step.repair(old)
			w.Whole()
			if d.awaitPaths(3); next == old || w.Holder("db") != next {
				t.Fatalf("after %s the export has not moved once", step.name)
			}
		}
	})
}

func TestNV2ATurnBeginsAfterTheBarrier(t *testing.T) {
	var late atomic.Pointer[string]
	o := Options{NVMe: true, Intercept: func(m *Message) Fate {
		if host := late.Load(); host != nil && m.Kind == wire.KindFlush && !m.Answer && m.To == *host {
			return Fate(2 * time.Second)
		}
		return Arrives
	}}
	Run(t, o, func(t *testing.T, w *World) {
		w.Create("db", 1<<30)
		m, holder, object := w.Map(), w.Machine(0), uint32(0)
		for m.Group(m.GroupFor(m.Working("db"), object)).Primary != holder.Node().Self() {
			object++
		}
		late.Store(&w.Machine(1).Host)
		done := connect(w, 1, holder).begin(uint64(object)*client.ObjectSize, 1)
		if w.Pass(time.Second); len(done) > 0 {
			t.Fatal("a write is done although a primary may not know the session yet")
		}
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	})
}

func TestNV2SessionsShareTheirBarriers(t *testing.T) {
	const exports, groups = 8, 128
	var flushes atomic.Int64
	var late atomic.Int64
	o := Options{NVMe: true, Groups: groups, Intercept: func(m *Message) Fate {
		if m.Kind == wire.KindFlush && !m.Answer {
			flushes.Add(1)
			return Fate(late.Load())
		}
		return Arrives
	}}
	Run(t, o, func(t *testing.T, w *World) {
		h := w.NVMeHost(1)
		var all []manage.Export
		for i := range exports {
			w.Create(fmt.Sprint("db", i), 100<<30)
			all = append(all, h.Grant(fmt.Sprint("db", i), ""))
		}
		late.Store(int64(200 * time.Millisecond))
		for round := range 2 { // the barriers of the first do not count for the second
			flushes.Store(0)
			var writes []<-chan error
			var disks []*namespace
			for _, x := range all {
				d := &namespace{initiator.Open(h.Config(x), w.Machine(0).Portal()), w, h, x}
				disks, writes = append(disks, d), append(writes, d.begin(0, 1))
			}
			w.Pass(150 * time.Millisecond)
			for i, done := range writes {
				if len(done) > 0 {
					t.Errorf("round %d: export %d is written before any barrier has passed", round, i)
				}
			}
			for i, done := range writes {
				if err := errors.Join(<-done, disks[i].Close()); err != nil {
					t.Error(err)
				}
			}
			if n := flushes.Load(); n > 3*groups {
				t.Errorf("round %d: %d flushes for %d groups", round, n, groups)
			}
			w.Until(time.Minute, "the sessions end", func() bool { return len(w.Map().Sessions) == 0 })
		}
	})
}

func TestNV6ALostSessionIsAPathError(t *testing.T) {
	Run(t, Options{NVMe: true}, func(t *testing.T, w *World) {
		w.Create("db", 64<<20)
		d := connect(w, 1)
		d.works(time.Minute, 1, "at first")
		w.Propose(&state.Command{Unlock: &state.Unlock{Name: "db"}})
		w.Pass(10 * time.Millisecond)
		d.works(time.Second, 2, "after an unlock")
	})
}

func TestNV6ANodeWithoutALeaseSaysTryAgain(t *testing.T) {
	Run(t, Options{NVMe: true}, func(t *testing.T, w *World) {
		w.Create("db", 64<<20)
		first, second, away := w.NVMeHost(1), w.NVMeHost(2), w.Machine(2)
		x := first.Grant("db", "")
		away.Isolate()
		w.Pass(5 * time.Second)
		if _, err := w.Machine(0).Admin().GrantHost(w.Ctx, manage.GrantHostRequest{Name: "db", Host: second.NQN, Also: true}); err != nil {
			t.Fatal(err)
		}
		for _, h := range []*NVMeHost{first, second} {
			c, err := initiator.Connect(w.Ctx, h.Config(x), away.Portal())
			if err == nil {
				c.Close()
			}
			if !errors.Is(err, syscall.EAGAIN) {
				t.Errorf("%s connects by an old map: %v", h.Name, err)
			}
		}
	})
}

func TestNV8HostsWithoutACommonPortal(t *testing.T) {
	Run(t, Options{NVMe: true}, func(t *testing.T, w *World) {
		w.Create("db", 64<<20)
		source, n := connect(w, 1), w.Machines()
		source.awaitPaths(3)
		if _, err := n[0].Admin().MoveExport(w.Ctx, manage.MoveExportRequest{Name: "db", Node: n[0].Host + Port}); err != nil {
			t.Fatal(err)
		}
		w.Net.Cut(source.host.Name, n[1].Host)
		source.awaitPaths(2)
		sessions := w.Map().NextSess
		target := connect(w, 2, n[1])
		waiting := target.begin(4096, 1)
		w.Pass(20 * time.Second)
		if source.works(time.Second, 2, "beside a host that waits"); w.Map().NextSess != sessions || len(waiting) > 0 {
			t.Fatal("the export has moved on a tie")
		}
		for code, host := range map[health.Code]string{health.NVMeUnserved: target.host.NQN, health.NVMePathLost: source.host.NQN} {
			if f := finding(w, code); f == nil || !strings.Contains(f.Text, host) || !slices.Equal(f.VDIs, []string{"db"}) || len(f.Remedies) == 0 {
				t.Errorf("%s: %+v", code, f)
			}
		}
		if c, err := n[0].Admin().OKToStop(w.Ctx, manage.StopRequest{Nodes: n[1].Host + Port}); c.OK || !strings.Contains(fmt.Sprint(c.Reasons), target.host.NQN) {
			t.Errorf("stop the only path of a host: %+v, %v", c, err)
		}

		w.Net.HealAll()
		source.awaitPaths(3)
		if w.Pass(time.Second); w.Holder("db") != n[0] {
			t.Error("a holder with a host has yielded at once")
		}
		if err := <-waiting; err != nil || w.Holder("db") != n[1] || w.Map().NextSess != sessions+1 {
			t.Fatalf("the export has not moved once, to the common portal: %v", err)
		}
		source.works(time.Second, 3, "at the common portal")
		w.Until(time.Minute, "the findings end", func() bool { return finding(w, health.NVMeUnserved) == nil && finding(w, health.NVMePathLost) == nil })
	})
}

func TestNV9RevokeWaitsForTheHostsWrites(t *testing.T) {
	var slow atomic.Bool
	o := Options{NVMe: true, Intercept: func(m *Message) Fate {
		if slow.Load() && m.Kind == wire.KindWrite && !m.Answer {
			return Fate(2 * time.Second)
		}
		return Arrives
	}}
	Run(t, o, func(t *testing.T, w *World) {
		w.Create("db", 64<<20)
		m := w.Map()
		holder := w.Machines()[slices.IndexFunc(w.Machines(), func(x *Machine) bool {
			return x.Node().Self() != m.Group(m.GroupFor(m.Working("db"), 0)).Primary
		})]
		fenced, other := connect(w, 1, holder), connect(w, 2, holder)
		fenced.works(time.Minute, 1, "at first")
		other.works(time.Minute, 2, "at first")
		slow.Store(true)
		late := fenced.begin(0, 3)
		w.Pass(10 * time.Millisecond)
		slow.Store(false)
		r, err := holder.Admin().RevokeHost(w.Ctx, manage.RevokeHostRequest{Name: "db", Host: fenced.host.NQN})
		if err != nil || !r.Granted || w.Map().Export(fenced.x.UUID).Host(fenced.host.NQN) != nil {
			t.Fatalf("revoke: %+v, %v, and the map has %+v", r, err, w.Map().Export(fenced.x.UUID))
		}
		reader, err := w.TryOpenWith(w.Machine(0).Gateway(), "db", client.OpenOptions{ReadOnly: true})
		if err != nil {
			t.Fatal(err)
		}
		defer reader.Close()
		before := make([]byte, 4096)
		if err := reader.Do(&client.Op{Kind: wire.KindRead, Len: 4096, Data: before}); err != nil {
			t.Fatal(err)
		}
		w.Pass(3 * time.Second)
		reader.Holds(before, 0, "after the revocation")
		if err := <-late; !errors.Is(err, fs.ErrPermission) {
			t.Errorf("the revoked host's write: %v", err)
		}
	})
}

func TestNV9AHostIsReportedBeforeItsTurn(t *testing.T) {
	var mute atomic.Pointer[string]
	o := Options{NVMe: true, Intercept: func(m *Message) Fate {
		if host := mute.Load(); host != nil && m.Kind == wire.KindPropose && m.From == *host {
			return Fate(time.Second)
		}
		return Arrives
	}}
	Run(t, o, func(t *testing.T, w *World) {
		w.Create("db", 64<<20)
		holder := w.Others(w.Leader(), w.Machine(0))[0]
		connect(w, 1, holder).works(time.Minute, 1, "at first")
		mute.Store(&holder.Host)
		second := connect(w, 2, holder)
		second.works(time.Minute, 2, "a second host")
		if !w.Map().Export(second.x.UUID).Host(second.host.NQN).Connected() {
			t.Error("a host writes, and a revocation would not wait for it")
		}
	})
}

func TestExportsMeetFullDrives(t *testing.T) {
	Run(t, Options{NVMe: true}, func(t *testing.T, w *World) {
		w.Create("db", 1<<30)
		d := connect(w, 1)
		d.works(time.Minute, 1, "at first")
		for _, m := range w.Machines() {
			m.FS().SetCapacity(1, 0)
		}
		w.Pass(time.Second)
		var err error
		for object := uint64(1); object < 100 && !errors.Is(err, syscall.ENOSPC); object++ {
			err = d.write(time.Minute, object*client.ObjectSize, 2)
		}
		if !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("a write to full drives: %v", err)
		}
		for _, m := range w.Machines() {
			m.FS().SetCapacity(0, 0)
		}
		w.Pass(5 * time.Second)
		d.works(time.Minute, 3, "with space again")
	})
}

func TestEncryptedExport(t *testing.T) {
	key := crypt.NewDataKey()
	wrapper, err := crypt.ParseKey([]byte(strings.Repeat("0123456789abcdef", 4)))
	if err != nil {
		t.Fatal(err)
	}
	o := Options{NVMe: true, Setup: func(m *Machine, o *daemon.Options) {
		if m.Host == "n1" {
			o.Keys = key
		}
	}}
	Run(t, o, func(t *testing.T, w *World) {
		w.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: "db", Size: 64 << 20, Encryption: wrapper.Wrap(key)}})
		d := connect(w, 1)
		d.works(time.Minute, 7, "with one key")
		w.Until(time.Minute, "the portals without the key are a finding", func() bool { return finding(w, health.NVMePortal) != nil })
		if d.awaitPaths(1); w.Holder("db") != w.Machine(1) {
			t.Error("a portal without the key is the holder")
		}
		stored, err := w.TryOpenWith(w.Machine(0).Gateway(), "db", client.OpenOptions{ReadOnly: true, Ciphertext: true})
		if err != nil {
			t.Fatal(err)
		}
		defer stored.Close()
		want := bytes.Repeat([]byte{7}, 4096)
		key.Encrypt(want, 0)
		stored.Holds(want, 0, "as it is stored")
	})
}

func TestHostsOfASecureClusterAuthenticate(t *testing.T) {
	Run(t, Options{NVMe: true, Secure: true, Nodes: 4}, func(t *testing.T, w *World) {
		w.Create("db", 64<<20)
		h, admin := w.NVMeHost(1), w.Machine(0).Admin()
		x := h.Grant("db", "")
		connects := func(s manage.HostSecrets, want bool, when string) {
			t.Helper()
			cfg := h.Config(x)
			cfg.HostSecret, _ = nvme.ParseSecret(s.HostSecret)
			cfg.TargetSecret, _ = nvme.ParseSecret(s.ControllerSecret)
			for _, addr := range Portals(x) {
				c, err := initiator.Connect(w.Ctx, cfg, addr)
				if err == nil {
					c.Close()
				}
				if want != (err == nil) {
					t.Fatalf("%s, at %s: %v", when, addr, err)
				}
			}
		}
		secrets := func(op func(context.Context, manage.HostRequest) (manage.HostSecrets, error), host string) manage.HostSecrets {
			t.Helper()
			s, err := op(w.Ctx, manage.HostRequest{Host: host})
			if err != nil {
				t.Fatal(err)
			}
			return s
		}
		first := secrets(admin.HostSecrets, h.NQN)
		connects(manage.HostSecrets{}, false, "without a secret")
		connects(secrets(admin.HostSecrets, h.NQN+"x"), false, "with another host's")
		connects(first, true, "with its own")
		second := secrets(admin.RenewHostSecret, h.NQN)
		if _, err := admin.EndOldSecretsOf(w.Ctx, manage.HostRequest{Host: h.NQN}); err != nil {
			t.Fatal(err)
		}
		w.Pass(time.Second)
		connects(first, false, "with secrets that were ended")

		gone, secret := w.Machine(3), w.Map().Trust.Secret.ID
		id := gone.Node().Self().Node
		gone.Scrap()
		w.Until(time.Minute, "the node is down", func() bool { return w.Map().Node(id).Ended && w.Leader() != nil })
		w.Propose(&state.Command{NodeOut: &state.NodeOut{Node: id, Remove: true}})
		w.Until(time.Minute, "the cluster has a new secret", func() bool { return w.Map().Trust.Secret.ID != secret })
		w.Pass(5 * time.Second)
		if x = h.Grant("db", ""); len(x.Portals) != 3 || slices.Contains(Portals(x), gone.Portal()) {
			t.Errorf("the portals after a removal: %+v", x.Portals)
		}
		connects(second, true, "after the cluster's secret was replaced")
		exposed := func() bool { return strings.Contains(fmt.Sprint(finding(w, health.SecurityWeak)), "NVMe") }
		w.Until(time.Minute, "the removed node's knowledge is a finding", exposed)
		if _, err := admin.RenewHostSecrets(w.Ctx, struct{}{}); err != nil {
			t.Fatal(err)
		}
		w.Pass(time.Second)
		connects(second, true, "after all secrets were replaced")
		if _, err := admin.EndOldSecrets(w.Ctx, struct{}{}); err != nil {
			t.Fatal(err)
		}
		w.Pass(time.Second)
		connects(second, false, "after all old secrets were ended")
		connects(secrets(admin.HostSecrets, h.NQN), true, "with the newest")
		w.Until(time.Minute, "that finding ends", func() bool { return !exposed() })
	})
}

func TestRollbackOfAnExportIsRefusedBeforeItsQuestion(t *testing.T) {
	Run(t, Options{NVMe: true}, func(t *testing.T, w *World) {
		w.Create("db", 64<<20)
		w.Snapshot("db", "one")
		back := manage.RollbackRequest{Name: "db", Snapshot: "one"}
		if _, err := w.Leader().Admin().RollBack(w.Ctx, back); err != nil {
			t.Fatal(err)
		}
		w.NVMeHost(1).Grant("db", "")
		a := w.Leader().Admin().Observed(manage.Observer{Confirm: func(manage.Notice) error { return errors.New("it asks") }})
		_, one := a.RollBack(w.Ctx, back)
		_, undo := a.UndoRollback(w.Ctx, manage.VDIRequest{Name: "db"})
		_, group := a.RollBackGroup(w.Ctx, manage.GroupRollbackRequest{VDIs: []string{"db"}, Snapshot: "one"})
		for way, err := range map[string]error{"a rollback": one, "its undoing": undo, "a group of one": group} {
			if !strings.Contains(fmt.Sprint(err), "is exported") {
				t.Errorf("%s: %v", way, err)
			}
		}
	})
}
