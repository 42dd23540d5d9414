package mirror_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/seeded"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
)

// feature is a row of the table "Who may change what" in docs/design/mirror.md. Its functions use
// it on one VDI, and note in the subject what the primary site holds afterwards.
type feature struct {
	name             string
	primary, standby func(*pairs, *subject)
}

var features = []feature{
	{"backup", (*pairs).backUpOriginal, (*pairs).backUpCopy},
	{"restore", (*pairs).restoreOriginal, (*pairs).restoreCopy},
	{"clustercopy", (*pairs).sendOriginal, (*pairs).sendCopy},
	{"rollback", (*pairs).rollBackOriginal, (*pairs).rollBackCopy},
	{"rename", (*pairs).renameOriginal, (*pairs).renameCopy},
	{"trash", (*pairs).trashOriginal, (*pairs).trashCopy},
}

// use is a feature at one of the sites.
type use struct {
	name    string
	standby bool
	do      func(*pairs, *subject)
}

func allUses() (list []use) {
	for _, f := range features {
		list = append(list, use{f.name, false, f.primary}, use{f.name + "-standby", true, f.standby})
	}
	return list
}

// subject is the model of one VDI.
type subject struct {
	name    string
	id      string // its latest MirrorID
	holds   []byte
	deleted bool

	dir    *archive.Dir // of the primary site
	folder string       // the name in its last backup
	saved  []byte       // what that backup holds
	undone []byte       // what its last rollback replaced
}

const subjectSize = 4096

type pairs struct {
	*testing.T
	r    *rand.Rand
	a, b *site // the primary site and the standby
	all  []*subject
	v    *service
}

// TestSimulationOfPairs uses every ordered pair of features on a mirrored VDI, each at either site.
// The seed decides the first of the two, where rounds come between, and how the set moves
// afterwards.
func TestSimulationOfPairs(t *testing.T) {
	uses := allUses()
	n := uint64(len(uses))
	seeded.Each(t, seeded.Range(*firstSeed*n, int((*seeds+1)/2*n)), func(t *testing.T, seed uint64) {
		first := uses[seed%n]
		t.Log("the first use is", first.name)
		r := rand.New(rand.NewPCG(seed/n, seed%n))
		o := world.Options{Seed: seed / n, Nodes: 1, Trash: true}
		twoSites(t, o, o, func(a, b *site) {
			p := &pairs{T: a.T, r: r, a: a, b: b, v: b.service()}
			defer p.v.kill()
			p.run(first)
		})
	})
}

// run has one VDI for each second use.
func (p *pairs) run(first use) {
	seconds := allUses()
	p.add("anchor") // so that the set never ends
	for _, second := range seconds {
		p.add(second.name)
	}
	p.round()
	for _, v := range p.all[1:] {
		p.apply(first, v)
	}
	for n, i := range p.r.Perm(len(seconds)) {
		if n == len(seconds)/2 || p.r.IntN(8) == 0 {
			p.round()
		}
		p.apply(seconds[i], p.all[1+i])
	}
	p.round()
	if p.r.IntN(2) == 0 {
		p.a.handOver()
	} else {
		_, err := p.b.operator().PromoteMirror(p.b.w.Ctx, manage.PromoteRequest{Set: set, Force: true})
		p.b.ok(err)
		insist(p.a, "yield", (*manage.Manager).YieldMirror, request)
	}
	p.check(p.b, "after the promotion")
	p.a.ok(p.a.try().Err)
	p.b.handOver()
	p.check(p.a, "after the way back")
}

func (p *pairs) add(name string) {
	p.a.create(name, subjectSize)
	v := &subject{name: name, id: p.a.m().Working(name).MirrorID}
	p.write(v)
	p.all = append(p.all, v)
}

func (p *pairs) write(v *subject) {
	v.holds = noise(byte(p.r.Uint32()), subjectSize)
	p.a.write(v.name, 0, v.holds)
}

// apply also checks that a use at one site changes no VDI of the set at the other.
func (p *pairs) apply(u use, v *subject) {
	other := p.b
	if u.standby {
		other = p.a
	}
	before := other.m().Members(set)
	if u.do(p, v); !slices.Equal(other.m().Members(set), before) {
		p.Fatalf("%s of %s has changed the set at the other site", u.name, v.name)
	}
	if !v.deleted && !bytes.Equal(p.a.contents(v.name), v.holds) {
		p.Fatalf("after %s, the original %s has other data", u.name, v.name)
	}
}

// round checks that the standby follows, and would back up every copy (M8).
func (p *pairs) round() {
	p.b.ok(p.v.once().Err)
	selected, _ := archive.Select(p.b.m(), nil)
	for _, v := range p.all {
		if !v.deleted && (!bytes.Equal(p.b.contents(v.name), v.holds) || !slices.Contains(selected, v.name)) {
			p.Fatalf("the copy of %s is stale, or not among those that the standby backs up: %q", v.name, selected)
		}
	}
}

// check compares a promoted site with the model. No name leads to old data (M6).
func (p *pairs) check(at *site, when string) {
	for _, v := range p.all {
		switch m := at.m(); {
		case v.deleted && m.Working(v.name) != nil:
			p.Fatalf("%s, the deleted VDI %s is back", when, v.name)
		case v.deleted:
		case m.MirrorOf(m.Working(v.name)) == nil || m.Standby(m.Working(v.name)) || !bytes.Equal(at.contents(v.name), v.holds):
			p.Fatalf("%s, %s is stale, read-only or outside the set", when, v.name)
		}
	}
}

