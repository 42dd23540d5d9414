package collect

import (
	"fmt"
	"slices"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// historyOf is a drive with one VDI. Its layers have so many MiB: an hourly snapshot, minutely
// ones, and the working VDI. It also returns the vids of the layers. Those whose indexes are in
// deleted are in the trash.
func historyOf(t *testing.T, mib []int64, deleted ...int) (*holdings, []uint32) {
	m, node := state.New(), []state.Member{{Node: 0, Inc: 1}}
	do := func(cmd state.Command) (r state.Result) {
		if m, r = m.Apply(m.Index+1, &cmd); r.Err() != nil {
			t.Fatal(r.Err())
		}
		return r
	}
	do(state.Command{Register: &state.Register{UUID: "a", Addr: "192.0.2.1:7000", VNodes: 64, Inc: 1, Boot: "1"}})
	do(state.Command{InService: &state.InService{Members: node, Leased: node}})
	do(state.Command{Format: &state.Format{Cluster: "c", Copies: 1, PGs: 1, Level: state.NewestLevel}})
	do(state.Command{CreateVDI: &state.CreateVDI{Name: "db", Size: 1 << 30}})
	do(state.Command{SetVDI: &state.SetVDI{Name: "db", Settings: map[string]string{state.SnapshotsSetting: "120 minutely, 24 hourly"}}})
	for i := range len(mib) - 1 {
		v := m.Working("db")
		r := do(state.Command{CloseVDI: &state.CloseVDI{Name: "db", Tag: fmt.Sprint("s", i), ByRule: v.Gen, Minutely: i > 0 && deleted == nil}})
		do(state.Command{FreezeVDI: &state.FreezeVDI{Vid: v.Vid, Closing: r.Index, Terms: []uint64{m.Groups[0].Term}}})
	}
	layers := append(m.Snapshots("db"), m.Working("db"))
	do(state.Command{Set: &state.Set{Key: "trash-time", Value: "24h"}})
	for _, i := range deleted {
		do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "db", Snap: fmt.Sprint("s", i)}})
	}
	h, vids := newHoldings(m), []uint32{}
	for i, v := range layers {
		h.sample[v.Vid], h.plain[v.Vid] = objstore.Usage{Present: mib[i] << 20 / objstore.BlockSize}, mib[i]<<20
		vids = append(vids, v.Vid)
	}
	return h, vids
}

func TestW4PurgesOnlyWhatHelps(t *testing.T) {
	const total = 10 << 30
	nearly := objstore.Space{Total: total}.NearFullBelow() >> 20
	for _, c := range []struct {
		what   string
		layers []int64
		free   int64 // MiB
		want   []int
	}{
		{"1 MiB cannot end the shortage", []int64{200, 1, 200}, nearly - 100, nil},
		{"nor let writes go on", []int64{200, 1, 200}, shortMargin>>20 - 1, nil},
		{"steady writes lose the oldest", []int64{200, 20, 20, 20, 20, 20}, nearly - 30, []int{1, 2}},
		{"but none if all are too few", []int64{200, 20, 20, 20, 20, 20}, nearly - 100, nil},
		{"unless writes would fail", []int64{200, 20, 20, 20}, shortMargin>>20 - 1, []int{1, 2}},
		{"those after an attack go first", []int64{200, 20, 20, 200, 200, 200}, nearly - 30, []int{3}},
		{"then the earlier ones", []int64{200, 20, 20, 200}, nearly - 10, []int{1}},
		{"the last clean one stays while writes have room", []int64{200, 20, 200}, nearly - 10, nil},
		{"and goes when they have none", []int64{200, 20, 200}, shortMargin>>20 - 1, []int{1}},
		{"an attack's first seconds go before it", []int64{200, 10, 50, 900}, shortMargin>>20 - 1, []int{2}},
	} {
		h, vids := historyOf(t, c.layers)
		var got []int
		for _, v := range h.historyToPurge(objstore.Space{Total: total, Free: c.free << 20, NearFull: true}) {
			got = append(got, slices.Index(vids, v.Vid))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: it purges %v, not %v", c.what, got, c.want)
		}
	}
}

// The layers 1 and 3 are in the trash.
func TestTrashIsPurgedOnlyIfThatHelps(t *testing.T) {
	const total = 10 << 30
	nearly := objstore.Space{Total: total}.NearFullBelow() >> 20
	for _, c := range []struct {
		what   string
		layers []int64
		free   int64 // MiB
		want   []int
	}{
		{"2 MiB are no relief", []int64{200, 1, 200, 1, 200}, nearly - 100, nil},
		{"unless they end the shortage", []int64{200, 1, 200, 1, 200}, nearly - 2, []int{1, 3}},
		{"or writes would fail", []int64{200, 1, 200, 1, 200}, shortMargin>>20 - 1, []int{1, 3}},
		{"a small item does not go with a large one", []int64{200, 1, 200, 50, 200}, nearly - 100, []int{3}},
	} {
		h, vids := historyOf(t, c.layers, 1, 3)
		var got []int
		for _, it := range h.trashToPurge(objstore.Space{Total: total, Free: c.free << 20, NearFull: true}) {
			got = append(got, slices.Index(vids, it.Last().Vid))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: it purges %v, not %v", c.what, got, c.want)
		}
	}
}
