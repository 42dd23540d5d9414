package world

import (
	"bytes"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

var (
	layouts     = flag.Int("layouts", 1, "number of random layouts in TestUnevenLayouts")
	layoutNodes = flag.Int("layout-nodes", 5, "most nodes of such a layout")
)

// piece is what the tests write to each object.
const piece = 512 << 10

// shape is a machine's zone, and the classes and usable bytes of its drives.
type shape struct {
	zone   string
	class  string
	usable []int64
}

// sizedFS gives each drive of a machine its own size.
type sizedFS struct {
	*simfs.FS
	usable []int64
}

func (f sizedFS) used(drive int) (bytes int64) {
	for name, size := range f.Files() {
		if strings.HasPrefix(name, fmt.Sprintf("/disk%d/", drive)) && !strings.Contains(name, "journal") && !strings.HasSuffix(name, "reserve") {
			bytes += min(size, piece+4*client.BlockSize) // the rest of an object's file is holes
		}
	}
	return bytes
}

func (f sizedFS) Statfs(name string) (vfs.Stat, error) {
	drive := 0
	fmt.Sscanf(name, "/disk%d", &drive)
	_, err := f.FS.Statfs(name)
	total := (144<<20 + f.usable[drive]) * 64 / 63 // state.Disk.Capacity is the usable size then
	return vfs.Stat{Total: total, Free: state.WriteMargin + f.usable[drive] - f.used(drive)}, err
}

// uneven is a cluster of shaped machines, with a guest that writes.
type uneven struct {
	*World
	shapes  sync.Map // host → shape
	vdis    []*Disk
	objects int // written, in all VDIs in turn
	round   byte
}

func runUneven(t *testing.T, shapes []shape, f func(u *uneven)) {
	u := new(uneven)
	for i, s := range shapes {
		u.shapes.Store(fmt.Sprint("n", i), s)
	}
	setup := func(m *Machine, o *daemon.Options) {
		s, _ := u.shapes.Load(m.Host)
		o.Node.Zone, o.Node.Class, o.Node.Store.FS = s.(shape).zone, s.(shape).class, sizedFS{m.FS(), s.(shape).usable}
	}
	Run(t, Options{Nodes: len(shapes), Disks: len(shapes[0].usable), Groups: 32, Setup: setup}, func(t *testing.T, w *World) {
		u.World = w
		w.Propose(&state.Command{Set: &state.Set{Key: "rebuild-after", Value: "10s"}})
		w.Until(time.Minute, "all drives have a class", func() bool {
			return !slices.ContainsFunc(w.Map().Nodes, func(n *state.Node) bool { return n.Disks[0].Class == "" })
		})
		f(u)
	})
}

func (u *uneven) join(s shape) *Machine {
	m := u.Add()
	u.shapes.Store(m.Host, s)
	m.Start()
	return m
}

func (u *uneven) create(name, class string) {
	u.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: name, Size: 64 << 30, Class: class}})
	u.vdis = append(u.vdis, u.Program("guest-"+name).Disk(name))
}

// fullness is that of the fullest drive, and of all together.
func (u *uneven) fullness() (fullest, mean float64) {
	var used, usable int64
	for _, m := range u.Machines() {
		s, _ := u.shapes.Load(m.Host)
		for i, size := range s.(shape).usable {
			bytes := sizedFS{FS: m.FS()}.used(i)
			fullest, used, usable = max(fullest, float64(bytes)/float64(size)), used+bytes, usable+size
		}
	}
	return fullest, float64(used) / float64(usable)
}

func (u *uneven) at(object int) (*Disk, int64) {
	return u.vdis[object%len(u.vdis)], int64(object/len(u.vdis)) * client.ObjectSize
}

// fill writes until the cluster is so full, or one drive is 80 % full.
func (u *uneven) fill(part float64) {
	for fullest, mean := u.fullness(); mean < part && fullest < 0.8; fullest, mean = u.fullness() {
		d, off := u.at(u.objects)
		if _, err := d.WriteAt(bytes.Repeat([]byte{1}, piece), off); err != nil {
			u.T.Fatal(err)
		}
		u.objects++
		time.Sleep(300 * time.Millisecond) // the balancer needs a few seconds for a round
	}
}

