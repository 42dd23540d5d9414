package state

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// A family grows and is deleted at random. Every map allows the steps of all older maps, and
// nothing that would take a block from a living VDI.
func TestR28FreesFollowTheCollector(t *testing.T) {
	base, _ := cluster(t, 1, 1, 1)
	base, _ = must(t, base, Command{CreateVDI: &CreateVDI{Name: "a", Size: 1 << 20}})
	rapid.Check(t, func(rt *rapid.T) {
		m, steps := base, map[[2]VidGen]bool{}
		for i := range 40 {
			if len(m.VDIs) == 0 {
				return
			}
			switch v := rapid.SampledFrom(m.VDIs).Draw(rt, "vdi"); {
			case v.Dead():
				m, _ = m.Apply(m.Index+1, &Command{Collected: &Collected{Vid: v.Vid, Gen: v.Gen, Groups: []GroupID{0}}})
			case rapid.IntRange(0, 2).Draw(rt, "delete") == 2:
				m, _ = m.Apply(m.Index+1, &Command{DeleteVDI: &DeleteVDI{Name: v.Name, Snap: v.Tag}})
			case v.State == Working:
				m = frozen(t, m, v.Name, fmt.Sprint("s", i))
			default:
				m, _ = m.Apply(m.Index+1, &Command{CloneVDI: &CloneVDI{Name: v.Name, Snap: v.Tag, New: fmt.Sprint("c", i)}})
			}
			for _, s := range m.CollectSteps() {
				steps[[2]VidGen{layerOf(s.VDI), layerOf(s.Into)}] = true
			}
			f := m.Frees()
			for s := range steps {
				if drop := s[1] == (VidGen{}); drop && !f.MayDrop(s[0], 0) || !drop && !f.MayMerge(s[0], s[1]) {
					rt.Fatalf("step %v is refused", s)
				}
			}
			checkFreesAreHarmless(rt, m)
		}
	})
}

func layerOf(v *VDI) VidGen {
	if v == nil {
		return VidGen{}
	}
	return VidGen{v.Vid, v.Gen}
}

func checkFreesAreHarmless(t *rapid.T, m *Map) {
	f := m.Frees()
	for _, reader := range m.VDIs {
		if reader.Dead() {
			continue
		}
		var chain []*VDI
		for v := reader; v != nil; v = m.VDI(v.Parent) {
			chain = append(chain, v)
		}
		for _, into := range m.VDIs {
			for _, v := range m.VDIs {
				from, to := slices.Index(chain, v), slices.Index(chain, into)
				if from >= 0 && f.MayDrop(layerOf(v), 0) {
					t.Fatalf("%06x may be dropped, but %06x reads it", v.Vid, reader.Vid)
				}
				if f.MayMerge(layerOf(v), layerOf(into)) && ((from < 0) != (to < 0) || to > from) {
					t.Fatalf("%06x may be merged into %06x, which changes %06x", v.Vid, into.Vid, reader.Vid)
				}
			}
		}
	}
}
