package simulation

import (
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// raftFiles stands for raft's entries, vote and snapshots, which a world keeps in memory.
const raftFiles = "raft"

// fatal are the files whose damage may cost their drive. A node must repair all others by itself.
var fatal = []string{"identity", "catalog", "journal", "incarnations"}

// damage flips a bit in any file of a node but those that rot has. The node is running or
// stopped, and is restarted afterwards. If it cannot repair the damage, the operator follows the
// manual. Nothing else is damaged before every group is whole again.
func (d *driver) damage() {
	w := d.w
	m := d.dispensable()
	if m == nil {
		d.skip()
		return
	}
	w.done.faults.Add(1)     // it takes as long as two others
	m.faults.any.Store(true) // its daemon may give up
	if d.r.IntN(3) > 0 {
		d.stop(m)
	}
	file := m.damageFile(d.r)
	w.seen.add("damage: " + kindOf(file))
	if m.Node() != nil {
		if d.r.IntN(2) == 0 {
			w.scrub()
		}
		d.stop(m)
	}
	err := m.started(m.TryStart())
	if err == nil && d.r.IntN(3) == 0 { // in the middle of the repair
		w.pass(300 * time.Millisecond)
		d.stop(m)
		err = m.started(m.TryStart())
	}
	if err == nil {
		w.until(healTime, m.Host+" repairs itself or gives up", func() bool { return m.Err() != nil || m.repaired() })
		err = m.Err()
	}
	if err != nil || m.failedDrive() != "" {
		w.event("%s needs an operator: %v", m.Host, err)
		if !slices.Contains(fatal, kindOf(file)) {
			w.t.Errorf("%s does not repair one bit in %s: %v", m.Host, file, err)
		}
		d.replaceDrive(m, strings.HasPrefix(file, secondDisk))
	}
	m.faults.clear()
	w.until(healTime, "every group is whole after the damage", w.WholeNow)
	if kindOf(file) == "catalog" {
		// With a damaged last batch the store returns to the checkpoint before, and
		// misses the files that were removed since. The scrub has them repaired within a minute.
		w.until(healTime, "the lost objects are repaired", func() bool { time.Sleep(time.Second); return w.rotten() == 0 })
	}
}

// dispensable returns a machine that the cluster can do without, after all faults are undone. It is
// nil if there is none.
func (d *driver) dispensable() *machine {
	if d.w.copies < 2 || !d.wellAgain() {
		return nil
	}
	for _, m := range d.present() {
		if !m.repaired() || len(m.Node().Voters()) < 3 {
			return nil
		}
	}
	if m := d.machine(); m.replaceable() {
		return m
	}
	return nil
}

// replaceable says that the node's drives know its incarnation. They do not while they are full
// or in quarantine since its start, and --replace then rightly refuses them.
func (m *machine) replaceable() bool {
	inc := strconv.FormatUint(m.Node().Self().Inc, 16)
	return m.failedDrive() == "" && !slices.ContainsFunc(m.Node().Stores(), func(st *objstore.Store) bool {
		known, _ := st.Meta("incarnations")
		return !slices.Contains(strings.Fields(string(known)), inc)
	})
}

// stop ends a machine's daemon in any of the three ways.
func (d *driver) stop(m *machine) {
	if k := d.r.IntN(3); k > 0 {
		d.w.end(way(k == 1), m)
	} else if err := m.Stop(); err != nil {
		d.w.event("%s: %v", m.Host, err)
	}
}

// repaired says that the machine's node serves, with a raft log.
func (m *machine) repaired() bool {
	n := m.Node()
	self, serves := m.Serves()
	return n != nil && serves && m.w.Map().InService(self) && !n.Fetching()
}

// failedDrive is the identity of a drive that the node does not use; "": there is none.
func (m *machine) failedDrive() string {
	if n := m.Node(); n != nil {
		for _, k := range n.Disks() {
			if k.State == node.DiskFailed || k.State == node.DiskMissing {
				return k.UUID
			}
		}
	}
	return ""
}

// kindOf is one name for all segments of the journal, and for a JSON file and its spare.
func kindOf(file string) string {
	if strings.Contains(file, "/journal/") {
		return "journal"
	}
	name, _, _ := strings.Cut(path.Base(file), ".json")
	return name
}

// damageFile flips one bit that is in use, and returns the file. Each kind of file is equally
// likely, and raft's files together as likely as four.
func (m *machine) damageFile(r *rand.Rand) string {
	fs := m.FS()
	sizes, byKind := fs.Files(), map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(sizes)) {
		unused := strings.Contains(name, "replaced-") || strings.Contains(name, ".damaged-")
		if !unused && !holdsBlocks(name) && len(written(fs, name)) > 0 {
			byKind[kindOf(name)] = append(byKind[kindOf(name)], name)
		}
	}
	kinds := slices.Sorted(maps.Keys(byKind))
	switch k := r.IntN(len(kinds) + 4); {
	case k == len(kinds):
		m.w.event("%s loses its raft log", m.Host)
		m.w.end(world.Kill, m)
		m.Log().Lose()
	case k > len(kinds):
		m.w.event("a bit flips in raft's files on %s: %v", m.Host, m.Log().Flip(r))
	default:
		name := byKind[kinds[k]][r.IntN(len(byKind[kinds[k]]))]
		if blocks := written(fs, name); len(blocks) > 0 {
			off := blocks[r.IntN(len(blocks))] * objstore.BlockSize
			bit := off*8 + r.Int64N(8*max(1, min(objstore.BlockSize, sizes[name]-off)))
			m.w.event("bit %d flips in %s on %s: %v", bit, name, m.Host, fs.Flip(name, bit))
		}
		return name
	}
	return raftFiles
}

