package mirror_test

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
	"github.com/sheepdog-go/sheepdog/vdi/mirror"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// Restores in place are tested here because they must keep a VDI's mirror as well as its backups.

const (
	kib         = 1 << 10
	guestSize   = 3*object + 512
	damageBytes = 48 * kib // that shop.damage overwrites or zeroes
)

// shop is a guest with two VDIs, clones of one template, that have a backup and a mirror.
type shop struct {
	*site
	vdis     []string
	archive  archive.Target
	from     archive.Source
	good     time.Time // of the backup to return to
	want     [][]byte
	dataKey  *crypt.DataKey
	mirrored bool
}

func (g *shop) wrap(serial byte) *state.Encryption {
	key, err := crypt.ParseKey(bytes.Repeat([]byte{serial}, 32))
	g.ok(err)
	x := key.Wrap(g.dataKey)
	x.Serial = uint32(serial)
	return x
}

func (g *shop) furnish(encrypted bool) {
	template := &state.CreateVDI{Name: "shop.template", Size: guestSize}
	if encrypted {
		g.dataKey = crypt.NewDataKey()
		g.keys, template.Encryption = g.dataKey, g.wrap(0)
	}
	g.do(state.Command{CreateVDI: template})
	g.write(template.Name, 0, noise(1, 256*kib))
	g.write(template.Name, guestSize-256*kib, noise(2, 256*kib))
	g.w.Snapshot(template.Name, "base")
	for i, name := range g.vdis {
		g.do(state.Command{CloneVDI: &state.CloneVDI{Name: template.Name, Snap: "base", New: name}})
		g.write(name, 256*kib, noise(byte(3+i), 256*kib))
		if g.mirrored {
			g.configure(name, state.MirrorSetting, set)
		}
	}
	g.keep()
}

// keep makes the backup to return to.
func (g *shop) keep() {
	g.run()
	g.good, g.want = g.m().Working(g.vdis[0]).LastBackup, g.all()
}

func (g *shop) all() (list [][]byte) {
	for _, name := range g.vdis {
		list = append(list, g.contents(name))
	}
	return list
}

// run makes a backup and a mirror round, and returns the larger number of bytes for one VDI.
func (g *shop) run() (most int64) {
	g.Helper()
	time.Sleep(2 * time.Second)
	r := g.newRun(g.archive)
	r.Client = g.w.Machine(0).Gateway()
	g.ok(r.Disks(g.w.Ctx, g.vdis, func(_ string, save func() (*archive.Done, error)) {
		done, err := save()
		g.ok(err)
		most = max(most, done.Bytes)
	}))
	if g.mirrored {
		most = max(most, g.other.pull(mirror.Updated)/int64(len(g.vdis)))
		g.other.keys = g.keys
		g.equal(g.vdis...)
	}
	return most
}

// damage changes the template's blocks, the clone's own, and a hole.
func (g *shop) damage() {
	for _, name := range g.vdis {
		g.write(name, 240*kib, noise(9, 32*kib))
		g.write(name, object+4*kib, noise(9, 8*kib))
		d := g.open(name, false)
		g.ok(d.ZeroAt(0, 16*kib))
		g.ok(d.Close())
	}
}

// damageAndRun also backs the damage up, so the snapshot of the good backup is gone.
func (g *shop) damageAndRun() {
	g.damage()
	g.run()
	g.write(g.vdis[0], 2*object, noise(10, 512*kib))
}

// dropSnapshots ends the mirror and deletes all snapshots, as an intruder would.
func (g *shop) dropSnapshots() {
	g.mirrored = false
	for _, name := range g.vdis {
		g.configure(name, state.MirrorSetting, "")
		for _, s := range g.m().Snapshots(name) {
			g.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Snap: s.Tag, Purge: true}})
		}
	}
}

func (g *shop) resize(size uint64) {
	for _, name := range g.vdis {
		if d := g.open(name, false); size < uint64(d.Size()) {
			g.ok(vdi.Shrink(g.w.Ctx, d.Disk, size, g.w.Machine(0).Node().Propose))
			g.ok(d.Close())
		} else {
			g.ok(d.Close())
			g.do(state.Command{ResizeVDI: &state.ResizeVDI{Name: name, Size: size}})
			g.write(name, guestSize-kib, noise(11, 8*kib))
		}
	}
}

