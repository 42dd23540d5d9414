package archive_test

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/retain"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
)

var (
	modelSeed  = flag.Uint64("model.seed", 1, "the first seed of TestYearOfBackups")
	modelSeeds = flag.Uint64("model.seeds", 1, "how many seeds it tries")
	modelRuns  = flag.Int("model.runs", 12, "how many backup runs its year has")
)

const modelRule = "2 hourly, 2 daily, 2 weekly, 3 monthly"

// TestYearOfBackups lets VDIs live for a year of virtual time, with runs that fail in every way.
// After each run, every backup that the rule promises is listed, and listed backups restore.
func TestYearOfBackups(t *testing.T) {
	for seed := *modelSeed; seed < *modelSeed+*modelSeeds; seed++ {
		for _, kind := range targetKinds {
			t.Run(fmt.Sprintf("%s/seed %d", kind, seed), func(t *testing.T) {
				withModel(t, kind, seed, (*model).year)
			})
		}
	}
}

// TestEveryCallFails makes each call of a run to its target fail in turn, in each way.
func TestEveryCallFails(t *testing.T) {
	for _, kind := range targetKinds {
		if kind == "bucket" { // its calls are a subset of those to a locked bucket
			continue
		}
		t.Run(kind, func(t *testing.T) {
			withModel(t, kind, 1, func(m *model) {
				m.rule = "1 yearly" // every run has something to delete
				m.target.options.Lock = min(m.target.options.Lock, time.Second)
				v := m.create("vm")
				m.run(&fault{})
				for _, mode := range []faultMode{refused, unanswered, killed} {
					for call, fired := 1, true; fired; call++ {
						m.write(v)
						f := &fault{mode: mode, call: call}
						m.run(f)
						m.run(&fault{})
						fired = f.fired
					}
					m.verifyAll()
				}
			})
		})
	}
}

// content is what a VDI holds.
type content struct {
	size   int64
	blocks map[int64][]byte // by offset; others are zeros
}

func (c content) clone() content { return content{c.size, maps.Clone(c.blocks)} }

func (c content) bytes() []byte {
	b := make([]byte, c.size)
	for offset, block := range c.blocks {
		copy(b[offset:], block)
	}
	return b
}

// modelVDI is a VDI, whatever it is called.
type modelVDI struct {
	content
	name   string
	tags   []string // of the user's snapshots
	shrunk bool
}

// snapshot is the truth about a snapshot.
type snapshot struct {
	content
	of *modelVDI
}

type model struct {
	*site
	rng    *rand.Rand
	target *modelTarget
	worlds []*world.World

	vdis      []*modelVDI
	snapshots map[string]snapshot // by origin
	listed    []archive.Link
	skew      time.Duration // of the clock that dates snapshots
	serial    int
}

func withModel(t *testing.T, kind string, seed uint64, f func(*model)) {
	dir := t.TempDir()
	o := world.Options{Nodes: 1, Groups: 1}
	world.Run(t, o, func(t *testing.T, w *world.World) {
		m := &model{site: newSite(t, w, dir), rng: rand.New(rand.NewPCG(seed, 0)), worlds: []*world.World{w}, snapshots: map[string]snapshot{}}
		m.rule = modelRule
		m.target = &modelTarget{model: m, kind: kind}
		if kind == "cluster" {
			other := world.New(t, o)
			defer other.End()
			other.Found()
			m.worlds, m.target.other = append(m.worlds, other), newSite(t, other, "")
		}
		m.target.setUp()
		f(m)
	})
}

func (m *model) year() {
	m.create("a")
	end := time.Now().AddDate(1, 0, 0)
	for left := *modelRuns; left > 0; left-- {
		for range 1 + m.rng.IntN(4) {
			m.change()
			m.learn()
		}
		f := &fault{}
		if m.rng.IntN(3) == 0 && left > 1 {
			f.mode, f.call = refused+faultMode(m.rng.IntN(4)), 1+m.rng.IntN(m.target.calls+1)
		}
		m.run(f)
		if len(m.listed) > 0 {
			m.verify(m.listed[m.rng.IntN(len(m.listed))])
		}
		gap := time.Until(end) / time.Duration(left)
		if m.rng.IntN(2) == 0 && left > 1 {
			gap = time.Duration(m.rng.Int64N(int64(min(gap, 30*time.Hour)) + 1))
		}
		m.sleep(gap)
	}
	m.verifyAll()
}

// sleep lets time pass with the nodes stopped, which costs nothing.
func (m *model) sleep(d time.Duration) {
	for _, w := range m.worlds {
		if err := w.Machine(0).Stop(); err != nil {
			m.Fatal(err)
		}
	}
	time.Sleep(d)
	for _, w := range m.worlds {
		w.Machine(0).Start()
		w.Whole()
	}
}