// replaceDrive is the manual's answer to a drive that has failed.
func (d *driver) replaceDrive(m *machine, second bool) {
	switch w := d.w; {
	case second:
		w.seen.add("damage: the operator replaced the second drive")
		d.replaceSecond(m)
	case m.hasSecond():
		w.seen.add("damage: the operator replaced the first drive")
		d.replaceFirst(m, m.LoseFirstDir)
	default:
		w.seen.add("damage: the operator replaced the node")
		w.end(world.Kill, m)
		m.Scrap()
		w.mu.Lock()
		m.gone = true
		w.mu.Unlock()
		if n := w.Map().NodeByUUID(m.uuid); n != nil {
			w.until(healTime, m.Host+" is down", func() bool { return !w.Map().Node(n.ID).Up })
			w.must(&state.Command{NodeOut: &state.NodeOut{Node: n.ID, Remove: true}})
		}
		x := w.addMachine("", 64)
		w.event("%s joins in place of %s", x.Host, m.Host)
		x.run()
	}
}

// replaceSecond puts an empty drive in place of the second, removes the old one and adds the new.
func (d *driver) replaceSecond(m *machine) {
	w := d.w
	w.end(world.Kill, m)
	m.Empty(secondDisk)
	if err := m.started(m.TryStart()); err != nil {
		w.t.Errorf("start %s with an empty second drive: %v", m.Host, err)
	}
	if !w.until(healTime, m.Host+" serves without its second drive", m.repaired) {
		return
	}
	if failed := m.failedDrive(); failed != "" {
		var err error
		if !w.until(healTime, "the drive is removed", func() bool { err = m.Node().RemoveDisk(failed); return err == nil }) {
			w.t.Errorf("remove the second drive of %s: %v", m.Host, err)
		}
		if _, err := m.Node().AddDisk(w.Ctx, secondDisk); err != nil {
			w.t.Errorf("add the new second drive of %s: %v", m.Host, err)
		}
	}
}

// hasSecond says that the machine's second drive holds a store.
func (m *machine) hasSecond() bool {
	_, err := objstore.ReadIdentity(objstore.Config{Dir: secondDisk, FS: m.FS()})
	return err == nil
}

// replace has a node lose its identity, with its first drive or alone, and come back by --replace.
func (d *driver) replace() {
	m := d.dispensable()
	if m == nil || len(m.Node().Stores()) == 0 {
		d.skip()
		return
	}
	lose, what := func() { m.DestroyEpochFile("node.json") }, "node.json"
	if m.hasSecond() && d.r.IntN(4) > 0 {
		lose, what = m.LoseFirstDir, "its first directory"
	}
	d.w.event("%s loses %s", m.Host, what)
	d.w.seen.add("replace: a node lost " + what)
	d.replaceFirst(m, lose)
	d.w.until(healTime, "every group is whole after the replacement", d.w.WholeNow)
}

// replaceFirst starts a node with --replace after a loss. It must keep its number. Sometimes it is
// stopped in the middle.
func (d *driver) replaceFirst(m *machine, lose func()) {
	w := d.w
	was := w.Map().NodeByUUID(m.uuid).ID
	w.end(world.Power, m)
	lose()
	w.pass(3 * time.Second)
	err := m.started(m.StartReplacing())
	if err == nil && d.r.IntN(2) == 0 {
		w.pass(time.Duration(1+d.r.IntN(20)) * 100 * time.Millisecond)
		w.event("%s is stopped during its replacement", m.Host)
		d.stop(m)
		err = m.started(m.TryStart())
	}
	if err != nil {
		w.t.Errorf("start %s with --replace: %v", m.Host, err)
	} else if w.until(healTime, m.Host+" serves after its replacement", m.repaired) && m.Node().Self().Node != was {
		w.t.Errorf("%s was node %d, and is node %d after its replacement", m.Host, was, m.Node().Self().Node)
	}
}
