package robot

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/mirror"
)

const mirrorSet = "shop"

// standby is a second site of one node, which follows the VDI main.
type standby struct {
	*world.World
	service *mirror.Service
	own     *mirror.Service // of the first site, for comparisons and repairs
	// mayDiffer says that the first site has announced a loss of data.
	mayDiffer bool
	// awaitsVerify says that the last round was refused until the sites are compared.
	awaitsVerify bool
}

func (r *robot) addStandby() {
	far := world.New(r.t, world.Options{Nodes: 1, Groups: 4})
	far.Found()
	r.standby = &standby{World: far, service: serviceOf(far, r.w, "mirror"), own: serviceOf(r.w, far, "verify")}
	_, err := r.client().ConfigureVDI(r.ctx(), manage.SettingsRequest{Name: "main", Settings: map[string]string{state.MirrorSetting: mirrorSet}})
	r.must(err, "mirror main")
	r.look(r.contact())
	r.pull()
}

func serviceOf(here, there *world.World, host string) *mirror.Service {
	var cfg mirror.Config
	cfg.Client = here.ProgramWith(host, func(c *client.Config) { cfg.Propose = c.Propose }).Client
	cfg.Here, cfg.There = siteOf(here), siteOf(there)
	return mirror.New(cfg)
}

func siteOf(w *world.World) *mirror.Site {
	var addrs []string
	for _, m := range w.Machines() {
		addrs = append(addrs, m.Host+world.Port)
	}
	return mirror.NewSite(addrs, func(addr string) (*manage.Client, error) { return manage.NewClientOn(w.Net.Host("mirror"), addr), nil })
}

func (s *standby) end() {
	for _, service := range []*mirror.Service{s.service, s.own} {
		service.Here.Close()
		service.There.Close()
	}
	s.End()
}

// pull runs one round of the standby's service.
func (r *robot) pull() (ok bool) {
	results, err := r.standby.service.Once(r.ctx())
	r.notef("the standby pulls: %v %v", results, err)
	r.standby.awaitsVerify = len(results) == 1 && strings.Contains(fmt.Sprint(results[0].Err), "`sheep mirror verify "+mirrorSet+"`")
	return err == nil && len(results) == 1 && results[0].Err == nil
}

// fillStandby leaves the other site no space for its next round.
func (r *robot) fillStandby() bool {
	if r.standby == nil || len(r.visit(failover).troubles()) > 0 {
		return false
	}
	r.standby.Machine(0).FS().SetCapacity(overhead/2, 0)
	r.notef("FAULT: the standby is full")
	want := health.MirrorBehind
	if slices.Contains(codesOf(r.look(r.contact()).Findings), health.MirrorDiverged) {
		want = health.MirrorDiverged // no round begins, so none fails for space
	}
	if !r.pull() && r.w.WholeNow() {
		r.expectFinding(want)
	}
	return true
}

// promoteStandby makes both sites primary.
func (r *robot) promoteStandby() bool {
	if r.standby == nil || !r.w.WholeNow() {
		return false
	}
	_, err := r.standby.Machine(0).Admin().PromoteMirror(r.ctx(), manage.PromoteRequest{Set: mirrorSet, Force: true})
	r.notef("FAULT: the standby is promoted by force: %v", err)
	r.pull()
	if err == nil {
		r.expectFinding(health.MirrorDiverged)
	}
	return err == nil
}

func (r *robot) repairMirror(code health.Code) bool {
	far := r.standby.Machine(0)
	far.FS().SetCapacity(0, 0)
	if code == health.MirrorDiverged {
		far.Admin().YieldMirror(r.ctx(), manage.MirrorRequest{Set: mirrorSet}) // refused the second time
	}
	pulled := r.pull()
	if pulled && code == health.MirrorDiffers { // the repair is done, and a comparison ends the finding
		list, err := r.standby.own.Verify(r.ctx(), mirrorSet, nil)
		r.notef("the comparison: %+v, %v", list, err)
	}
	return pulled
}

// repairFromStandby follows the remedy for damaged blocks of a mirrored VDI.
func (r *robot) repairFromStandby() (changed bool) {
	e := r.visit(time.Second)
	if slices.Contains(e.who(ioError), "main") && len(e.who(waits)) == 0 && r.w.WholeNow() {
		done, err := r.repairMain()
		r.notef("the repair: %+v, %v", done, err)
		if name, tag, _ := strings.Cut(done.Kept, ":"); tag != "" { // as the command advises
			_, err := r.client().DeleteVDI(r.ctx(), manage.DeleteRequest{Name: name, Snapshot: tag, Purge: true})
			r.must(err, "delete "+done.Kept)
		}
		changed, e = done.Repaired > 0, r.visit(time.Second)
	}
	if len(e.troubles()) == 0 {
		r.pull()
	}
	return changed
}

// repairMain takes the standby's blocks while the guest is stopped.
func (r *robot) repairMain() (mirror.Repair, error) {
	g := r.guests[slices.IndexFunc(r.guests, func(g *guest) bool { return g.name == "main" })]
	r.must(g.disk.Close(), "stop the guest")
	defer func() { g.disk = r.program.Disk(g.name) }()
	return r.standby.own.Repair(r.ctx(), mirrorSet, g.name, state.MirrorStandby)
}

// compareSites expects equal sites, unless a loss was announced. Then the standby's blocks repair
// it.
func (r *robot) compareSites() {
	if r.standby == nil {
		return
	}
	r.standby.Machine(0).FS().SetCapacity(0, 0)
	differences := func() uint64 {
		r.expect(2*time.Minute, "the standby pulls", func() bool { return r.pull() || r.standby.mayDiffer && r.standby.awaitsVerify })
		list, err := r.standby.own.Verify(r.ctx(), mirrorSet, nil)
		r.must(err, "compare the sites")
		if r.notef("the comparison: %+v", list); list[0].Uncopied {
			r.fatalf("the sites have no common round")
		}
		if list[0].Different == 0 && r.standby.awaitsVerify {
			r.expect(2*time.Minute, "the standby pulls after the comparison", r.pull)
		}
		return list[0].Different
	}
	if differences() == 0 {
		return
	}
	if !r.standby.mayDiffer && !slices.ContainsFunc(r.cells(), func(c *cell) bool { return c.spoiled }) {
		r.fatalf("the sites differ, and no loss was announced")
	}
	r.expectFinding(health.MirrorDiffers)
	_, err := r.repairMain()
	r.must(err, "repair")
	if differences() > 0 || slices.Contains(codesOf(r.look(r.contact()).Findings), health.MirrorDiffers) {
		r.fatalf("the sites still differ after the repair")
	}
}
