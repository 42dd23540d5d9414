package claim_test

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/seeded"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// These tests drive the hosts a and b and the guests x and y through sequences of events. Each
// sequence begins with x running on a. Two things must hold: a replaced guest writes no disk, and a
// healthy one gets no error.

var (
	sequenceLength = flag.Int("length", 3, "the events in each sequence of TestAllLongerSequences")
	sequenceSeeds  = flag.Int("seeds", 200, "the sequences of TestRandomSequences")
	oneSequence    = flag.String("sequence", "", "events that TestKnownSequences runs instead of its own")
)

var ways = []way{{libvirt: true, direct: true}, {}, {libvirt: true}, {direct: true}}

func TestAllShortSequences(t *testing.T) { enumerate(t, ways[:2], 2) }

func TestAllLongerSequences(t *testing.T) {
	tier.Long(t)
	enumerate(t, ways[:2], *sequenceLength)
}

func TestRandomSequences(t *testing.T) {
	tier.Long(t)
	for _, seed := range seeded.Range(0, *sequenceSeeds) {
		random := seeded.Stream(seed, "events")
		play(t, ways[random.IntN(len(ways))], 25, func(_ int, possible []string) string { return possible[random.IntN(len(possible))] })
	}
}

// In the first two, the source of a migration never closes its idle disk.
func TestKnownSequences(t *testing.T) {
	known := []string{
		"down-a migrate-x-a up-a fail-migration-x-b",
		"down-a migrate-x-a up-a down-b fail-migration-x-b",
		"freeze-a start-x-b wake-a crash-a stop-x-a migrate-x-b",
	}
	if *oneSequence != "" {
		known = []string{*oneSequence}
	}
	for _, text := range known {
		for _, how := range ways {
			replay(t, how, strings.Fields(text))
		}
	}
}

// enumerate tries the shorter sequences first, and does not extend one that has failed.
func enumerate(t *testing.T, ways []way, length int) {
	for _, how := range ways {
		queue := [][]string{nil}
		for i := 0; i < len(queue); i++ {
			if next := replay(t, how, queue[i]); len(queue[i]) < length {
				for _, event := range next {
					queue = append(queue, append(slices.Clip(queue[i]), event))
				}
			}
		}
		t.Logf("%+v: %d sequences", how, len(queue))
	}
}

func replay(t *testing.T, how way, events []string) []string {
	return play(t, how, len(events), func(i int, _ []string) string { return events[i] })
}

// play runs one sequence in a new cluster. If that passes, it returns the events that could follow.
func play(t *testing.T, how way, length int, choose func(i int, possible []string) string) (next []string) {
	var past []string
	passed := t.Run(fmt.Sprintf("libvirt=%v,direct=%v", how.libvirt, how.direct), func(t *testing.T) {
		root := t.TempDir()
		world.Run(t, world.Options{Nodes: 1, Groups: 1}, func(t *testing.T, w *world.World) {
			s := newSite(w, how, root)
			defer s.close()
			for i := 0; ; i++ {
				events := s.events()
				if next = slices.Sorted(maps.Keys(events)); i == length {
					break
				}
				if past = append(past, choose(i, next)); events[past[i]] == nil {
					t.Fatalf("%s is not among the possible events %v", past[i], next)
				}
				events[past[i]]()
				s.settle()
			}
			s.verify()
		})
	})
	if !passed {
		t.Errorf("%+v fails with: -run TestKnownSequences -sequence '%s'", how, strings.Join(past, " "))
		return nil
	}
	return next
}

const (
	expiry       = 12 * time.Second // is more than a silent server keeps its locks
	handoverTime = 15 * time.Second
)

// site knows what each guest may expect.
type site struct {
	*world.World
	machines []*machine
	holds    map[string]byte // by VDI: the last write of a healthy guest
}

func newSite(w *world.World, how way, root string) *site {
	s := &site{w, []*machine{newMachine(w, how, "a", root), newMachine(w, how, "b", root)}, map[string]byte{}}
	for _, vdi := range append(disksOf("x"), disksOf("y")[:readOnlyDisk]...) {
		w.Create(vdi, 4<<20)
	}
	s.start("x", s.machines[0], s.machines[1])
	return s
}

func (s *site) close() {
	for _, m := range s.machines {
		if !m.down {
			m.eachServer((*server).kill)
		}
	}
	time.Sleep(2 * time.Second)
}

func (m *machine) serves() bool { return !m.frozen && !m.down }

// events are those that can happen now, by name.
func (s *site) events() map[string]func() {
	events := map[string]func(){}
	for i, m := range s.machines {
		add := func(name string, possible bool, f func()) {
			if possible {
				events[name+"-"+m.name] = f
			}
		}
		other, inUse := s.machines[1-i], m.serves() && len(m.vms) > 0
		add("probe", m.serves(), m.probe)
		add("freeze", inUse, m.freeze)
		add("wake", m.frozen, m.wake)
		add("crash", inUse, func() { m.eachServer((*server).kill); m.up() })
		add("down", inUse, func() { m.eachServer((*server).stop); m.down = true })
		add("up", m.down, m.up)
		for _, name := range []string{"x", "y"} {
			v := m.vms[name]
			add("start-"+name, v == nil && m.serves(), func() { s.start(name, m, other) })
			if v == nil || m.frozen {
				continue
			}
			add("write-"+name, m.serves(), func() { s.use(v, busyDisk) })
			add("stop-"+name, true, v.quit)
			// Only the hook refuses a replaced guest, and it needs that guest's servers (G11).
			movable := other.serves() && other.vms[name] == nil && (!v.replaced || m.libvirt && m.serves())
			add("migrate-"+name, movable, func() { s.migrate(v, other, true) })
			add("fail-migration-"+name, movable, func() { s.migrate(v, other, false) })
		}
	}
	return events
}

