package archive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// InPlace is a restore that takes existing VDIs back to their backups of one moment.
type InPlace struct {
	// VDIs are the working VDIs as they were planned with. The restore replaces no later state.
	VDIs    []*state.VDI
	Backups []Link // of each VDI
	// Strangers are the names of the VDIs whose backup is not known to be their own.
	Strangers []string

	from  Source
	to    *backup.Target
	links [][]Link // each backup after its parents
}

// PlanInPlace chooses each VDI's newest backup that is no later than at, and refuses what cannot be
// restored. It changes no data. A name may also be a folder, as for Find.
func PlanInPlace(ctx context.Context, a Source, to *backup.Target, names []string, at time.Time) (*InPlace, error) {
	cluster := staging.On(to.Client, to.Propose)
	all, err := a.Folders()
	if err != nil {
		return nil, err
	}
	targets, err := namedVDIs(all, names)
	if err == nil {
		err = cluster.CheckReplaceable(ctx, targets)
	}
	if err != nil {
		return nil, err
	}
	p, m := &InPlace{from: a, to: to}, staging.Newest(ctx, to.Client)
	for i, name := range names {
		if err := p.add(ctx, m, all, newSubject(m, targets[i]), name, at); err != nil {
			return nil, err
		}
	}
	return p, p.checkTogether()
}

// namedVDIs returns the names of the VDIs that names and folders stand for.
func namedVDIs(all []*Folder, names []string) (vdis []string, _ error) {
	for _, name := range names {
		if strings.HasSuffix(name, "/") {
			folders := called(all, name)
			if len(folders) == 0 {
				return nil, missingf("there is no folder %s", name)
			}
			name = folders[0].Name
		}
		if slices.Contains(vdis, name) {
			return nil, fmt.Errorf("%s is named twice", name)
		}
		vdis = append(vdis, name)
	}
	return vdis, nil
}

// add chooses the backup of one VDI, which the command calls name.
func (p *InPlace) add(ctx context.Context, m *state.Map, all []*Folder, v *Subject, name string, at time.Time) error {
	if v.Err != nil {
		return fmt.Errorf("%s: %w", v.Name, v.Err)
	}
	own := match(all, []*Subject{v})[v]
	here := backup.ClusterOf(m.Cluster)
	if own != nil && name == v.Name {
		name = ownName(all, own, at, here)
	}
	links, err := chooseLinks(ctx, p.from, name, at, here, m, p.to.Warn)
	if err != nil {
		return err
	}
	chosen := links[len(links)-1]
	if err := backup.CheckInPlace(m, v.work, chosen.Point.Head); err != nil {
		return err
	}
	if own == nil || own.Key != chosen.Folder.Key {
		p.Strangers = append(p.Strangers, v.Name)
	}
	p.VDIs, p.Backups, p.links = append(p.VDIs, v.work), append(p.Backups, chosen), append(p.links, links)
	return nil
}

// ownName is how Choose finds a VDI's backup. The archive learns of a rename only in the VDI's next
// run. A later backup of a namesake in this cluster must not take the place of its own.
func ownName(all []*Folder, own *Folder, at time.Time, here string) string {
	f, p, _ := chooseIn(all, own.Name, at, here)
	ofNamesake := f != nil && f != own && p.Cluster() == here
	mine, _, lost := choose([]*Folder{own}, at, here)
	if ofNamesake && (mine != nil || lost != nil) {
		return own.Key + "/"
	}
	return own.Name
}

// checkTogether refuses backups of different moments, which would leave a guest's disks
// inconsistent with each other.
func (p *InPlace) checkTogether() error {
	first := p.Backups[0].Point.Head.Taken
	other := slices.IndexFunc(p.Backups, func(l Link) bool { return !l.Point.Head.Taken.Equal(first) })
	if other < 0 {
		return nil
	}
	advice := "restore them one by one"
	for _, q := range p.Backups[0].Folder.Points {
		lacks := func(l Link) bool {
			return !slices.ContainsFunc(l.Folder.Points, func(r *Point) bool { return r.Head.Taken.Equal(q.Head.Taken) })
		}
		if !q.Head.Taken.After(first) && !slices.ContainsFunc(p.Backups, lacks) {
			advice = fmt.Sprintf("`--at %s` selects the last moment that all have", stamp(q.Head.Taken))
		}
	}
	return fmt.Errorf("the backups of %s (%s) and %s (%s) were not taken together: %s",
		p.VDIs[0].Name, stamp(first), p.VDIs[other].Name, stamp(p.Backups[other].Point.Head.Taken), advice)
}

// Restore replaces the contents of all the VDIs in one step, or of none. Their present contents go
// to the trash, as in a rollback.
func (p *InPlace) Restore(ctx context.Context) error {
	var origins []string
	for _, l := range p.Backups {
		origins = append(origins, l.Point.Head.Origin)
	}
	defer holdFor(ctx, p.from, p.to.Warn, origins...)()
	var staged []staging.Replacement
	for i, v := range p.VDIs {
		r, err := p.stage(ctx, v, p.links[i])
		if err != nil {
			return errors.Join(fmt.Errorf("%s: %w", v.Name, err), staging.AbandonAll(ctx, staged))
		}
		staged = append(staged, r)
	}
	return staging.On(p.to.Client, p.to.Propose).Replace(ctx, staged)
}

func (p *InPlace) stage(ctx context.Context, v *state.VDI, links []Link) (staged staging.Replacement, err error) {
	err = following(ctx, p.from, links, func(links []Link) error {
		return readLinks(ctx, p.from, links, func(r *backup.Reader) (err error) {
			staged, err = p.to.StageInPlace(ctx, v, r)
			return err
		})
	})
	chosen := links[len(links)-1]
	return staged, nameOlder(err, p.from, chosen.Folder.Key+"/", chosen.Point.Head.Taken, chosen.Point.Cluster())
}