// restoreWith calls answer, which may be nil, where a person is asked.
func (g *shop) restoreWith(ctx context.Context, to *backup.Target, answer func(*shop)) error {
	plan, err := archive.PlanInPlace(ctx, g.from, to, g.vdis, g.good)
	if err != nil {
		return err
	}
	if len(plan.Strangers) > 0 {
		g.Errorf("the backups of %v pass for those of other VDIs", plan.Strangers)
	}
	if answer != nil {
		answer(g)
	}
	return plan.Restore(ctx)
}

func (g *shop) restore(answer func(*shop)) error {
	to := g.target()
	to.Client = g.w.Machine(0).Gateway()
	return g.restoreWith(g.w.Ctx, to, answer)
}

// endAtEachStep ends one restore after the other, each a step later, until one has taken effect.
// The steps are the reports of progress, and the moments before and after each command.
func (g *shop) endAtEachStep(kill bool) {
	before, states := g.all(), g.states()
	for end := 1; ; end++ {
		var c staging.Cluster
		p := g.w.ProgramWith(fmt.Sprint("restore", end), func(cfg *client.Config) { c.Propose = cfg.Propose })
		ctx, cancel := context.WithCancel(g.w.Ctx)
		at := 0
		step := func() {
			at++
			if at == end {
				if kill {
					g.w.Net.Kill(p.Host)
				}
				cancel()
			}
		}
		err := g.restoreWith(ctx, &backup.Target{Client: p.Client, Report: func(string, uint64, uint64) { step() },
			Propose: func(ctx context.Context, cmd *state.Command) (state.Result, error) {
				step()
				defer step()
				return c.Propose(ctx, cmd)
			}}, nil)
		cancel()
		p.Close()
		if at < end {
			g.Fatalf("the restore has ended before step %d: %v", end, err)
		}
		g.w.Until(3*time.Minute, "the sessions and temporary snapshots end", func() bool {
			m := g.w.Map()
			return len(m.Sessions) == 0 && !slices.ContainsFunc(m.VDIs, func(v *state.VDI) bool { return v.Temporary() || v.State == state.Closing })
		})
		restored := g.m().LastRollback(g.vdis[0]) != nil
		if !kill && (restored != (err == nil) || g.staged()) {
			g.Fatalf("step %d: restored: %t, left a staging VDI: %t, error: %v", end, restored, g.staged(), err)
		}
		if restored {
			return
		}
		if !reflect.DeepEqual(g.states(), states) || !slices.EqualFunc(g.all(), before, bytes.Equal) {
			g.Fatalf("step %d has changed the VDIs: %v", end, err)
		}
	}
}

func (g *shop) staged() bool {
	return slices.ContainsFunc(g.w.Map().VDIs, func(v *state.VDI) bool { return v.State != state.Deleted && v.BackupHelper() })
}

// states is what a restore must keep of the VDIs.
func (g *shop) states() (list []any) {
	m := g.m()
	for _, name := range g.vdis {
		v := m.Working(name)
		list = append(list, v.Settings, v.Attributes, v.MirrorID, v.LastBackup, v.Shared)
		for _, s := range m.Snapshots(name) {
			list = append(list, s.Address())
		}
	}
	return list
}

// ownBytes is how much data a VDI has in its working layer.
func (g *shop) ownBytes(name string) (n int64) {
	d := g.open(name, true)
	defer d.Close()
	op := &client.Op{Kind: wire.KindExtents, Len: uint64(d.Size()), Objects: 8}
	g.ok(d.Do(op))
	for _, e := range op.Extents {
		if e.Vid == d.Vid() && !client.Hole(e) {
			n += int64(e.Blocks) * client.BlockSize
		}
	}
	return n
}

