package world

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/nvme"
	"github.com/sheepdog-go/sheepdog/internal/nvme/initiator"
)

func (d *namespace) revoke() {
	must(d.w.Machine(0).Admin().RevokeHost(d.w.Ctx, manage.RevokeHostRequest{Name: "db", Host: d.host.NQN}))
}

// awaitFinding waits for a finding whose text has these words. Without words it waits for its end.
func awaitFinding(w *World, code health.Code, words string) {
	w.T.Helper()
	w.Until(time.Minute, fmt.Sprintf("%s says %q", code, words), func() bool {
		f := finding(w, code)
		return words == "" && f == nil || words != "" && f != nil && strings.Contains(f.Text, words)
	})
}

func TestNV10AFencedHostKeepsNoPathToItsOldDevice(t *testing.T) {
	Run(t, Options{NVMe: true}, func(t *testing.T, w *World) {
		w.Create("db", 64<<20)
		fenced := connect(w, 1)
		fenced.awaitPaths(3)
		fenced.works(time.Minute, 1, "at first")
		for _, m := range w.Machines() {
			w.Net.Cut(fenced.host.Name, m.Host)
		}
		awaitFinding(w, health.NVMeHostLost, fenced.host.NQN)
		old := fenced.begin(0, 2)
		fenced.revoke()
		awaitFinding(w, health.NVMeHostLost, "")

		successor := connect(w, 2)
		successor.works(time.Minute, 3, "the successor")
		again := fenced.host.Grant("db", "")
		if successor.x.UUID != fenced.x.UUID || successor.x.NewIdentity || again.UUID == fenced.x.UUID || !again.NewIdentity {
			t.Errorf("only the fenced host needs a new identity: first %+v, successor %+v, again %+v", fenced.x, successor.x, again)
		}
		w.Net.HealAll()
		if err := <-old; !errors.Is(err, fs.ErrPermission) {
			t.Fatalf("the write from before the fence: %v", err)
		}
		back, got := fenced.host.open(again, fenced.host.Config(again), Portals(again)...), make([]byte, 4096)
		if err := back.Read(w.Ctx, got, 0); err != nil || got[0] != 3 {
			t.Fatalf("the host's new device has %d: %v", got[0], err)
		}
		if list := must(w.Machine(0).Admin().ListExports(w.Ctx, manage.ExportsRequest{})); len(list) != 2 || list[1].NQN != again.NQN {
			t.Errorf("the list has %+v", list)
		}

		back.awaitPaths(3)
		back.Disconnect()
		back.revoke()
		if x := back.host.Grant("db", ""); x.UUID != again.UUID || x.NewIdentity {
			t.Errorf("after a shutdown, %s has become %+v", again.UUID, x)
		}
	})
}

func TestNV11ATwinIsRefusedAndReported(t *testing.T) {
	Run(t, Options{NVMe: true}, func(t *testing.T, w *World) {
		w.Create("db", 64<<20)
		first := connect(w, 1, w.Machine(0))
		first.works(time.Minute, 1, "at first")
		other := w.NVMeHost(2)
		other.NQN = first.host.NQN
		twin := func(x manage.Export) *namespace {
			cfg := other.Config(x)
			cfg.Machine = "from the same image"
			return other.open(x, cfg, Portals(x)...)
		}
		sessions := w.Map().NextSess
		if err := twin(first.x).write(time.Minute, 0, 2); !errors.Is(err, fs.ErrPermission) {
			t.Fatalf("the twin's write: %v", err)
		}
		if first.works(time.Second, 3, "beside a twin"); w.Map().NextSess != sessions {
			t.Error("the twin has moved the export")
		}
		awaitFinding(w, health.NVMeTwin, "10.2.1.2")

		first.Close() // and it is installed anew
		first.revoke()
		twin(other.Grant("db", "")).works(time.Minute, 4, "under a new grant")
		awaitFinding(w, health.NVMeTwin, "")
	})
}

