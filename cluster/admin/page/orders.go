package page

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

// rank is a VDI's place in an order. The greatest value comes first.
type rank struct {
	value float64
	text  string // says it, unless the row has a column for it
}

// orders are the lists that a viewer can choose. Each ranks the VDIs that it is about.
var orders = map[string]func(*admin.Overview) map[string]rank{
	"size":     by(func(v *manage.VDI, _ traffic.Load) float64 { return float64(v.Size) }),
	"used":     by(func(v *manage.VDI, _ traffic.Load) float64 { return float64(*cmp.Or(v.Used, new(uint64))) }),
	"traffic":  by(func(_ *manage.VDI, l traffic.Load) float64 { return l.Read.Bytes + l.Write.Bytes }),
	"requests": by(func(_ *manage.VDI, l traffic.Load) float64 { return l.Read.Requests + l.Write.Requests }),
	"latency":  by(func(_ *manage.VDI, l traffic.Load) float64 { return l.Read.Plus(l.Write).Latency }),
	"backup":   backupAges,
	"mirror":   mirrorAges,
}

// by is an order of all VDIs.
func by(value func(*manage.VDI, traffic.Load) float64) func(*admin.Overview) map[string]rank {
	return func(o *admin.Overview) map[string]rank {
		ranks, all := map[string]rank{}, o.VDIs()
		for i := range all {
			ranks[all[i].Name] = rank{value: value(&all[i], o.Traffic[all[i].Name])}
		}
		return ranks
	}
}

func backupAges(o *admin.Overview) map[string]rank {
	ages := map[string]rank{}
	for _, v := range o.Map.VDIs {
		switch {
		case !v.ExpectsBackup():
		case v.LastBackup.IsZero():
			ages[v.Name] = rank{math.Inf(1), "no backup"}
		default: // the row has the time already
			ages[v.Name] = rank{value: o.Time.Sub(v.LastBackup).Abs().Seconds()}
		}
	}
	return ages
}

func mirrorAges(o *admin.Overview) map[string]rank {
	ages := map[string]rank{}
	for _, set := range o.Status.Mirrors {
		for _, name := range set.VDIs {
			if set.Lag == nil || slices.Contains(set.Uncopied, name) {
				ages[name] = rank{math.Inf(1), "not mirrored yet"}
			} else {
				ages[name] = rank{*set.Lag, "mirrored " + span(time.Duration(*set.Lag*float64(time.Second))) + " ago"}
			}
		}
	}
	return ages
}
