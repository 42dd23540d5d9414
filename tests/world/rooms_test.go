package world

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// rooms is a cluster in two rooms, with a witness at a third site. sites has the site of each
// machine. The first one founds the cluster, and so leads it.
type rooms struct {
	*World
	sites []string
}

// roomsPlan is the layout of a test.
type roomsPlan struct {
	perRoom int
	leader  string
	secure  bool
	far     time.Duration // to the witness, in one direction; 30 ms
}

// siteOf is a, b or witness. The guests' hosts are named after their rooms.
func (r rooms) siteOf(host string) string {
	var i int
	if _, err := fmt.Sscanf(host, "n%d", &i); err != nil {
		return host
	}
	return r.sites[i]
}

func (r rooms) at(site string) []*Machine {
	return slices.DeleteFunc(slices.Clone(r.Machines()), func(m *Machine) bool { return r.siteOf(m.Host) != site })
}

// delay is for one direction, so round trips take twice as long.
func (r rooms) delay(from, to string, far time.Duration) time.Duration {
	switch a, b := r.siteOf(from), r.siteOf(to); {
	case a == b:
		return 50 * time.Microsecond
	case a == "witness" || b == "witness":
		return cmp.Or(far, 30*time.Millisecond)
	}
	return 2 * time.Millisecond
}

// cut stops all traffic between two sites, that of their guests included.
func (r rooms) cut(a, b string) {
	hosts := func(site string) []string {
		list := []string{site}
		for _, m := range r.at(site) {
			list = append(list, m.Host)
		}
		return list
	}
	for _, x := range hosts(a) {
		for _, y := range hosts(b) {
			r.Net.Cut(x, y)
			r.Net.Cut(y, x)
		}
	}
}

// lose cuts the power of a site. Its machines do not even refuse connections.
func (r rooms) lose(site string) {
	for _, other := range []string{"a", "b", "witness"} {
		if other != site {
			r.cut(site, other)
		}
	}
	r.Kill(Power, r.at(site)...)
}

// writer writes and flushes all over a disk, and remembers what was flushed.
type writer struct {
	disk    *Disk
	flushed byte
	longest time.Duration // of a request
	paused  time.Duration // the sum of those that took more than a second
}

const roomsDiskBytes = 64 << 20

func (g *writer) run(t *testing.T, d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		data := bytes.Repeat([]byte{g.flushed + 1}, 4096)
		for off := int64(0); off < roomsDiskBytes; off += 4 << 20 {
			g.timed(t, func() error { _, err := g.disk.WriteAt(data, off); return err })
		}
		g.timed(t, g.disk.Flush)
		g.flushed = data[0]
	}
}

func (g *writer) timed(t *testing.T, request func() error) {
	began := time.Now()
	if err := request(); err != nil {
		t.Error(err)
	}
	took := time.Since(began)
	if g.longest = max(g.longest, took); took > time.Second {
		g.paused += took
	}
}

func (g *writer) check(t *testing.T) {
	data := make([]byte, 4096)
	for off := int64(0); off < roomsDiskBytes; off += 4 << 20 {
		if _, err := g.disk.ReadAt(data, off); err != nil || bytes.Count(data, []byte{g.flushed}) != len(data) {
			t.Errorf("at %d: read %d, want %d: %v", off, data[0], g.flushed, err)
		}
	}
}

func TestTwoRooms(t *testing.T) { testLosses(t, 3, "witness") }

func TestTwoRoomsWithOtherLeaders(t *testing.T) {
	tier.Long(t)
	testLosses(t, 2, "witness")
	for _, leader := range []string{"a", "b"} {
		testLosses(t, 2, leader)
		testLosses(t, 3, leader)
	}
}

func testLosses(t *testing.T, perRoom int, leader string) {
	losses := []struct {
		name   string
		guests []string // the rooms whose guests go on
		lose   func(rooms)
	}{
		{"a room", []string{"a"}, func(r rooms) { r.lose("b") }},
		{"the witness", []string{"a", "b"}, func(r rooms) { r.lose("witness") }},
	}
	for _, loss := range losses {
		t.Run(fmt.Sprintf("%d+%d nodes, leader in %s, %s is lost", perRoom, perRoom, leader, loss.name), func(t *testing.T) {
			testRooms(t, roomsPlan{perRoom: perRoom, leader: leader}, loss.guests, loss.lose)
		})
	}
	testLine(t, roomsPlan{perRoom: perRoom, leader: leader})
}

func TestLineBetweenLargerRooms(t *testing.T) { testLine(t, roomsPlan{perRoom: 5, leader: "a"}) }

