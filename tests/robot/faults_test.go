package robot

import (
	"bytes"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
	"github.com/sheepdog-go/sheepdog/tests/seeded"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// fault is something that happens to a cluster, and stays until the operator acts. cause reports
// whether it was possible.
type fault struct {
	name   string
	weight int
	cause  func(*robot) bool
}

var faults = []fault{
	{"node", 6, (*robot).loseNode},
	{"leader", 2, (*robot).loseLeader},
	{"quorum", 2, (*robot).loseQuorum},
	{"rescue", 3, (*robot).rescueHastily},
	{"blackout", 3, (*robot).blackout},
	{"drive", 5, (*robot).loseDrive},
	{"breakdown", 3, (*robot).breakDrive},
	{"passing", 4, (*robot).passingTrouble},
	{"unmount", 4, (*robot).unmountDrive},
	{"sectors", 2, (*robot).spoilSectors},
	{"foreign", 2, (*robot).fillDrive},
	{"fill", 12, (*robot).fillCluster},
	{"drain", 4, (*robot).drain},
	{"pull", 1, (*robot).removeWorkingDrive},
	{"maintenance", 2, (*robot).maintain},
	{"isolate", 1, (*robot).isolate},
	{"link", 1, (*robot).cutLink},
	{"peer-link", 4, (*robot).unplugPeerLink},
	{"slow-link", 1, (*robot).slowLink},
	{"slow-drive", 1, (*robot).slowDrive},
	{"log", 1, (*robot).fillLog},
	{"copies", 2, (*robot).changeCopies},
	{"create", 2, (*robot).createPool},
	{"min-copies", 2, (*robot).changeMinCopies},
	{"standby", 12, (*robot).fillStandby},
	{"diverge", 8, (*robot).promoteStandby},
	{"split", 4, (*robot).split},
	{"fork", 4, (*robot).fork},
	{"metadata", 1, (*robot).damageMetadata},
	{"certificate", 1, (*robot).ageCertificate},
	{"backup", 1, (*robot).failBackup},
	{"crashes", 1, (*robot).crashOften},
}

// urnOf has the faults of a seed. Each kind has random numbers of its own.
func urnOf(seed uint64) seeded.Urn[fault] {
	urn := seeded.Urn[fault]{Seed: seed}
	for _, f := range faults {
		if *onlyFaults == "" || slices.Contains(strings.Split(*onlyFaults, ","), f.name) {
			urn.Add(f.name, f.weight, f)
		}
	}
	return urn
}

// strike causes one fault.
func (r *robot) strike() {
	if r.faults.Empty() {
		r.fatalf("-robot.faults: faults_test.go lists none of %q", *onlyFaults)
	}
	for range 10 {
		var f fault
		if f, r.rand = r.faults.Draw(); len(r.those((*machine).stores)) == 0 || f.cause(r) {
			return
		}
	}
}

// down ends machines, some of them permanently. One with a drive always remains.
func (r *robot) down(machines ...*machine) {
	r.kill(pick(r, []world.Way{world.Kill, world.Vanish, world.Power}), machines...)
	permanent := r.oneIn(2)
	for _, m := range machines {
		left := r.those(func(o *machine) bool { return o != m && !o.lost && len(o.drives) > 0 })
		if m.lost = permanent && len(left) > 0 && !r.oneIn(5); m.lost {
			m.Scrap()
		}
		r.notef("FAULT: %v is down; permanently: %v", m, m.lost)
	}
}

func (r *robot) loseNode() bool {
	r.down(pick(r, r.those((*machine).runs)))
	return true
}

func (r *robot) loseLeader() bool {
	leaders := r.those(func(m *machine) bool { return m.Machine == r.w.Leader() })
	if len(leaders) > 0 {
		r.down(leaders...)
		r.watch()
	}
	return len(leaders) > 0
}

func (r *robot) voters() []*machine {
	return r.those(func(m *machine) bool {
		n, err := m.Admin().Node(r.ctx())
		return err == nil && n.Self.Voter
	})
}

func (r *robot) loseQuorum() bool {
	voters := r.voters()
	if len(voters) < 3 {
		return false
	}
	r.down(some(r, voters, len(voters)/2+1)...)
	return true
}

// rescueHastily continues without a majority of the voters, although one of them can return.
func (r *robot) rescueHastily() bool {
	voters := r.voters()
	if len(voters) < 3 || r.plan.witness || r.isSlow() || !r.w.WholeNow() || len(r.those(func(m *machine) bool { return m.cutOff || !m.serves() })) > 0 {
		return false
	}
	gone := some(r, voters, len(voters)/2+1)
	r.kill(world.Power, gone...)
	for _, m := range gone[1:] {
		m.lost = true
		m.Scrap()
	}
	r.notef("FAULT: a rescue without %v, of which only the first can return", gone)
	r.expectFinding(health.NoQuorum)
	r.must(r.rescue(r.contact(), health.Remedy{Loses: true}), "rescue")
	return true
}

// blackout cuts all power. Only some machines start again by themselves.
func (r *robot) blackout() bool {
	running := r.those((*machine).runs)
	r.kill(world.Power, running...)
	back := some(r, running, pick(r, []int{max(1, len(running)-1), 1 + r.rand.IntN(len(running))}))
	r.notef("FAULT: a blackout, after which %v start", back)
	for _, m := range back {
		r.start(m)
	}
	r.watch()
	return true
}

// watch reads the status for some seconds, to see the findings that pass by themselves.
func (r *robot) watch() {
	for range 8 {
		if time.Sleep(time.Second); r.contact() != nil {
			r.look(r.contact())
		}
	}
}

// workingDrive chooses a drive that a node uses.
func (r *robot) workingDrive() (*machine, *drive) {
	m := pick(r, r.those((*machine).stores))
	return m, pick(r, slices.DeleteFunc(slices.Clone(m.drives), func(d *drive) bool { return !d.works() }))
}

func (r *robot) loseDrive() bool { return r.failDrive(true) }

func (r *robot) failDrive(permanently bool) bool {
	m, d := r.workingDrive()
	d.lost = permanently
	d.failed.Store(true)
	r.notef("FAULT: drive %s of %v fails; permanently: %v", d.path, m, d.lost)
	r.await(10*time.Second, func() bool { // a drive fails at its next write
		r.visit(0)
		state := r.report(m, d).State
		return state == "failed" || state == ""
	})
	return true
}

func (r *robot) unmountDrive() bool {
	m, d := r.workingDrive()
	if d == m.drives[0] {
		return false
	}
	r.kill(world.Kill, m)
	d.mounted.Store(false)
	d.lost = r.oneIn(3)
	r.notef("FAULT: %v restarts without drive %s; permanently: %v", m, d.path, d.lost)
	r.start(m)
	r.await(15*time.Second, m.serves)
	return true
}

// spoilSectors corrupts a cold block in one or all of its copies or shards. A check then stands in
// for the scrub.
func (r *robot) spoilSectors() bool {
	if !r.w.WholeNow() || len(r.visit(time.Second).troubles()) > 0 {
		return false
	}
	c, left := pick(r, r.cells()), pick(r, []int{1, 100})
	spoiled := 0
	for _, m := range r.those((*machine).stores) {
		for _, d := range m.drives {
			if d.works() && spoiled < left && r.spoil(d, c) {
				spoiled++
			}
		}
	}
	m := r.w.Map()
	for _, o := range r.cells() { // all shards of the group are hit, also those of other VDIs
		if o != c && (o.group(m) != c.group(m) || len(m.Group(c.group(m)).Holders) == 0) {
			continue
		}
		o.spoiled = true
		for _, p := range r.pieces { // they share shards with the cell
			p.givenUp = p.givenUp || spoiled > 1 && p.guest == o.guest
		}
	}
	r.notef("FAULT: a bad sector in %d copies or shards of %v", spoiled, c)
	_, err := r.client().Verify(r.ctx(), manage.VerifyRequest{VDI: c.guest.name})
	r.must(err, "check")
	return true
}

// spoil flips a bit in each file that has the cell's first block, or a shard of its group.
func (r *robot) spoil(d *drive, c *cell) (found bool) {
	fs := d.fs.Load()
	shards := shard.Path(d.path, shard.ID{Group: uint32(c.group(r.w.Map()))})
	shards = shards[:strings.LastIndexByte(shards, '/')+1]
	for name, size := range fs.Files() {
		at := 0
		if !strings.HasPrefix(name, shards) {
			f, err := fs.Open(name)
			if err != nil {
				continue
			}
			content := make([]byte, min(size, 2<<20))
			f.ReadAt(content, 0)
			f.Close()
			at = bytes.Index(content, c.cold[:client.BlockSize])
		}
		found = at >= 0 && fs.Flip(name, 8*int64(at)) == nil || found
	}
	return found
}

// fillDrive has another program take a drive's space.
func (r *robot) fillDrive() bool {
	m, d := r.workingDrive()
	d.leave(pick(r, []int64{1 << 20, overhead / 2, overhead + 20<<20}))
	r.notef("FAULT: another program fills drive %s of %v", d.path, m)
	time.Sleep(time.Second)
	return true
}

func (r *robot) drain() bool {
	m := pick(r, r.those((*machine).serves))
	_, err := r.client().DrainNode(r.ctx(), manage.NodeRequest{Node: m.ref()})
	r.notef("FAULT: %v is drained: %v", m, err)
	return err == nil
}

// removeWorkingDrive begins to empty a drive, which may fail meanwhile.
func (r *robot) removeWorkingDrive() bool {
	m, d := r.workingDrive()
	err := m.Admin().RemoveDisk(r.ctx(), d.path)
	r.notef("FAULT: drive %s of %v is removed: %v", d.path, m, err)
	return err == nil
}

// maintain stops a node if the cluster grants it a maintenance.
func (r *robot) maintain() bool {
	m, before := pick(r, r.those((*machine).serves)), r.visit(time.Second)
	_, err := r.client().StartMaintenance(r.ctx(), manage.MaintenanceRequest{Node: m.ref(), Seconds: 40})
	r.notef("FAULT: maintenance of %v: %v", m, err)
	if err == nil {
		r.look(m)
		m.Stop()
		r.unharmed(before, "a stop in maintenance")
	}
	return err == nil
}

func (r *robot) isolate() bool {
	m := pick(r, r.those((*machine).serves))
	m.Isolate()
	m.cutOff = true
	r.notef("FAULT: %v is cut off", m)
	r.await(15*time.Second, func() bool { return !m.serves() })
	return true
}

func (r *robot) cutLink() bool {
	two := some(r, r.those((*machine).stores), 2)
	if len(two) < 2 {
		return false
	}
	r.w.Net.Cut(two[0].Host, two[1].Host)
	r.w.Net.Cut(two[1].Host, two[0].Host)
	two[0].cutOff, two[1].cutOff = true, true
	r.notef("FAULT: %v do not reach each other", two)
	r.keepBusy(10 * time.Second)
	return true
}

// slowLinkSpeed is in bytes per second.
const slowLinkSpeed = 64 << 10

func (r *robot) slowLink() bool {
	m := pick(r, r.those((*machine).stores))
	r.w.Net.Slow(m.Host, slowLinkSpeed)
	m.slowLink = true
	r.notef("FAULT: the link of %v is slow", m)
	r.keepBusy(20 * time.Second)
	return true
}

func (r *robot) slowDrive() bool {
	m, d := r.workingDrive()
	d.slow.Store(true)
	r.notef("FAULT: drive %s of %v is slow", d.path, m)
	r.keepBusy(20 * time.Second)
	return true
}

// keepBusy has the guests work for a while.
func (r *robot) keepBusy(d time.Duration) {
	for range d / time.Second {
		r.visit(0)
		time.Sleep(time.Second)
	}
}

func (r *robot) fillLog() bool {
	m := pick(r, r.those((*machine).serves))
	m.Log().SetFull(true)
	m.logFull = true
	r.notef("FAULT: %v has no space for raft's log", m)
	r.client().Configure(r.ctx(), manage.ConfigureRequest{Key: "collect-speed", Value: "5000"}) // it notices at an entry
	time.Sleep(10 * time.Second)
	return true
}

func (r *robot) changeCopies() bool {
	g, to := pick(r, r.guests), r.layout(r.those((*machine).stores))
	_, err := r.client().ChangeCopies(r.ctx(), manage.CopiesRequest{Name: g.name, Copies: to.Copies, Code: to.Code, Compress: to.Compress})
	r.notef("FAULT: %s changes to %s: %v", g.name, describe(to), err)
	return err == nil
}

// createPool makes groups while the cluster may lack nodes or drives.
func (r *robot) createPool() bool {
	if len(r.guests) > 2 || slices.ContainsFunc(r.guests, func(g *guest) bool { return g.name == "late" }) || !r.hasQuorum() {
		return false
	}
	q := r.layout(r.those((*machine).stores))
	q.Name = "late"
	g, err := r.tryGuest(q)
	r.notef("FAULT: late is created with %s: %v", describe(q), err)
	if err != nil {
		return false
	}
	for _, c := range g.cells {
		c.cold = make([]byte, coldBytes) // writing them may have to wait
	}
	return true
}

func (r *robot) changeMinCopies() bool {
	value := pick(r, []string{"1", "3"})
	_, err := r.client().Configure(r.ctx(), manage.ConfigureRequest{Key: "min-copies", Value: value})
	r.notef("FAULT: min-copies is set to %s: %v", value, err)
	return err == nil
}
