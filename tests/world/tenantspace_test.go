package world

import (
	"crypto/rand"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// writeRandom writes so many MiB that do not compress to the beginning of a VDI.
func writeRandom(p *Program, name string, mib int) error {
	d, data := p.Disk(name), make([]byte, mib<<20)
	rand.Read(data)
	_, err := d.WriteAt(data, 0)
	return errors.Join(err, d.Flush(), d.Close())
}

func (w *World) writeRandom(t *testing.T, p *Program, name string, mib int) {
	t.Helper()
	if err := writeRandom(p, name, mib); err != nil {
		t.Fatalf("write %s: %v", name, err)
	}
}

// leaveRoom gives each drive so many bytes before its trash gives way.
func (w *World) leaveRoom(bytes int64) {
	for _, m := range w.Machines() {
		store := m.Node().Stores()[0]
		store.Checkpoint()
		m.FS().SetCapacity(1<<30, 0)
		w.Pass(time.Second)
		m.FS().SetCapacity(1<<30-store.Space().Free+replica.RoomMargin+16<<20+bytes, 0)
	}
	w.Pass(2 * time.Second)
}

func trashNames(m *state.Map) (names []string) {
	for _, it := range m.Trash() {
		names = append(names, it.Name)
	}
	return names
}

func TestAGreedyTenantStaysWithinItsBound(t *testing.T) {
	const copies, size, stored = 2, 4 << 20, 24 << 20
	const bound = stored + 2*copies*size
	Run(t, Options{Secure: true, Nodes: copies, Groups: 4, Trash: true}, func(t *testing.T, w *World) {
		acme, bolt := w.addTenant("acme", state.Quota{Size: new(uint64(size)), Stored: new(uint64(stored))}), w.addTenant("bolt", state.Quota{})
		root, own, guest, other := w.Machine(0).Admin(), acme.admin(w.Machine(1)), acme.program(), bolt.program()
		for _, name := range []string{"acme.vm", "bolt.vm", "bolt.old"} {
			w.Create(name, size)
			w.writeRandom(t, map[byte]*Program{'a': guest, 'b': other}[name[0]], name, size>>20)
		}
		must(root.DeleteVDI(w.Ctx, manage.DeleteRequest{Name: "bolt.old"}))
		w.leaveRoom(bound / copies)
		var most uint64
		taken, refused := 0, 0
		for i := range 24 {
			w.writeRandom(t, guest, "acme.vm", size>>20)
			w.writeRandom(t, other, "bolt.vm", 1)
			var now uint64
			for vid, f := range must(root.Footprints(w.Ctx, true)) {
				if v := w.Map().VDI(vid); v != nil && !v.Dead() && state.TenantOf(v.Name) == "acme" {
					now += f.Stored
				}
			}
			most = max(most, now)
			_, err := own.TakeSnapshot(w.Ctx, manage.SnapshotRequest{Name: "acme.vm"})
			switch {
			case err == nil:
				taken++
			case manage.ReasonOf(err) != manage.OverQuota:
				t.Fatal(err)
			default:
				refused++
			}
			if snaps := w.Map().Snapshots("acme.vm"); i%6 == 5 { // it tries the trash as a hiding place
				for _, s := range snaps[:len(snaps)-1] {
					must(own.DeleteVDI(w.Ctx, manage.DeleteRequest{Name: s.Name, Snapshot: fmt.Sprint(s.SnapID)}))
				}
				w.Pass(20 * time.Second)
			}
		}
		if t.Logf("at most %d MiB of %d; %d snapshots, %d refusals", most>>20, bound>>20, taken, refused); most > bound || most <= stored || taken < 5 || refused == 0 {
			t.Error("the tenant must reach its limit, stay within the bound, and get room back from its trash")
		}
		if !slices.Contains(trashNames(w.Map()), "bolt.old") {
			t.Error("the other tenant has lost its trash")
		}
	})
}

func TestFullDrivesNameTheTenantAndTakeItsTrashFirst(t *testing.T) {
	Run(t, Options{Secure: true, Nodes: 1, Groups: 4, Trash: true}, func(t *testing.T, w *World) {
		quota := state.Quota{Size: new(uint64(16 << 20)), Snapshots: new(uint64(4))}
		acme, _ := w.addTenant("acme", quota), w.addTenant("bolt", quota)
		root, p := w.Machine(0).Admin(), w.Program("guest")
		w.Create("bolt.old", 16<<20)
		w.writeRandom(t, p, "bolt.old", 16)
		must(root.DeleteVDI(w.Ctx, manage.DeleteRequest{Name: "bolt.old"}))
		for _, name := range []string{"acme.old", "acme.vm"} {
			w.Create(name, 8<<20)
			for i := range 4 {
				w.writeRandom(t, p, name, 8)
				w.Snapshot(name, fmt.Sprint("s", i))
			}
		}
		must(root.DeleteVDI(w.Ctx, manage.DeleteRequest{Name: "acme.old", WithSnapshots: true}))
		w.leaveRoom(0)
		if h := must(acme.admin(w.Machine(0)).ListTenants(w.Ctx, struct{}{}))[0].Holds; h == nil || *h != (state.Holdings{Snapshots: 32 << 20, Trash: 32 << 20, Data: 64 << 20}) {
			t.Errorf("acme holds %+v", h)
		}
		w.Create("bolt.vm", 1<<30)
		w.writeRandom(t, p, "bolt.vm", 20)
		w.Pass(time.Minute)
		if names := trashNames(w.Map()); !slices.Equal(names, []string{"bolt.old"}) {
			t.Errorf("the trash has %v", names)
		}
		w.Create("filler", 1<<30)
		if err := fillUp(p.Disk("filler"), 200, 1); !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("the drive is not full: %v", err)
		}
		w.Pass(5 * time.Second)
		findings := must(root.Status(w.Ctx)).Findings
		if text := fmt.Sprintf("%+v", findings); strings.Contains(text, "sheep tenant set") || !slices.ContainsFunc(findings, func(f health.Finding) bool {
			return f.Code == health.DriveFull && strings.Contains(f.Text, "tenant acme stores 32")
		}) {
			t.Errorf("the findings: %s", text)
		}
	})
}