func TestLineBetweenRoomsOfAnySize(t *testing.T) {
	tier.Long(t)
	testLine(t, roomsPlan{perRoom: 8, leader: "a"})
	testLine(t, roomsPlan{perRoom: 8, leader: "witness"})
	testLine(t, roomsPlan{perRoom: 5, leader: "b", secure: true})
	testLine(t, roomsPlan{perRoom: 2, leader: "witness", far: 75 * time.Millisecond})
}

// testLine cuts the line between the rooms. No lease may end, and no in-sync set may change.
func testLine(t *testing.T, p roomsPlan) {
	t.Run(fmt.Sprintf("%d+%d nodes, leader in %s, the line is lost", p.perRoom, p.perRoom, p.leader), func(t *testing.T) {
		testRooms(t, p, []string{"a", "b"}, func(r rooms) {
			defer undisturbed(r.T, r.World)()
			r.cut("a", "b")
			time.Sleep(lossTime)
			for _, m := range r.at("b") {
				if n := m.Node(); len(n.Detours()) != p.perRoom || len(n.Engine().Slow()) > 0 {
					r.T.Errorf("%s has detours to %v, and calls %v slow", m.Host, n.Detours(), n.Engine().Slow())
				}
			}
			r.Net.HealAll()
			r.Until(15*time.Second, "the nodes return to the line", func() bool { return len(detours(r.World)) == 0 })
		})
	})
}

// lossTime is how long the guests write after a loss.
const lossTime = 22 * time.Second

func testRooms(t *testing.T, p roomsPlan, guests []string, lose func(rooms)) {
	perRoom, leader := p.perRoom, p.leader
	r := rooms{sites: append(slices.Repeat([]string{"a", "b"}, perRoom), "witness")}
	first := slices.Index(r.sites, leader)
	r.sites[0], r.sites[first] = leader, r.sites[0]
	setup := func(m *Machine, o *daemon.Options) {
		if o.Node.Zone = r.siteOf(m.Host); o.Node.Zone == "witness" {
			o.Node.VNodes = 0
		}
	}
	Run(t, Options{Nodes: 2*perRoom + 1, Copies: 4, MinCopies: 2, Secure: p.secure, Setup: setup, LoseUnsynced: true}, func(t *testing.T, w *World) {
		r := rooms{w, r.sites}
		w.Net.Latency(func(from, to string) time.Duration { return r.delay(from, to, p.far) })
		w.Until(time.Minute, "five nodes vote, and the witness is one", func() bool {
			voters := w.Leader().Node().Voters()
			return len(voters) == 5 && slices.Contains(voters, r.at("witness")[0].Node().UUID())
		})
		time.Sleep(5 * time.Second)
		for _, g := range w.Map().Groups {
			if inA := slices.DeleteFunc(slices.Clone(g.InSync), func(b state.Member) bool { return w.Map().Node(b.Node).Zone != "a" }); len(inA) != 2 || len(g.InSync) != 4 {
				t.Fatalf("group %d has %v, want two copies in each room", g.ID, g.InSync)
			}
		}
		if st, err := w.Machine(0).Admin().Status(w.Ctx); err != nil || !st.Survives.Zone {
			t.Errorf("the cluster does not claim to survive a zone: %+v, %v", st.Survives, err)
		}
		writers := map[string]*writer{}
		for _, room := range guests {
			w.Create("program-"+room, roomsDiskBytes)
			w.Create("node-"+room, roomsDiskBytes)
			writers["sheep-nbd in "+room] = &writer{disk: w.Program(room).Disk("program-" + room)}
			writers["a node in "+room] = &writer{disk: r.at(room)[0].Disk("node-" + room)}
		}
		var wg sync.WaitGroup
		for _, g := range writers {
			wg.Go(func() { g.run(t, 3*time.Second+lossTime) })
		}
		w.Pass(3 * time.Second)
		if at := r.siteOf(w.Leader().Host); at != leader {
			t.Errorf("the leader is in %s", at)
		}
		lose(r)
		wg.Wait()
		for name, g := range writers {
			if t.Logf("%s: the longest pause: %v; all: %v", name, g.longest, g.paused); g.longest > 5*time.Second {
				t.Errorf("%s: want at most 5s", name)
			}
			g.check(t)
		}
		w.Net.HealAll()
		for _, m := range w.Machines() {
			if m.Node() == nil {
				m.Start()
			}
		}
		w.Whole()
		for _, g := range writers {
			g.check(t)
		}
	})
}
