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