func TestHoldingsAreWhatADeletionFrees(t *testing.T) {
	Run(t, Options{Secure: true, Groups: 4, Trash: true}, func(t *testing.T, w *World) {
		acme := w.addTenant("acme", state.Quota{})
		root, own, p := w.Machine(0).Admin(), acme.admin(w.Machine(0)), w.Program("guest")
		w.Propose(&state.Command{Set: &state.Set{Key: "encode-after", Value: "1s"}})
		w.Create("image", 8<<20)
		w.writeRandom(t, p, "image", 4)
		w.Snapshot("image", "s")
		must(root.CreateVDI(w.Ctx, manage.CreateRequest{Name: "acme.web", From: "image:s"}))
		must(root.SetQuota(w.Ctx, manage.QuotaRequest{Name: "acme", Terms: &manage.Terms{Defaults: map[string]string{"code": "2:1"}}}))
		if v := must(own.CreateVDI(w.Ctx, manage.CreateRequest{Name: "acme.db", Size: 8 << 20})); v.Code != "2:1" {
			t.Errorf("the default pool: %+v", v)
		}
		w.writeRandom(t, p, "acme.db", 8)
		w.Snapshot("acme.db", "shared")
		for _, name := range []string{"acme.a", "acme.b"} {
			must(own.CreateVDI(w.Ctx, manage.CreateRequest{Name: name, From: "acme.db:shared"}))
		}
		for _, name := range []string{"acme.web", "acme.db", "acme.a", "acme.b"} {
			w.writeRandom(t, p, name, 4)
		}
		must(own.DeleteVDI(w.Ctx, manage.DeleteRequest{Name: "acme.db", Snapshot: "shared", Purge: true})) // its clones keep it
		must(own.DeleteVDI(w.Ctx, manage.DeleteRequest{Name: "acme.b"}))
		used := func() (bytes int64) {
			w.Pass(2 * time.Minute)
			for _, m := range w.Machines() {
				m.Node().Stores()[0].Checkpoint()
				for name, size := range m.FS().Files() {
					if strings.Contains(name, "journal") {
						bytes -= size
					}
				}
				bytes += m.FS().Used()
			}
			return bytes
		}
		before, holds := used(), must(own.ListTenants(w.Ctx, struct{}{}))[0].Holds
		for _, name := range []string{"acme.web", "acme.db", "acme.a"} {
			must(own.DeleteVDI(w.Ctx, manage.DeleteRequest{Name: name, Purge: true}))
		}
		must(own.PurgeTrash(w.Ctx, manage.PurgeRequest{ID: w.Map().Trash()[0].ID}))
		freed := before - used()
		ratio := float64(holds.Stored()) / float64(freed)
		if t.Logf("%+v; %d bytes were freed: %.3f", *holds, freed, ratio); ratio < 0.95 || ratio > 1.05 || holds.Data != 24<<20 || holds.Trash == 0 || holds.Snapshots == 0 {
			t.Error("the tenant's figures are not what its data took")
		}
		if left := w.Map().Tenant("acme").Holds; *left != (state.Holdings{}) {
			t.Errorf("after the deletion: %+v", left)
		}
	})
}

