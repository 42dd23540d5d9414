package world

import (
	"errors"
	"io/fs"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

func TestTopSaysWhereTheTimeGoes(t *testing.T) {
	var slowLink, slowDrive, stop atomic.Bool
	Run(t, Options{Groups: 4, Setup: named}, func(t *testing.T, w *World) {
		awaitNames(w)
		w.Net.Latency(func(from, to string) time.Duration {
			if slowLink.Load() && (from == "n2" || to == "n2") {
				return 15 * time.Millisecond
			}
			return 50 * time.Microsecond
		})
		w.Machine(1).Disturb(func(op, _ string) error {
			if op == "sync" && slowDrive.Load() {
				time.Sleep(15 * time.Millisecond)
			}
			return nil
		})
		w.Create("vm", 64<<20)
		w.Create("idle", 64<<20)
		admin, guest := w.Machine(1).Admin(), must(w.Machine(0).Attach("guest", "vm"))
		var wg sync.WaitGroup
		defer wg.Wait()
		defer stop.Store(true)
		wg.Go(func() {
			for i := uint64(0); !stop.Load(); i++ {
				ops := []*client.Op{{Kind: wire.KindWrite, Off: i % 16 << 22, Len: 4096, Data: make([]byte, 4096)}, {Kind: wire.KindFlush}}
				for _, op := range ops {
					if err := guest.Do(op); err != nil {
						t.Error(err)
						return
					}
				}
				time.Sleep(40 * time.Millisecond)
			}
		})
		expect := func(after time.Duration, name, cause string, parts ...string) {
			t.Helper()
			w.Pass(after)
			list := must(admin.Top(w.Ctx, manage.TopRequest{}))
			if len(list) != 1 || list[0].Name != name || list[0].Delay.Cause != cause || list[0].Write.Requests < 5 {
				t.Fatalf("want %s: %+v", cause, list)
			}
			for _, part := range parts {
				if d := list[0].Delay; !strings.Contains(d.Text+d.Next, part) {
					t.Errorf("no %q in %+v", part, d)
				}
			}
		}
		expect(8*time.Second, "vm", "nodes")
		slowLink.Store(true)
		expect(10*time.Second, "vm", "link", "host-n2", "takes 30 ms")
		slowLink.Store(false)
		slowDrive.Store(true)
		expect(22*time.Second, "vm", "drive", "of host-n1: a sync takes 15 ms")
		slowDrive.Store(false)
		must(admin.ConfigureVDI(w.Ctx, manage.SettingsRequest{Name: "vm", Settings: map[string]string{"iops": "10"}}))
		must(admin.RenameVDI(w.Ctx, manage.RenameRequest{Name: "vm", To: "db"}))
		expect(10*time.Second, "db", "limit", "iops 10", "`sheep vdi set db iops=`")
		if _, err := admin.Top(w.Ctx, manage.TopRequest{VDI: "vm"}); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the old name: %v", err)
		}
	})
}

// All VDIs are busy, also the one that the tenant may read, and a drive is slow.
func TestTopShowsATenantOnlyItsOwn(t *testing.T) {
	Run(t, Options{Secure: true, Nodes: 1, Groups: 2}, func(t *testing.T, w *World) {
		acme, root := w.addTenant("acme", state.Quota{}), w.Machine(0).Admin()
		var stop atomic.Bool
		var wg sync.WaitGroup
		defer wg.Wait()
		defer stop.Store(true)
		for _, name := range []string{"acme.vm", "rival.vm", "debian"} {
			w.Create(name, 4<<20)
			guest := must(w.Machine(0).Attach(name, name))
			wg.Go(func() {
				for ; !stop.Load(); time.Sleep(40 * time.Millisecond) {
					if err := guest.Do(&client.Op{Kind: wire.KindWrite, Len: 4096, Data: make([]byte, 4096), FUA: true}); err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		must(root.Grant(w.Ctx, manage.GrantRequest{User: acme.user, Right: "read", Patterns: []string{"debian"}}))
		w.Machine(0).Disturb(func(op, _ string) error {
			if op == "sync" && !stop.Load() {
				time.Sleep(15 * time.Millisecond)
			}
			return nil
		})
		tenant := acme.admin(w.Machine(0))
		expect := func(cause, next string) {
			t.Helper()
			w.Pass(10 * time.Second)
			list := must(tenant.Top(w.Ctx, manage.TopRequest{}))
			if len(list) != 1 || list[0].Name != "acme.vm" || list[0].Delay.Cause != cause || !strings.Contains(list[0].Delay.Next, next) {
				t.Fatalf("want %s, and %s: %+v", cause, next, list)
			}
		}
		w.Pass(10 * time.Second)
		expect("nodes", "ask an operator")
		if list := must(root.Top(w.Ctx, manage.TopRequest{})); len(list) != 3 || list[0].Delay.Cause != "drive" {
			t.Errorf("the operator gets %+v", list)
		}
		if _, err := tenant.Top(w.Ctx, manage.TopRequest{VDI: "debian"}); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("a VDI that it may read: %v", err)
		}
		setIOPS := func(by *manage.Client, value string) {
			must(by.ConfigureVDI(w.Ctx, manage.SettingsRequest{Name: "acme.vm", Settings: map[string]string{"iops": value}}))
		}
		setIOPS(root, "11")
		expect("limit", "a higher ceiling")
		setIOPS(tenant, "10")
		expect("limit", "`sheep vdi set acme.vm iops=11`")
		for _, word := range []string{"rival", "a sync takes"} {
			if where := acme.heard(word); where != "" {
				t.Errorf("the tenant has received %q", where)
			}
		}
	})
}