var restoresInPlace = []struct {
	name                       string
	encrypted, tenant, cluster bool // cluster: the backups are copies in the other cluster
	before, answer             func(*shop)
	restore                    func(*shop) // nil: once, without a fault
	refusal                    string

	stores int64 // at most, for each VDI
	costs  int64 // the data of the next backup or round, at most; 0: twice damageBytes
	check  func(*shop)
}{
	{name: "the last backup", before: (*shop).damage},
	{name: "an earlier backup", before: (*shop).damageAndRun, stores: damageBytes},
	{name: "twice", before: func(g *shop) { g.damageAndRun(); g.ok(g.restore(nil)); g.run(); g.damage() }},
	{name: "no snapshot is left", before: func(g *shop) { g.dropSnapshots(); g.damage() }, stores: damageBytes, costs: 320 * kib},
	{name: "from a second cluster", cluster: true, before: (*shop).damageAndRun, stores: damageBytes},
	{name: "with settings and several writers", before: func(g *shop) {
		g.damage()
		g.configure(g.vdis[0], "iops", "9000")
		g.do(state.Command{SetShared: &state.SetShared{Name: g.vdis[0], Shared: true}})
	}},
	{name: "after the VDIs have swapped their names", before: func(g *shop) {
		g.damage()
		g.rename(g.vdis[0], "shop.aside")
		g.rename(g.vdis[1], g.vdis[0])
		g.rename("shop.aside", g.vdis[1])
		slices.Reverse(g.want)
	}},
	{name: "a smaller backup", before: func(g *shop) { g.resize(5 * object); g.damageAndRun() }, stores: damageBytes + 8*kib, costs: 320 * kib},
	{name: "a larger backup", before: func(g *shop) { g.damage(); g.resize(object + 512); g.run() }, stores: damageBytes + 260*kib, costs: 620 * kib},
	{name: "encrypted", encrypted: true, before: (*shop).damageAndRun, stores: damageBytes},
	{name: "encrypted, and a smaller backup", encrypted: true, before: func(g *shop) { g.resize(guestSize + 8*kib); g.damageAndRun() },
		stores: damageBytes + 8*kib, costs: 320 * kib},
	{name: "the key was changed", encrypted: true, before: func(g *shop) {
		g.damageAndRun()
		g.do(state.Command{ChangeKey: &state.ChangeKey{Name: g.vdis[0], To: *g.wrap(1)}})
	}, stores: damageBytes, check: func(g *shop) {
		if got := g.m().Working(g.vdis[0]).Encryption; got.Serial != 1 || got.Key != g.wrap(1).Key {
			g.Errorf("the key is %+v", got)
		}
	}},
	{name: "a tenant at its quota", tenant: true, before: func(g *shop) {
		g.damageAndRun()
		use := g.w.Map().UseOf("shop")
		g.do(state.Command{SetTenant: &state.SetTenant{Tenant: "shop", Quota: state.Quota{Size: &use.Size, VDIs: &use.VDIs, Snapshots: &use.Snapshots}}})
	}, restore: func(g *shop) {
		to, use := g.target(), g.w.Map().UseOf("shop")
		to.Client, to.Report = g.w.Machine(0).Gateway(), func(string, uint64, uint64) {
			if now := g.w.Map().UseOf("shop"); now != use {
				g.Errorf("the tenant uses %+v instead of %+v", now, use)
			}
		}
		g.ok(g.restoreWith(g.w.Ctx, to, nil))
		to.Report("", 0, 0)
	}, stores: damageBytes},
	{name: "a kill at each step", before: func(g *shop) { g.dropSnapshots(); g.resize(guestSize + 8*kib); g.damage() },
		restore: func(g *shop) { g.endAtEachStep(true) }, stores: damageBytes + 8*kib, costs: 320 * kib},
	{name: "an interruption at each step", before: (*shop).damageAndRun, restore: func(g *shop) { g.endAtEachStep(false) }, stores: damageBytes},

	{name: "protected", before: func(g *shop) { g.damage(); g.configure(g.vdis[1], state.ProtectedSetting, "true") }, refusal: "is protected"},
	{name: "a guest has run meanwhile", before: (*shop).damage, answer: func(g *shop) { g.ok(g.open(g.vdis[1], false).Close()) }, refusal: "opened for writing"},
	{name: "backups of two moments", before: func(g *shop) {
		g.damage()
		time.Sleep(2 * time.Second)
		g.backUp(g.archive, g.vdis[1])
		g.good = archive.Latest
	}, refusal: "selects the last moment that all have"},
	{name: "a backup under another data key", encrypted: true, before: func(g *shop) {
		g.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: g.vdis[1]}})
		g.do(state.Command{CreateVDI: &state.CreateVDI{Name: g.vdis[1], Size: guestSize, Encryption: (&shop{site: g.site, dataKey: crypt.NewDataKey()}).wrap(0)}})
		g.vdis = g.vdis[1:]
	}, refusal: "restore it under another name"},
	{name: "the second backup is damaged", before: (*shop).damage, answer: func(g *shop) {
		points, err := g.archive.Points(g.w.Ctx, g.vdis[1])
		g.ok(err)
		data, err := os.ReadFile(points[0].File)
		g.ok(err)
		data[len(data)/2]++
		g.ok(os.WriteFile(points[0].File, data, 0o600))
	}, refusal: "damaged"},
}