// change does one thing that users do.
func (m *model) change() {
	free := slices.DeleteFunc([]string{"a", "b", "c", "d"}, func(name string) bool { return m.find(name) != nil })
	name, v := free[m.rng.IntN(len(free))], m.vdis[m.rng.IntN(len(m.vdis))]
	tag := ""
	if len(v.tags) > 0 {
		tag = v.tags[m.rng.IntN(len(v.tags))]
	}
	switch n := m.rng.IntN(24); {
	case n == 0 && len(m.vdis) < 3:
		m.create(name)
	case n == 1:
		m.Logf("delete %s", v.name)
		m.remove(v.name)
		if m.vdis = slices.DeleteFunc(m.vdis, func(w *modelVDI) bool { return w == v }); len(m.vdis) == 0 || m.rng.IntN(2) == 0 {
			m.create(v.name)
		}
	case n == 2:
		m.Logf("rename %s to %s", v.name, name)
		m.rename(v.name, name)
		v.name = name
	case n <= 4:
		m.takeSnapshot(v)
	case n == 5 && tag != "":
		m.Logf("roll %s back to %s", v.name, tag)
		v.content, v.shrunk = m.contentOf(v, tag), true
		m.do(state.Command{Rollback: &state.Rollback{Name: v.name, Snap: tag}})
	case n <= 7 && tag != "" && len(m.vdis) < 3:
		m.Logf("clone %s:%s as %s", v.name, tag, name)
		m.vdis = append(m.vdis, &modelVDI{name: name, content: m.contentOf(v, tag)})
		m.do(state.Command{CloneVDI: &state.CloneVDI{Name: v.name, Snap: tag, New: name}})
	case n == 8:
		m.Logf("delete the backup snapshots of %s", v.name)
		m.dropSnapshots(v.name)
	case n == 9:
		m.skew = []time.Duration{0, 0, -90 * time.Minute, 5 * time.Hour, -400 * 24 * time.Hour, 60 * 24 * time.Hour}[m.rng.IntN(6)]
		m.Logf("the clock is off by %s", m.skew)
	case n <= 11:
		m.resize(v, modelSizes[m.rng.IntN(len(modelSizes))])
	default:
		m.write(v)
	}
}

var modelSizes = []int64{64 << 10, client.ObjectSize, client.ObjectSize + 32<<10, client.ObjectSize + 128<<10}

func (m *model) find(name string) *modelVDI {
	if i := slices.IndexFunc(m.vdis, func(v *modelVDI) bool { return v.name == name }); i >= 0 {
		return m.vdis[i]
	}
	return nil
}

func (m *model) create(name string) *modelVDI {
	m.Logf("create %s", name)
	v := &modelVDI{name: name, content: content{modelSizes[len(modelSizes)-1], map[int64][]byte{}}}
	m.vdis = append(m.vdis, v)
	m.w.Create(name, uint64(v.size))
	m.write(v)
	return v
}

// write overwrites or trims a few blocks near the beginning of each object.
func (m *model) write(v *modelVDI) {
	d := m.w.Machine(0).Disk(v.name)
	defer d.Close()
	for range 1 + m.rng.IntN(6) {
		offset := m.rng.Int64N(2)*client.ObjectSize + m.rng.Int64N(32)*client.BlockSize
		if offset >= v.size {
			continue
		}
		block := make([]byte, client.BlockSize)
		var err error
		if m.rng.IntN(5) == 0 {
			err = d.Do(&client.Op{Kind: wire.KindZero, Off: uint64(offset), Len: client.BlockSize})
		} else {
			for i := range block {
				block[i] = byte(m.rng.Uint32())
			}
			_, err = d.WriteAt(block, offset)
		}
		if v.blocks[offset] = block; err != nil {
			m.Fatal(err)
		}
	}
}

func (m *model) resize(v *modelVDI, size int64) {
	m.Logf("resize %s from %d to %d", v.name, v.size, size)
	if size > v.size {
		m.do(state.Command{ResizeVDI: &state.ResizeVDI{Name: v.name, Size: uint64(size)}})
	} else if size < v.size {
		d := m.w.Machine(0).Disk(v.name)
		defer d.Close()
		if err := vdi.Shrink(m.w.Ctx, d.Disk, uint64(size), m.propose); err != nil {
			m.Fatal(err)
		}
		v.shrunk = true
	}
	v.size = size
	maps.DeleteFunc(v.blocks, func(offset int64, _ []byte) bool { return offset >= size })
}

func (m *model) takeSnapshot(v *modelVDI) {
	m.serial++
	tag := fmt.Sprint("s", m.serial)
	m.Logf("snapshot %s:%s", v.name, tag)
	m.w.Snapshot(v.name, tag)
	if v.tags = append(v.tags, tag); len(v.tags) > 2 {
		m.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: v.name, Snap: v.tags[0]}})
		v.tags = v.tags[1:]
	}
}

