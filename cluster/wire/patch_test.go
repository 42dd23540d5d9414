package wire

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// fillRandomly takes few different values, so that entries have some in common.
func fillRandomly(t *testing.T, r *rand.Rand, v reflect.Value) {
	n := r.IntN(3)
	switch v.SetZero(); {
	case v.CanUint():
		v.SetUint(uint64(n) << (v.Type().Bits() - 2))
	case v.CanInt():
		v.SetInt(int64(n - 1))
	case v.Kind() == reflect.Bool:
		v.SetBool(n > 0)
	case v.Kind() == reflect.String:
		v.SetString("ab"[:n])
	case hasFields(v):
		for i := range v.NumField() {
			fillRandomly(t, r, v.Field(i))
		}
	case n == 0:
	case v.Kind() == reflect.Struct:
		v.Set(reflect.ValueOf(time.Unix(int64(n), 1).UTC()))
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fillRandomly(t, r, v.Elem())
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), n, n))
		for i := range n {
			fillRandomly(t, r, v.Index(i))
		}
	case v.Type() == reflect.TypeFor[map[string]string]():
		v.Set(reflect.ValueOf(map[string]string{"ab"[:n]: "c"}))
	default:
		t.Fatalf("cannot fill a %s", v.Type())
	}
}

func patchesKeepAllFields[T any](t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var sent, has []*T
	for step := range 50 {
		next := make([]*T, 1+r.IntN(8))
		copy(next, sent)
		for at, old := range next {
			if old != nil && r.IntN(2) == 0 {
				continue
			}
			if next[at] = new(T); old != nil {
				*next[at] = *old
			}
			for _, field := range reflect.ValueOf(next[at]).Elem().Fields() {
				if r.IntN(2) == 0 {
					fillRandomly(t, r, field)
				}
			}
		}
		b, err := encodePatch(sent, next)
		if err != nil {
			t.Fatal(err)
		}
		got, err := applyPatch(has, b)
		if err != nil || !reflect.DeepEqual(got, next) || !reflect.DeepEqual(has, sent) {
			t.Fatalf("step %d: the new table is wrong, or the old one was changed (%v)", step, err)
		}
		sent, has = next, got
	}
}

func TestPatchesKeepAllFields(t *testing.T) {
	t.Run("nodes", patchesKeepAllFields[state.Node])
	t.Run("groups", patchesKeepAllFields[state.Group])
}

// All clients of a host do this at once, while their guests wait.
func TestTheEndOfANodeCostsAClientOneAllocationForEachGroup(t *testing.T) {
	h := newHistory(t, 2048)
	before := slices.Clone(h.m.Groups)
	h.apply(state.Command{Ended: &state.Ended{Members: h.nodes[2:], Leased: h.nodes[:2]}})
	b, err := encodePatch(before, h.m.Groups)
	if err != nil || before[0] == h.m.Groups[0] {
		t.Fatal("no group has changed", err)
	}
	allocations := testing.AllocsPerRun(2, func() { applyPatch(before, b) })
	if t.Logf("%d bytes, %v allocations", len(b), allocations); len(b) > 12*2048 || allocations > 2048+200 {
		t.Error("groups do not share their values")
	}
}