func TestATenantAboveItsLimit(t *testing.T) {
	Run(t, Options{Secure: true, Nodes: 1, Groups: 4}, func(t *testing.T, w *World) {
		acme, root := w.addTenant("acme", state.Quota{Stored: new(uint64(1 << 20))}), w.Machine(0).Admin()
		set := func(r manage.QuotaRequest) { r.Name = "acme"; must(root.SetQuota(w.Ctx, r)) }
		set(manage.QuotaRequest{Terms: &manage.Terms{Ceilings: map[string]string{"iops": "500"}}})
		w.Create("other", 1<<20)
		w.Create("acme.<b>", 4<<20)
		w.writeRandom(t, acme.program(), "acme.<b>", 2)
		w.Pass(5 * time.Second)
		must(root.ConfigureVDI(w.Ctx, manage.SettingsRequest{Name: "acme.<b>", Settings: map[string]string{"snapshots": "2 daily"}}))
		if w.Pass(time.Minute); len(w.Map().Snapshots("acme.<b>")) > 0 {
			t.Error("the rule has taken a snapshot")
		}
		if _, page := w.requestOn(acme, "GET /"); strings.Contains(page, "other") ||
			!regexp.MustCompile(`(?s)stores more than its limit.*2.0 MB of 1.0 MB.*iops=500.*acme.&lt;b&gt;.*keeps 2 daily · up to 500 IOPS`).MatchString(page) {
			t.Errorf("the tenant's page: %s", page)
		}
		reader := w.addUser(manage.CreateUserRequest{User: "rita", Role: state.Reader})
		for request, want := range map[string]string{"GET /metrics": `sheepdog_tenant_stored_bytes{part="vdis",tenant="acme"} 2.097152e+06`,
			"GET /": "2.0 MB of data takes 2.0 MB in VDIs", "GET /v1/status": "sheep tenant set acme --stored 4M"} {
			if _, answer := w.requestOn(reader, request); !strings.Contains(answer, want) {
				t.Errorf("%s lacks %s", request, want)
			}
		}
		set(manage.QuotaRequest{Quota: state.Quota{Stored: new(uint64(4 << 20))}})
		w.Until(time.Minute, "the rule continues", func() bool { return len(w.Map().Snapshots("acme.<b>")) == 1 })
	})
}
