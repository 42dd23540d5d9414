package state

import (
	"slices"
	"sort"
)

// RangesMax bounds each list of ranges in the map.
const RangesMax = 1024

// Ranges is a set of objects. Each range is its first object and the one after its last. The ranges
// ascend, and do not touch. Only Add changes a value in place.
type Ranges [][2]uint64

// Has reports whether an object is in the set.
func (r Ranges) Has(object uint32) bool {
	i := sort.Search(len(r), func(i int) bool { return r[i][1] > uint64(object) })
	return i < len(r) && r[i][0] <= uint64(object)
}

// Count is the number of objects.
func (r Ranges) Count() (n uint64) {
	for _, x := range r {
		n += x[1] - x[0]
	}
	return n
}

// Add adds the objects from first to before end.
func (r *Ranges) Add(first, end uint64) {
	list := *r
	if first >= end {
		return
	}
	i := sort.Search(len(list), func(i int) bool { return list[i][1] >= first })
	j := sort.Search(len(list), func(i int) bool { return list[i][0] > end })
	if i < j {
		first, end = min(first, list[i][0]), max(end, list[j-1][1])
	}
	*r = slices.Replace(list, i, j, [2]uint64{first, end})
}

// Without returns the objects that are not in other.
func (r Ranges) Without(other Ranges) (rest Ranges) {
	for _, x := range r {
		for ; len(other) > 0 && other[0][0] < x[1]; other = other[1:] {
			if other[0][0] > x[0] {
				rest = append(rest, [2]uint64{x[0], other[0][0]})
			}
			if x[0] = max(x[0], other[0][1]); x[0] >= x[1] {
				break // other[0] may reach into the next range
			}
		}
		if x[0] < x[1] {
			rest = append(rest, x)
		}
	}
	return rest
}

// valid reports whether the map may hold the set, for a VDI of this size.
func (r Ranges) valid(size uint64) bool {
	next := uint64(0)
	for _, x := range r {
		if x[0] < next || x[0] >= x[1] || x[1] > (size+objectBytes-1)/objectBytes {
			return false
		}
		next = x[1] + 1
	}
	return len(r) <= RangesMax
}