// copyOf returns the standby's copy of a subject, which may be behind it, or nil.
func (p *pairs) copyOf(v *subject) *state.VDI {
	if c := p.b.m().Member(set, v.id); c != nil {
		return c
	}
	return p.b.m().Working(v.name)
}

// refused checks that the standby does not change a copy (M1).
func (p *pairs) refused(v *subject, f func(name string) error) {
	p.Helper()
	if c := p.copyOf(v); c != nil {
		if err := f(c.Name); err == nil || p.copyOf(v) != c {
			p.Fatalf("the standby has changed its copy of %s: %v", v.name, err)
		}
	}
}

// backUpOriginal then leaves the backups to the standby.
func (p *pairs) backUpOriginal(v *subject) {
	if v.deleted {
		return
	}
	if v.dir == nil {
		v.dir = p.a.directory()
	}
	time.Sleep(time.Second) // for another tag
	p.a.backUp(v.dir, v.name)
	v.folder, v.saved = v.name, v.holds
	p.a.configure(v.name, state.BackupSetting, "false")
	p.write(v)
}

func (p *pairs) backUpCopy(v *subject) {
	c, dir := p.copyOf(v), p.b.directory()
	if c == nil {
		return
	}
	p.b.backUp(dir, c.Name)
	name := fmt.Sprint("trial", p.b.m().Index)
	p.b.ok(p.b.restore(dir, c.Name, name))
	if m := p.b.m(); m.MirrorOf(m.Working(name)) != nil || !bytes.Equal(p.b.contents(name), p.b.contents(c.Name)) {
		p.Fatalf("the backup of the copy %s restores other data, or joins the set", c.Name)
	}
}

// restoreOriginal replaces the VDI in one of three ways.
func (p *pairs) restoreOriginal(v *subject) {
	if v.deleted {
		p.trashOriginal(v)
	}
	if v.dir == nil || v.folder != v.name {
		p.backUpOriginal(v)
	}
	if way := p.r.IntN(3); way == 0 {
		p.a.rename(v.name, fmt.Sprint("damaged", p.a.m().Index))
	} else {
		p.a.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: v.name, Purge: way == 1}})
	}
	p.a.ok(p.a.restore(v.dir, v.folder, v.name))
	v.holds, v.undone, v.id = v.saved, nil, p.a.m().Working(v.name).MirrorID
}

func (p *pairs) restoreCopy(v *subject) {
	dir := p.b.directory()
	p.b.backUp(dir, "anchor")
	p.refused(v, func(name string) error { return p.b.restore(dir, "anchor", name) })
}

func (p *pairs) send(from *site, name string) {
	if _, err := from.newRun(from.otherCluster()).Disk(from.w.Ctx, name); !errors.Is(err, fs.ErrExist) || strings.Contains(err.Error(), "sheep vdi") {
		p.Fatalf("a backup of %s to the other site: %v", name, err)
	}
}

func (p *pairs) sendOriginal(v *subject) {
	if !v.deleted {
		p.send(p.a, v.name)
	}
}

func (p *pairs) sendCopy(v *subject) {
	if c := p.copyOf(v); c != nil {
		p.send(p.b, c.Name)
	}
}

// rollBackOriginal undoes an earlier rollback, or goes back behind a write.
func (p *pairs) rollBackOriginal(v *subject) {
	if v.deleted {
		return
	}
	cmd := &state.Rollback{Name: v.name, Undo: true}
	if v.undone == nil {
		cmd, v.undone = &state.Rollback{Name: v.name, Snap: "mark"}, v.holds
		p.a.w.Snapshot(v.name, "mark")
		p.write(v)
	}
	p.a.do(state.Command{Rollback: cmd})
	v.holds, v.undone = v.undone, v.holds
}

func (p *pairs) rollBackCopy(v *subject) {
	p.refused(v, func(name string) error {
		_, err := p.b.operator().RollBack(p.b.w.Ctx, manage.RollbackRequest{Name: name, Snapshot: p.b.m().Snapshots(name)[0].Tag})
		return err
	})
}

func (p *pairs) renameOriginal(v *subject) {
	if !v.deleted {
		p.a.rename(v.name, v.name+"2")
		v.name += "2"
	}
}

func (p *pairs) renameCopy(v *subject) {
	p.refused(v, func(name string) error {
		_, err := p.b.operator().RenameVDI(p.b.w.Ctx, manage.RenameRequest{Name: name, To: "renamed"})
		return err
	})
}

// trashOriginal deletes the VDI, or brings it back.
func (p *pairs) trashOriginal(v *subject) {
	if v.deleted = !v.deleted; v.deleted {
		p.a.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: v.name}})
		return
	}
	p.a.do(state.Command{Undelete: &state.Undelete{Name: v.name}})
	p.write(v)
}

// trashCopy succeeds only for a copy that has left the set.
func (p *pairs) trashCopy(v *subject) {
	remove := func(name string) error {
		_, err := p.b.operator().DeleteVDI(p.b.w.Ctx, manage.DeleteRequest{Name: name})
		return err
	}
	if c := p.copyOf(v); c != nil && p.b.m().MirrorSet(set).HasLeft(c) {
		p.b.ok(remove(c.Name))
	} else {
		p.refused(v, remove)
	}
}