// probe overwrites and reads a block of every third object.
func (u *uneven) probe(when string) {
	u.round++
	done := make(chan error, 1)
	go func() {
		var err error
		for i := int(u.round) % 3; i < u.objects && err == nil; i += 3 {
			d, off := u.at(i)
			got := make([]byte, 2*client.BlockSize)
			if _, err = d.WriteAt(bytes.Repeat([]byte{u.round}, client.BlockSize), off); err == nil {
				_, err = d.ReadAt(got, off)
			}
			if err == nil && (got[0] != u.round || got[client.BlockSize] != 1) {
				err = fmt.Errorf("object %d reads wrong", i)
			}
		}
		done <- err
	}()
	u.Until(2*time.Minute, "the guest is served "+when, func() bool { return len(done) > 0 })
	if err := <-done; err != nil {
		u.T.Fatalf("%s: %v", when, err)
	}
}

// guestsRun probes while the cluster reacts to an event.
func (u *uneven) guestsRun(after string) {
	for range 4 {
		u.probe("after " + after)
		time.Sleep(6 * time.Second)
	}
}

func (u *uneven) survives(machines ...*Machine) bool {
	var ids []state.NodeID
	for _, m := range machines {
		ids = append(ids, m.Node().Self().Node)
	}
	u.Until(time.Minute, "there is a leader", func() bool { return u.Leader() != nil })
	return u.Map().ImpactOf(u.Leader().Node().Voters(), ids...).Survived()
}

func (u *uneven) running() []*Machine {
	return slices.DeleteFunc(slices.Clone(u.Machines()), func(m *Machine) bool { return m.Node() == nil })
}

// tryLosses cuts the power of each node and each zone whose loss the cluster claims to survive.
func (u *uneven) tryLosses() (tried int) {
	losses, zones := [][]*Machine{}, map[string][]*Machine{}
	for _, m := range u.running() {
		s, _ := u.shapes.Load(m.Host)
		losses, zones[s.(shape).zone] = append(losses, []*Machine{m}), append(zones[s.(shape).zone], m)
	}
	for _, zone := range []string{"a", "b", "c", "d"} {
		if len(zones[zone]) > 1 {
			losses = append(losses, zones[zone])
		}
	}
	for _, lost := range losses {
		if !u.survives(lost...) {
			continue
		}
		u.Kill(Power, lost...)
		u.probe(fmt.Sprintf("without %s and %d more", lost[0].Host, len(lost)-1))
		for _, m := range lost {
			m.Start()
		}
		u.Until(time.Minute, "they are back", func() bool { return u.AllServe(lost...) })
		time.Sleep(4 * time.Second)
		tried++
	}
	return tried
}

func randomShape(r *rand.Rand, zones int) shape {
	return shape{[]string{"a", "b", "c", "d"}[r.IntN(zones)], []string{"ssd", "ssd", "hdd"}[r.IntN(3)], []int64{(8 + r.Int64N(8)) << 20, (8 + r.Int64N(16)) << 20}}
}

// Nodes and drives die, join and leave in well filled clusters, and no guest gets ENOSPC (R33).
func TestUnevenLayouts(t *testing.T) {
	for seed := range *layouts {
		r := rand.New(rand.NewPCG(uint64(seed), 47))
		zones, shapes := 1+r.IntN(4), make([]shape, *layoutNodes-seed*7%*layoutNodes)
		for i := range shapes {
			shapes[i] = randomShape(r, zones)
		}
		t.Run(fmt.Sprintf("seed=%d,nodes=%d", seed, len(shapes)), func(t *testing.T) {
			runUneven(t, shapes, func(u *uneven) {
				if u.create("plain", ""); u.Map().CheckClass("ssd", 0) == nil {
					u.create("fast", "ssd")
				}
				u.fill(0.5 + 0.3*r.Float64())
				fullest, mean := u.fullness()
				tried := u.tryLosses()
				for _, event := range r.Perm(4) {
					u.happen(event, r, zones)
				}
				after, _ := u.fullness()
				t.Logf("%.0f%% full, the fullest drive %.0f%% and in the end %.0f%%; %d losses tried", 100*mean, 100*fullest, 100*after, tried)
			})
		})
	}
}