// settle gives the servers time, and does what a direct.Router does for a fenced guest.
func (s *site) settle() {
	s.Pass(time.Second)
	for _, m := range s.machines {
		m.eachServer(func(server *server) {
			if m.serves() && server.keeper.Lendable() != nil {
				server.killNode()
				s.Pass(2 * time.Second)
			}
		})
	}
}

func (m *machine) freeze() {
	m.frozen = true
	m.eachServer(func(s *server) { m.w.Net.Pause(s.address); m.w.Net.Pause(s.address + "+1") })
	m.w.Pass(expiry)
}

func (m *machine) wake() {
	m.frozen = false
	m.eachServer(func(s *server) { m.w.Net.Resume(s.address); m.w.Net.Resume(s.address + "+1") })
}

func (m *machine) up() {
	m.down = false
	m.eachServer(func(s *server) { s.start().connect() })
}

// probe runs `qemu-img info` for each disk of x. It may be refused.
func (m *machine) probe() {
	for _, vdi := range disksOf("x") {
		started := m.startUnit(vdi)
		probe, _ := m.units[vdi].run(tool)
		if probe.quit(); started {
			m.stopUnit(vdi)
		}
	}
}

// start boots a guest. That replaces its QEMU on the other machine, unless that one has its locks.
func (s *site) start(name string, m, other *machine) {
	old := other.vms[name]
	locked := old != nil && !old.replaced && other.serves()
	v, err := m.launch(name, booting)
	if locked != (err != nil) {
		s.T.Fatalf("%s starts on %s with %v, and runs on %s: %v", name, m.name, err, other.name, locked)
	}
	if !locked {
		if s.use(v, busyDisk); old != nil {
			old.replaced = true
		}
	}
}

func (s *site) migrate(v *vm, to *machine, succeeds bool) {
	if err := to.announce(v.name); err != nil {
		s.T.Fatal(err)
	}
	target, err := to.launch(v.name, qemu)
	if v.replaced != (err != nil) {
		s.T.Fatalf("the target of %s starts with %v, and that guest was replaced: %v", v.name, err, v.replaced)
	}
	if v.on.serves() {
		s.use(v, busyDisk)
	}
	switch {
	case v.replaced:
	case succeeds:
		s.use(target, busyDisk)
		v.quit()
	default:
		target.quit()
		s.Pass(handoverTime + time.Second) // until then, the manual allows a second start
	}
}

// announce prepares a migration to this machine, as libvirt or an operator does.
func (m *machine) announce(guest string) error {
	if m.libvirt {
		return m.callHook(guest, "migrate begin")
	}
	c := m.manager()
	defer c.Close()
	for _, vdi := range disksOf(guest)[:readOnlyDisk] {
		if _, err := c.HandOver(m.w.Ctx, manage.HandoverRequest{Name: vdi, To: hostName(m.name), Seconds: handoverTime.Seconds()}); err != nil {
			return err
		}
	}
	return nil
}

// use has a healthy guest read all disks, and write those up to last. A replaced one tries to write
// both of its own.
func (s *site) use(v *vm, last int) {
	for i, d := range v.disks {
		if v.replaced && i != readOnlyDisk {
			if d.write('X') == nil {
				s.T.Fatalf("the replaced guest on %s has written %s", v.on.name, d.vdi)
			}
			continue
		}
		op := &client.Op{Kind: wire.KindRead, Len: 4096, Data: block(0xff)}
		if err := d.do(op); !v.replaced && (err != nil || op.Data[0] != s.holds[d.vdi]) {
			s.T.Fatalf("the healthy guest on %s reads %d from %s, which holds %d: %v", v.on.name, op.Data[0], d.vdi, s.holds[d.vdi], err)
		}
		if i <= last {
			s.holds[d.vdi]++
			if err := d.write(s.holds[d.vdi]); err != nil {
				s.T.Fatalf("the healthy guest on %s cannot write %s: %v", v.on.name, d.vdi, err)
			}
		}
	}
}

// verify ends all troubles. Then the replaced guests get the first chance to write.
func (s *site) verify() {
	for _, m := range s.machines {
		if m.frozen {
			m.wake()
		} else if m.down {
			m.up()
		}
	}
	s.settle()
	for _, replaced := range []bool{true, false} {
		for _, m := range s.machines {
			for _, name := range slices.Sorted(maps.Keys(m.vms)) {
				if v := m.vms[name]; v.replaced == replaced {
					s.use(v, idleDisk)
				}
			}
		}
	}
}
