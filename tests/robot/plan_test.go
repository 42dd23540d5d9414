package robot

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const (
	largeDrive = 2 << 30
	// overhead is what a drive needs before guests can write to it.
	overhead = state.WriteMargin + 10<<20

	rebuildAfter = 20 * time.Second
	fastClass    = "nvme"
)

// plan is the shape of a seed's cluster.
type plan struct {
	nodes, zones, groups int
	small                bool // guests can fill the drives
	witness              bool // the last node only votes
	classes              bool
	mirror               bool
	twoNetworks          bool
}

func (r *robot) makePlan() plan {
	p := plan{nodes: pick(r, []int{3, 3, 3, 3, 4, 4, 4, 5, 5, 6, 7, 8 + r.rand.IntN(5)}), groups: 8}
	p.zones = pick(r, []int{0, 0, 0, 2, 3, 3})
	p.small = p.nodes <= 5 && r.oneIn(4)
	p.witness, p.classes, p.mirror = r.oneIn(6), r.oneIn(4), !p.small && r.oneIn(8)
	p.twoNetworks = p.nodes == 4 || p.nodes == 6
	p.mirror = p.mirror || *allMirrored && !p.small
	return p
}

// build makes the cluster, its VDIs and their guests.
func (r *robot) build(p plan) {
	r.plan = p
	for i := range r.plan.nodes {
		m := r.addMachine(r.zoneOf(i), r.driveSizes(i)...)
		m.Start()
	}
	r.look(r.machines[0])
	storing := r.those(func(m *machine) bool { return len(m.drives) > 0 })
	first := r.layout(storing)
	r.notef("%+v, default %s", r.plan, describe(first))
	r.must(r.w.TryFormat(manage.FormatRequest{Copies: first.Copies, Code: first.Code, Compress: first.Compress, PGs: r.plan.groups}), "format")
	r.expect(time.Minute, "the new cluster is complete", func() bool {
		return r.w.WholeNow() && r.w.AllServe() && len(r.machines[0].Node().Voters()) >= 3
	})
	for _, m := range r.machines {
		m.id = m.Node().Self().Node
		r.notef("%v: zone %q, %d drives", m, m.zone, len(m.drives))
	}
	r.set("rebuild-after", rebuildAfter.String())
	r.set("resume-wait", "5s")
	r.set("encode-after", "1s")
	r.program = r.w.Program("guest")
	r.addGuests(storing)
	if r.plan.mirror {
		r.addStandby()
	}
	r.expect(time.Minute, "all data is in place", r.w.WholeNow)
}

func (r *robot) zoneOf(i int) string {
	if r.plan.zones == 0 {
		return ""
	}
	return fmt.Sprint("z", i%r.plan.zones)
}

func (r *robot) driveSizes(i int) (sizes []int64) {
	if r.plan.witness && i == r.plan.nodes-1 {
		return nil
	}
	drives := 1 + r.rand.IntN(2)
	if r.plan.classes && i < 3 {
		drives = 2
	}
	for range drives {
		if r.plan.small {
			sizes = append(sizes, overhead+4<<20+r.rand.Int64N(12<<20)/int64(drives))
		} else {
			sizes = append(sizes, largeDrive/2+r.rand.Int64N(largeDrive))
		}
	}
	return sizes
}

// layout chooses a redundancy that these nodes can hold.
func (r *robot) layout(nodes []*machine) manage.CreateRequest {
	var zones []string
	for _, m := range nodes {
		zones = append(zones, m.zone)
	}
	most := max(2, min(3, len(nodes)))
	list := []manage.CreateRequest{{Copies: most}, {Copies: most}, {Copies: most}, {Copies: 2}, {Copies: most, Compress: new(true)}}
	for _, code := range []string{"2:1", "2:1", "2:2", "4:2"} {
		if l, _ := (manage.FormatRequest{Code: code}).Layout(); l.CheckNodes(zones) == nil {
			list = append(list, manage.CreateRequest{Code: code})
		}
	}
	return pick(r, list)
}

func describe(q manage.CreateRequest) string {
	text := cmp.Or(q.Code, manage.Copies(q.Copies)) + manage.OnDrives(q.Class)
	if q.Compress != nil {
		text += ", compressed"
	}
	return text
}

func (r *robot) addGuests(storing []*machine) {
	r.addGuest(manage.CreateRequest{Name: "main"})
	var more []manage.CreateRequest
	if r.oneIn(2) {
		more = append(more, r.layout(storing))
	}
	if r.oneIn(8) {
		more = append(more, manage.CreateRequest{Copies: 1})
	}
	if r.plan.classes {
		for _, m := range storing[:min(3, len(storing))] {
			r.setClass(m, m.drives[1], fastClass)
		}
		more = append(more, manage.CreateRequest{Copies: min(2+r.rand.IntN(2), len(storing)), Class: fastClass})
	}
	for i, q := range more {
		q.Name = fmt.Sprint("vm", i)
		r.notef("%s has %s", q.Name, describe(q))
		r.addGuest(q)
	}
	trash := r.oneIn(3)
	if trash {
		r.addGuest(manage.CreateRequest{Name: "scratch", Copies: 1})
	}
	for _, c := range r.cells() {
		r.must(c.restore(), "write "+c.String())
	}
	if trash {
		r.notef("scratch has 1 copy, and is in the trash")
		r.deleteGuest(r.guests[len(r.guests)-1], false)
	}
	for _, g := range r.guests {
		if m := r.w.Map(); m.Pool(m.Working(g.name).Pool).Code.Encodes() {
			_, err := r.client().CompactVDI(r.ctx(), manage.VDIRequest{Name: g.name})
			r.must(err, "compact "+g.name)
			for _, c := range g.cells { // otherwise a power cut may leave the guest no encoded block
				r.must(c.writeHot(), "write "+c.String())
			}
		}
	}
}

func (r *robot) deleteGuest(g *guest, purge bool) {
	r.guests = slices.DeleteFunc(r.guests, func(o *guest) bool { return o == g })
	r.must(g.disk.Close(), "close "+g.name)
	_, err := r.client().DeleteVDI(r.ctx(), manage.DeleteRequest{Name: g.name, Purge: purge})
	r.must(err, "delete "+g.name)
}

func (r *robot) set(key, value string) {
	_, err := r.client().Configure(r.ctx(), manage.ConfigureRequest{Key: key, Value: value})
	r.must(err, "set "+key)
}

func (r *robot) setClass(m *machine, d *drive, class string) {
	_, err := m.Admin().SetDriveClass(r.ctx(), manage.DriveClassRequest{Drive: r.report(m, d).ID, Class: class})
	r.must(err, "set the class of "+d.path)
}

// report is what a node says of one of its drives.
func (r *robot) report(m *machine, d *drive) manage.Disk {
	if n, err := m.Admin().Node(r.ctx()); err == nil && n.Drive(d.path) != nil {
		return *n.Drive(d.path)
	}
	return manage.Disk{}
}
