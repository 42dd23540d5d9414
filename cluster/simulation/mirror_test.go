package simulation

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/mirror"
)

// With a mirror, a second site of one node pulls all volumes among the faults. At the end its
// copies must equal the originals, so no round may have missed a change. vdi/mirror has the
// simulation in which the standby fails too, and the sites change their roles.

const mirrorSet = "all"

// standby is the second site.
type standby struct {
	*world.World
	service *mirror.Service
}

func (w *sim) addStandby() {
	far := world.New(w.t, world.Options{Seed: w.seed, Nodes: 1, Groups: 2})
	far.Found()
	var cfg mirror.Config
	cfg.Client = far.ProgramWith("mirror", func(c *client.Config) { cfg.Propose = c.Propose }).Client
	cfg.Here, cfg.There = siteOf(far), siteOf(w.World)
	w.standby = &standby{far, mirror.New(cfg)}
}

// siteOf is a cluster as a service sees it that is told the nodes which there are now.
func siteOf(w *world.World) *mirror.Site {
	var addrs []string
	for _, m := range w.Machines() {
		addrs = append(addrs, m.Host+world.Port)
	}
	return mirror.NewSite(addrs, func(addr string) (*manage.Client, error) {
		for _, m := range w.Machines() {
			if m.Host+world.Port == addr {
				return m.Admin(), nil
			}
		}
		return nil, fmt.Errorf("no machine has the address %s", addr)
	})
}

// pullMirror puts a volume into the set, and has the standby pull. It keeps no desk meanwhile: a
// service knows nothing of administrators.
func (w *sim) pullMirror(r *rand.Rand) {
	if s := w.anySlot(r); s != nil {
		w.try(&state.Command{SetVDI: &state.SetVDI{Name: s.v.name, Settings: map[string]string{state.MirrorSetting: mirrorSet}}})
	}
	<-w.desks
	defer func() { w.desks <- struct{}{} }()
	if w.pull(time.Duration(1+r.IntN(15))*time.Second) == nil {
		w.seen.add(mirroring)
	}
}

// pull runs the service once, and ends it after some time.
func (w *sim) pull(within time.Duration) error {
	ctx, cancel := context.WithTimeout(w.Ctx, within)
	defer cancel()
	results, err := w.standby.service.Once(ctx)
	if err == nil && len(results) == 0 {
		err = errors.New("there is no set")
	}
	for _, r := range results {
		err = errors.Join(err, r.Err)
	}
	w.event("the standby pulls: %v", err)
	return err
}

// compareSites requires that the standby's copies hold what clients have read at the end.
func (w *sim) compareSites(read contents) {
	m := w.Map()
	members := slices.DeleteFunc(w.open(), func(v *volume) bool { return m.Working(v.name) == nil || m.MirrorOf(m.Working(v.name)) == nil })
	if w.standby == nil || len(members) == 0 {
		return
	}
	w.standby.service.There = siteOf(w.World) // all of its first nodes may be gone
	var err error
	if !w.until(3*time.Minute, "the standby pulls", func() bool {
		if err = w.pull(time.Minute); err != nil {
			time.Sleep(5 * time.Second)
		}
		return err == nil
	}) {
		w.t.Error(err)
		return
	}
	if w.fellBack() { // snapshots may have changed, among them the one that a round builds on
		return
	}
	p := w.standby.Program("reader")
	for _, v := range members {
		d, err := w.standby.TryOpenWith(p.Client, v.name, client.OpenOptions{ReadOnly: true, Keys: w.keys()})
		if err != nil {
			w.t.Errorf("open the standby's copy of %s: %v", v.name, err)
			continue
		}
		if got, err := v.all(w, d.Size(), d.Do); err != nil || !slices.Equal(got, read[v.name]) {
			w.t.Errorf("the standby's copy of %s holds %v (%v), the original %v", v.name, got, err, read[v.name])
		}
		w.seen.add("mirror: the sites were compared")
	}
}
