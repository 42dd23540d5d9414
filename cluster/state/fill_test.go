package state

import (
	"slices"
	"testing"
)

// FuzzRanges compares sets of up to 256 objects with arrays.
func FuzzRanges(f *testing.F) {
	f.Add([]byte{1, 3, 9, 2, 4, 5, 40, 1}, []byte{0, 2, 3, 7, 41, 0})
	f.Add([]byte{0, 9, 20, 9, 10, 9}, []byte{5, 1, 7, 1, 8, 15})
	f.Fuzz(func(t *testing.T, a, b []byte) {
		build := func(pairs []byte) (r Ranges, has [300]bool) {
			for ; len(pairs) > 1; pairs = pairs[2:] {
				first, n := uint64(pairs[0]), uint64(pairs[1]%16)
				r.Add(first, first+n)
				for i := range n {
					has[first+i] = true
				}
			}
			return r, has
		}
		x, inX := build(a)
		y, inY := build(b)
		rest, count := x.Without(y), uint64(0)
		for i := range uint32(len(inX)) {
			if x.Has(i) != inX[i] || rest.Has(i) != (inX[i] && !inY[i]) {
				t.Fatalf("%v without %v is %v", x, y, rest)
			}
			if rest.Has(i) {
				count++
			}
		}
		if !x.valid(SizeMax) || !rest.valid(SizeMax) || rest.Count() != count {
			t.Fatalf("%v without %v is %v", x, y, rest)
		}
	})
}

func TestFillRefusesBadRecords(t *testing.T) {
	for name, change := range map[string]func(*Fill){
		"no source":          func(f *Fill) { f.Source = "" },
		"an escape":          func(f *Fill) { f.Source = "a\x1b[2J" },
		"a program":          func(f *Fill) { f.Options = []string{"--key-command=true"} },
		"beyond the end":     func(f *Fill) { f.Pending, f.Total = Ranges{{0, 5}}, 5 },
		"descending":         func(f *Fill) { f.Pending = Ranges{{3, 4}, {0, 1}} },
		"lost, not pending":  func(f *Fill) { f.Lost = Ranges{{2, 3}} },
		"more than at first": func(f *Fill) { f.Total = 1 },
	} {
		f := Fill{Source: "/a", Identity: "x", Pending: Ranges{{0, 2}}, Total: 2}
		if err := f.check(New(), 4*objectBytes); err != nil {
			t.Fatal(err)
		}
		if change(&f); f.check(New(), 4*objectBytes) == nil {
			t.Errorf("%s is accepted", name)
		}
	}
}

func TestFillCommand(t *testing.T) {
	got := []string{
		(&Fill{Source: "/my images/a.raw", Options: []string{"--format=raw"}}).Command("vm"),
		(&Fill{Source: "s3://b/p", Backup: "-old"}).Command("vm"),
	}
	want := []string{"sheep vdi import --now --format=raw '/my images/a.raw' vm", "sheep backup restore --now -- s3://b/p -old vm"}
	if !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
}
