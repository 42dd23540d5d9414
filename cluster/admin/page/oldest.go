package page

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
)

// protection is the age of a VDI's newest copy outside the cluster.
type protection struct {
	seconds float64 // infinite if there is none
	text    string
}

// orders are the lists that the parameter "oldest" selects. Each has the VDIs that it is about.
var orders = map[string]func(*admin.Overview) map[string]protection{"backup": backupAges, "mirror": mirrorAges}

func backupAges(o *admin.Overview) map[string]protection {
	ages := map[string]protection{}
	for _, v := range o.Map.VDIs {
		switch {
		case !v.ExpectsBackup():
		case v.LastBackup.IsZero():
			ages[v.Name] = protection{math.Inf(1), "no backup"}
		default: // the row has the time already
			ages[v.Name] = protection{seconds: o.Time.Sub(v.LastBackup).Abs().Seconds()}
		}
	}
	return ages
}

func mirrorAges(o *admin.Overview) map[string]protection {
	ages := map[string]protection{}
	for _, set := range o.Status.Mirrors {
		for _, name := range set.VDIs {
			if set.Lag == nil || slices.Contains(set.Uncopied, name) {
				ages[name] = protection{math.Inf(1), "not mirrored yet"}
			} else {
				ages[name] = protection{*set.Lag, "mirrored " + span(time.Duration(*set.Lag*float64(time.Second))) + " ago"}
			}
		}
	}
	return ages
}

// oldestFirst is newFamily for a flat list, which begins with the VDIs whose newest backup or
// mirrored state is oldest.
func oldestFirst(o *admin.Overview, order, query string, viewer admin.Viewer) family {
	ages, all := orders[order](o), o.VDIs()
	var vdis []*admin.VDI
	for i := range all {
		if _, listed := ages[all[i].Name]; listed && matches(all[i].Name, query) {
			vdis = append(vdis, &all[i])
		}
	}
	slices.SortFunc(vdis, func(a, b *admin.VDI) int {
		return cmp.Or(cmp.Compare(ages[b.Name].seconds, ages[a.Name].seconds), cmp.Compare(a.Name, b.Name))
	})
	f := family{Query: query, Oldest: order, Total: len(all), Found: len(vdis), Shown: min(len(vdis), vdisShown)}
	for _, v := range vdis[:f.Shown] {
		b := newBranch(v, o.Traffic[v.Name], query, viewer)
		b.Protection = ages[v.Name].text
		f.Roots = append(f.Roots, b)
	}
	return f
}