func (m *model) contentOf(v *modelVDI, tag string) content {
	cluster := m.m()
	snap, err := cluster.Lookup(v.name, tag)
	if err != nil {
		m.Fatal(err)
	}
	return m.snapshots[cluster.OriginOf(snap)].clone()
}

// learn records the snapshots that were taken since the last change.
func (m *model) learn() {
	cluster := m.m()
	for _, v := range m.vdis {
		for _, snap := range cluster.Snapshots(v.name) {
			if origin := cluster.OriginOf(snap); m.snapshots[origin].of == nil {
				m.snapshots[origin] = snapshot{v.clone(), v}
			}
		}
	}
}

// run makes a run, and checks what is listed afterwards.
func (m *model) run(f *fault) {
	var names []string
	for _, v := range m.vdis {
		names = append(names, v.name)
	}
	stored, succeeded, err := m.target.run(names, f)
	m.Logf("%s: run for %v, %v: %v", time.Now().Format(time.DateTime), names, f, err)
	if err != nil && (!f.fired || f.mode == full && !errors.Is(err, syscall.ENOSPC)) {
		m.Fatalf("the run failed: %v", err)
	}
	time.Sleep(2 * time.Second) // a snapshot of a killed run completes
	m.learn()
	before := m.listed
	m.listed = m.target.list()
	for _, v := range m.known(before) {
		m.checkPromises(v, before, stored, slices.Contains(succeeded, v.name) && m.find(v.name) == v, !f.fired)
	}
}

// known returns the VDIs that exist or had backups.
func (m *model) known(links []archive.Link) []*modelVDI {
	list := slices.Clone(m.vdis)
	for _, l := range links {
		if v := m.snapshots[l.Point.Head.Origin].of; !slices.Contains(list, v) {
			list = append(list, v)
		}
	}
	return list
}

// datedBackup identifies a backup.
type datedBackup struct {
	origin string
	taken  time.Time
}

func (m *model) backupsOf(v *modelVDI, links []archive.Link) (list []datedBackup) {
	for _, l := range links {
		if h := l.Point.Head; m.snapshots[h.Origin].of == v {
			list = append(list, datedBackup{h.Origin, h.Taken})
		}
	}
	return list
}

// checkPromises compares a VDI's listed backups with those that it had, and those that a run added.
func (m *model) checkPromises(v *modelVDI, before []archive.Link, stored []datedBackup, succeeded, undisturbed bool) {
	all, now := m.backupsOf(v, before), m.backupsOf(v, m.listed)
	for _, b := range now { // it was stored, although the call failed
		if same := func(c datedBackup) bool { return c.origin == b.origin }; !slices.ContainsFunc(all, same) && !slices.ContainsFunc(stored, same) {
			all = append(all, b)
		}
	}
	had := len(all)
	for _, b := range stored {
		if m.snapshots[b.origin].of == v {
			all = append(all, b)
		}
	}
	if succeeded && (len(all) == had || !bytes.Equal(m.snapshots[all[len(all)-1].origin].bytes(), v.bytes())) {
		m.Fatalf("the run reported success for %s without storing its present content", v.name)
	}
	var times []time.Time
	for _, b := range all {
		times = append(times, b.taken)
	}
	rule, _ := retain.Parse(m.rule)
	promised := 0
	for i, keep := range rule.Keep(time.Now(), times) {
		if !keep && i < len(all)-1 && m.find(v.name) == v { // a deleted VDI keeps all
			continue
		}
		if promised++; !slices.ContainsFunc(now, func(b datedBackup) bool { return b.origin == all[i].origin }) {
			m.Fatalf("the backup of %s taken at %s is promised, but not listed", v.name, all[i].taken)
		}
	}
	// Locks keep more, and so does a directory for a VDI that became smaller.
	if exact := m.target.kind != "locked bucket" && (m.target.kind != "directory" || !v.shrunk); succeeded && undisturbed && exact && len(now) > promised {
		m.Fatalf("%s has %d backups, and the rule wants %d", v.name, len(now), promised)
	}
}

// verify restores a backup, and compares it with the truth.
func (m *model) verify(l archive.Link) {
	h := l.Point.Head
	want := m.snapshots[h.Origin].bytes()
	m.target.restore(l, "restored")
	d := m.w.Machine(0).Disk("restored")
	if d.Size() != int64(len(want)) {
		m.Fatalf("the backup of %s has %d bytes, not %d", h.Name(), d.Size(), len(want))
	}
	d.Holds(want, 0, "restored from "+h.Name())
	d.Close()
	m.remove("restored")
	if served, ok := m.target.serve(l); ok && !bytes.Equal(served, want) {
		m.Fatalf("the backup of %s is served with other bytes", h.Name())
	}
}

func (m *model) verifyAll() {
	if len(m.listed) == 0 {
		m.Fatal("nothing is listed")
	}
	for _, l := range m.listed {
		m.verify(l)
	}
}