func TestRestoreInPlace(t *testing.T) {
	for _, x := range restoresInPlace {
		t.Run(x.name, func(t *testing.T) {
			o := world.Options{Nodes: 1, Trash: true}
			if x.tenant {
				o.Secure, o.Tenant = true, "shop"
			}
			twoSites(t, o, world.Options{Nodes: 1}, func(a, _ *site) {
				dir := a.directory()
				g := &shop{site: a, vdis: []string{"shop.db", "shop.log"}, archive: dir, from: dir, mirrored: !x.tenant && !x.cluster && x.refusal == ""}
				if x.cluster {
					c := a.otherCluster()
					g.archive, g.from = c, c
				}
				g.furnish(x.encrypted)
				x.before(g)
				if x.refusal != "" {
					g.refuses(x.refusal, x.answer)
					return
				}
				damaged, states := g.all(), g.states()
				if x.restore != nil {
					x.restore(g)
				} else {
					g.ok(g.restore(nil))
				}
				if now := g.states(); !reflect.DeepEqual(now, states) || g.staged() {
					t.Errorf("the VDIs have %v instead of %v; a staging VDI is left: %t", now, states, g.staged())
				}
				if x.check != nil {
					x.check(g)
				}
				g.isRestored(x.stores, cmp.Or(x.costs, 2*damageBytes))
				for i, name := range g.vdis {
					g.do(state.Command{Rollback: &state.Rollback{Name: name, Undo: true}})
					if !bytes.Equal(g.contents(name), damaged[i]) {
						t.Errorf("the trash did not have the last state of %s", name)
					}
				}
			})
		})
	}
}

func (g *shop) refuses(text string, answer func(*shop)) {
	identities := func() (list []uint64) {
		for _, name := range g.vdis {
			list = append(list, g.m().Working(name).Identity())
		}
		return list
	}
	before := identities()
	if err := g.restore(answer); err == nil || !strings.Contains(err.Error(), text) {
		g.Errorf("the error is %v", err)
	}
	if !slices.Equal(identities(), before) || g.staged() {
		g.Errorf("the VDIs are %v instead of %v; a staging VDI is left: %t", identities(), before, g.staged())
	}
}

// isRestored checks the VDIs, and that their backups and their mirror continue.
func (g *shop) isRestored(stores, costs int64) {
	for i, name := range g.vdis {
		if !bytes.Equal(g.contents(name), g.want[i]) {
			g.Fatalf("%s differs from its backup", name)
		}
		if own := g.ownBytes(name); own > stores {
			g.Errorf("%s stores %d bytes, more than %d", name, own, stores)
		}
	}
	before, err := g.from.Folders()
	g.ok(err)
	if most := g.run(); most > costs {
		g.Errorf("the next backup or round takes %d bytes, more than %d", most, costs)
	}
	if after, _ := g.from.Folders(); len(after) != len(before) {
		g.Errorf("the archive has %d folders instead of %d", len(after), len(before))
	}
	to := g.target()
	to.Client = g.w.Machine(0).Gateway()
	_, err = archive.Restore(g.w.Ctx, g.from, to, g.vdis[0], archive.Latest, "shop.check")
	g.ok(err)
	if !bytes.Equal(g.contents("shop.check"), g.want[0]) {
		g.Error("the next backup has other data")
	}
}

// A restore in place is also the remedy for blocks that no node can read.
func TestRestoreInPlaceReplacesBadBlocks(t *testing.T) {
	small(t, func(a, _ *site) {
		dir := a.directory()
		g := &shop{site: a, vdis: []string{"shop.db"}, archive: dir, from: dir}
		g.furnish(false)
		g.spoil(noise(3, 4*kib))
		d := g.open("shop.db", true)
		if _, err := d.ReadAt(make([]byte, 4*kib), 256*kib); err == nil {
			t.Fatal("the block is not bad")
		}
		d.Close()
		g.ok(g.restore(nil))
		if !bytes.Equal(g.contents("shop.db"), g.want[0]) {
			t.Error("the VDI differs from its backup")
		}
	})
}