func TestNewSecretsCutNoHostOff(t *testing.T) {
	Run(t, Options{NVMe: true, Secure: true}, func(t *testing.T, w *World) {
		w.Create("db", 64<<20)
		h, admin := w.NVMeHost(1), w.Machine(0).Admin()
		x, name := h.Grant("db", ""), manage.HostRequest{Host: h.NQN}
		open := func(s manage.HostSecrets, addrs ...string) *namespace {
			cfg := h.Config(x)
			cfg.HostSecret, cfg.TargetSecret = must(nvme.ParseSecret(s.HostSecret)), must(nvme.ParseSecret(s.ControllerSecret))
			return h.open(x, cfg, addrs...)
		}
		reconnect := func(d *namespace, paths int) {
			for _, m := range w.Machines() {
				w.Net.Reset(h.Name, m.Host)
			}
			w.Pass(time.Second)
			d.awaitPaths(paths)
		}
		all, old := Portals(x), must(admin.HostSecrets(w.Ctx, name))
		one, two := open(old, all[0]), open(old, all[1])
		one.awaitPaths(2)
		must(admin.RenewHostSecrets(w.Ctx, struct{}{}))
		newest := must(admin.RenewHostSecret(w.Ctx, name))
		awaitFinding(w, health.NVMeOldSecrets, "still work")
		reconnect(one, 2)

		one.Disconnect()
		one = open(newest, all[0])
		w.Pass(time.Second)
		reconnect(one, 2) // one path with the new secrets does not end those of the other
		two.Disconnect()
		awaitFinding(w, health.NVMeOldSecrets, "")
		if err := open(old, all[2]).write(time.Minute, 0, 1); !errors.Is(err, fs.ErrPermission) {
			t.Errorf("with old secrets, after the host has used the new ones: %v", err)
		}

		must(admin.RenewHostSecret(w.Ctx, name))
		must(admin.EndOldSecretsOf(w.Ctx, name))
		awaitFinding(w, health.NVMeOldSecrets, "no longer work")
		one.works(time.Minute, 2, "a connection outlasts its secrets")
	})
}

func TestAConnectReturnsWithAWorkingPath(t *testing.T) {
	var late atomic.Int64
	o := Options{NVMe: true, Intercept: func(m *Message) Fate {
		if m.Kind == wire.KindFlush && !m.Answer {
			return Fate(late.Load())
		}
		return Arrives
	}}
	Run(t, o, func(t *testing.T, w *World) {
		w.Create("db", 1<<30)
		h := w.NVMeHost(1)
		x := h.Grant("db", "")
		late.Store(int64(time.Second)) // the barrier
		for i, addr := range Portals(x) {
			began := w.Now()
			c := must(initiator.Connect(w.Ctx, h.Config(x), addr))
			defer c.Close()
			if c.Optimized() != (i == 0) || i > 0 && w.Now()-began > time.Second {
				t.Errorf("path %d is Optimized after %v: %v", i, w.Now()-began, c.Optimized())
			}
		}
	})
}

func TestPhysicalBlocksOutlastSnapshotsAndRollbacks(t *testing.T) {
	Run(t, Options{NVMe: true, Groups: 2}, func(t *testing.T, w *World) {
		w.Create("db", 64<<20)
		a, h := w.Machine(0).Admin(), w.NVMeHost(1)
		h.Grant("db", "")
		must(a.TakeSnapshot(w.Ctx, manage.SnapshotRequest{Name: "db", Tag: "s"}))
		must(a.RevokeHost(w.Ctx, manage.RevokeHostRequest{Name: "db", Host: h.NQN}))
		must(a.RollBack(w.Ctx, manage.RollbackRequest{Name: "db", Snapshot: "s"}))
		h.Grant("db", "")
		if !must(a.Map(w.Ctx)).Working("db").Physical4K {
			t.Error("the device has the same UUID and another block size")
		}
	})
}

func TestForcedRemovalOfAPortalWarns(t *testing.T) {
	Run(t, Options{NVMe: true, Nodes: 4, Groups: 2}, func(t *testing.T, w *World) {
		w.Create("db", 64<<20)
		x, warnings := w.NVMeHost(1).Grant("db", ""), ""
		portal := w.Machines()[slices.IndexFunc(w.Machines(), func(m *Machine) bool { return m.Portal() == Portals(x)[0] })]
		a := w.Others(portal)[0].Admin().Observed(manage.Observer{Warn: func(n manage.Notice) { warnings += n.Text }})
		node := manage.NodeRequest{Node: portal.Host + Port}
		must(a.DrainNode(w.Ctx, node))
		must(a.AwaitDrain(w.Ctx, node))
		must(a.RemoveNode(w.Ctx, node))
		if !strings.Contains(warnings, "portal of 1 NVMe export") || !strings.Contains(warnings, "OpenStack") {
			t.Errorf("the warnings are %q", warnings)
		}
	})
}
