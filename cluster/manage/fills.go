package manage

import (
	"cmp"
	"context"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// Fill is a restore or an import whose VDI can be used before its data is complete.
type Fill struct {
	Name    string   `json:"name" description:"of the VDI"`
	VDIs    []string `json:"vdis" description:"all that depend on the source through this fill, clones included"`
	Source  string   `json:"source"`
	Total   uint64   `json:"total" description:"bytes that were pending at first, in whole objects"`
	Pending uint64   `json:"pending" description:"bytes"`
	Lost    uint64   `json:"lost" description:"the part of pending whose reads fail"`
	Filler  string   `json:"filler,omitempty" description:"the command that fills it; absent: none does"`
	Seconds int      `json:"seconds,omitempty" description:"an estimate of the time left; absent: not known"`
	Stalled string   `json:"stalled,omitempty" description:"why it makes no progress"`
}

// ListFills returns the fills that VDIs depend on, by name.
func (m *Manager) ListFills(ctx context.Context, _ struct{}) ([]Fill, error) {
	now, err := m.Cluster.Map(ctx)
	if err != nil {
		return nil, err
	}
	return FillsOf(now), nil
}

// FillsOf is ListFills for a map.
func FillsOf(m *state.Map) []Fill {
	const objectBytes = 4 << 20
	list := []Fill{}
	for _, v := range m.Fills() {
		f, names := v.Fill, m.Dependents(v)
		if len(names) == 0 {
			continue
		}
		row := Fill{Name: names[0], VDIs: names, Source: f.Source, Total: f.Total * objectBytes, Pending: f.Pending.Count() * objectBytes,
			Lost: f.Lost.Count() * objectBytes, Stalled: health.FillStall(m, f, time.Now())}
		if s := m.Session(f.Filler); s != nil {
			if row.Filler = s.Owner; row.Stalled == "" {
				row.Seconds = int(health.FillTime(f.Pending.Count(), f.Rate).Seconds())
			}
		}
		list = append(list, row)
	}
	slices.SortStableFunc(list, func(a, b Fill) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

// GiveUpFillRequest names a VDI whose source is lost.
type GiveUpFillRequest struct {
	Name  string `path:"name" json:"-"`
	Zeros bool   `json:"zeros,omitempty" description:"replace the missing data with zeros, permanently; otherwise reads of it fail"`
}

// GiveUpFill stops requests from waiting for the data that a VDI still lacks. Unless Zeros is set,
// the restore or the import can still be continued. It is refused while a command fills the VDI.
func (m *Manager) GiveUpFill(ctx context.Context, r GiveUpFillRequest) ([]Fill, error) {
	now, err := m.Cluster.Family(ctx, r.Name)
	if err != nil {
		return nil, err
	}
	var names []string
	var objects uint64
	for _, v := range now.FillsOf(r.Name) {
		names, objects = append(names, now.Dependents(v)...), objects+v.Fill.Pending.Count()
	}
	if slices.Sort(names); names == nil {
		return nil, Refuse(fs.ErrNotExist, "", "%s is not being restored or imported", r.Name)
	}
	effect := "Reads of up to %s of %s will fail, until the guest overwrites them."
	if r.Zeros {
		effect = "Up to %s of %s will be lost permanently: zeros, or the data of a clone's parent, take their place."
	}
	if err := m.confirm("", effect, units.Human(objects<<22), strings.Join(slices.Compact(names), ", ")); err != nil {
		return nil, err
	}
	if _, now, err = m.pinned(now, r.Name, "").change(ctx, now, r.Name, state.Command{GiveUpFill: &state.GiveUpFill{Name: r.Name, Zeros: r.Zeros}}); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(FillsOf(now), func(f Fill) bool { return !slices.Contains(f.VDIs, r.Name) }), nil
}