func (u *uneven) happen(event int, r *rand.Rand, zones int) {
	m := u.running()[r.IntN(len(u.running()))]
	switch {
	case event == 0:
		m = u.join(randomShape(r, zones))
		u.guestsRun(m.Host + " has joined")
	case !u.survives(m):
	case event == 1:
		m.Scrap()
		u.guestsRun(m.Host + " has died")
	case event == 2:
		m.Disturb(func(op, name string) error {
			if strings.HasPrefix(name, "/disk1") && op != "statfs" {
				return syscall.EIO
			}
			return nil
		})
		u.guestsRun("a drive of " + m.Host + " has failed")
	default:
		u.Propose(&state.Command{NodeOut: &state.NodeOut{Node: m.Node().Self().Node, Drain: true}})
		u.guestsRun(m.Host + " has begun to leave")
	}
}

// The rack mate of a dead node has no room for its data. The status says so until a node is added.
func TestR33RebuildLeavesRoomForGuests(t *testing.T) {
	var shapes []shape
	for _, zone := range []string{"a", "b", "c", "c"} {
		shapes = append(shapes, shape{zone: zone, usable: []int64{24 << 20}})
	}
	shapes[2].usable, shapes[3].usable = []int64{12 << 20}, []int64{12 << 20}
	runUneven(t, shapes, func(u *uneven) {
		u.create("plain", "")
		u.fill(0.65)
		u.Machine(3).Scrap()
		u.guestsRun("a node has died")
		st, err := u.Machine(0).Admin().Status(u.Ctx)
		if err != nil || st.State != "degraded" || len(st.Shortages) != 1 || st.Shortages[0].Zone != "c" || !strings.Contains(st.Text, "space is missing") {
			t.Fatalf("status %q, shortages %+v: %v", st.Text, st.Shortages, err)
		}
		if fullest, _ := u.fullness(); fullest > 0.95 {
			t.Errorf("the rebuild has filled a drive to %.0f%%", 100*fullest)
		}
		u.join(shape{zone: "c", usable: []int64{16 << 20}})
		u.Whole()
	})
}

// A VDI changes its class while it is written, and a transfer without room waits.
func TestR33TransferBetweenClasses(t *testing.T) {
	var shapes []shape
	for range 3 {
		shapes = append(shapes, shape{class: "hdd", usable: []int64{32 << 20, 8 << 20}})
	}
	runUneven(t, shapes, func(u *uneven) {
		for _, n := range u.Map().Nodes {
			u.Propose(&state.Command{SetClass: &state.SetClass{Disk: n.Disks[1].UUID, Class: "ssd"}})
		}
		onSSD := func() int64 { return u.Machine(0).Node().Stores()[1].DataBytes() }
		u.create("vm", "hdd")
		u.fill(0.3)
		if onSSD() != 0 {
			t.Fatalf("%d bytes of an hdd VDI are on an ssd drive", onSSD())
		}
		u.Propose(&state.Command{AlterCopy: &state.AlterCopy{Name: "vm", Class: "ssd"}})
		u.guestsRun("the transfer has begun")
		st, err := u.Machine(0).Admin().Status(u.Ctx)
		if err != nil || len(st.Transfers) != 1 || len(st.Shortages) == 0 || st.Shortages[0].Class != "ssd" || onSSD() == 0 {
			t.Fatalf("transfers %+v, shortages %+v, %d bytes moved: %v", st.Transfers, st.Shortages, onSSD(), err)
		}
		u.Propose(&state.Command{AlterCopy: &state.AlterCopy{Name: "vm", Class: "hdd"}})
		u.Until(5*time.Minute, "the VDI is back", func() bool { return len(u.Map().Transfers) == 0 && onSSD() == 0 })
		u.probe("in the end")
	})
}
