package wire

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"reflect"
	"sync"
	"time"
)

// A patch leads from one version of a table to the next. Every client of a host reads a patch of
// most groups whenever a node stops, while its guest waits. So a patch has only the fields that
// differ, and each value of a field once: the entries that have it share it.
//
//	patch   the table's length, then entries
//	entry   its place, a bit for each field that differs from the old entry there, then those fields
//	field   0 and a value; or n, for the nth value that this field has had in the patch
//	value   an unsigned number; a slice as 0 for nil, or one more than its length and its elements;
//	        the fields of a struct; anything else, and a time, as the length of its JSON and that
//
// All numbers are uvarints.

var errPatch = errors.New("a patch is damaged, or does not follow the last one")

// patches remembers the newest encoded patches of one table.
type patches[T any] struct {
	mu     sync.Mutex // held while one is encoded, which others wait for
	recent [8]encodedPatch[T]
	next   int
}

type encodedPatch[T any] struct {
	from, to []*T
	encoded  []byte
}

// between returns the encoded patch between two versions of a table; nil if they are the same.
func (c *patches[T]) between(from, to []*T) ([]byte, error) {
	if sameSlice(from, to) {
		return nil, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range c.recent {
		if sameSlice(e.from, from) && sameSlice(e.to, to) {
			return e.encoded, nil
		}
	}
	b, err := encodePatch(from, to)
	if err == nil {
		c.recent[c.next], c.next = encodedPatch[T]{from, to, b}, (c.next+1)%len(c.recent)
	}
	return b, err
}

func encodePatch[T any](from, to []*T) (b []byte, err error) {
	type fieldValue struct {
		field int
		value string
	}
	numbers, counts := map[fieldValue]uint64{}, make([]uint64, reflect.TypeFor[T]().NumField())
	var fields, value []byte
	b = binary.AppendUvarint(b, uint64(len(to)))
	zero := new(T)
	for at, entry := range to {
		old := zero
		if at < len(from) {
			old = from[at]
		}
		if old == entry {
			continue
		}
		was, is := reflect.ValueOf(old).Elem(), reflect.ValueOf(entry).Elem()
		var differ uint64
		fields = fields[:0]
		for i := range counts {
			if sameValue(was.Field(i), is.Field(i)) {
				continue
			}
			if value, err = appendValue(value[:0], is.Field(i)); err != nil {
				return nil, err
			}
			differ |= 1 << i
			n := numbers[fieldValue{i, string(value)}]
			if fields = binary.AppendUvarint(fields, n); n == 0 {
				counts[i]++
				numbers[fieldValue{i, string(value)}], fields = counts[i], append(fields, value...)
			}
		}
		b = append(binary.AppendUvarint(binary.AppendUvarint(b, uint64(at)), differ), fields...)
	}
	return b, nil
}

// sameValue is quick, and may miss that two values are equal.
func sameValue(a, b reflect.Value) bool {
	switch a.Kind() {
	case reflect.Slice:
		return a.Len() == b.Len() && a.UnsafePointer() == b.UnsafePointer()
	case reflect.Map:
		return a.UnsafePointer() == b.UnsafePointer()
	}
	return a.Type().Comparable() && a.Equal(b)
}

func hasFields(v reflect.Value) bool {
	return v.Kind() == reflect.Struct && v.Type() != reflect.TypeFor[time.Time]()
}

func appendValue(b []byte, v reflect.Value) (_ []byte, err error) {
	switch {
	case v.CanUint():
		b = binary.AppendUvarint(b, v.Uint())
	case v.Kind() == reflect.Slice && v.IsNil():
		b = append(b, 0)
	case v.Kind() == reflect.Slice:
		b = binary.AppendUvarint(b, uint64(v.Len())+1)
		for i := 0; i < v.Len() && err == nil; i++ {
			b, err = appendValue(b, v.Index(i))
		}
	case hasFields(v):
		for i := 0; i < v.NumField() && err == nil; i++ {
			b, err = appendValue(b, v.Field(i))
		}
	default:
		var text []byte
		text, err = json.Marshal(v.Interface())
		b = append(binary.AppendUvarint(b, uint64(len(text))), text...)
	}
	return b, err
}

// applyPatch leaves old and its entries as they are. The result may have nil entries.
func applyPatch[T any](old []*T, encoded []byte) ([]*T, error) {
	if len(encoded) == 0 {
		return old, nil
	}
	r := patchReader{rest: encoded}
	list := make([]*T, r.below(len(old)+len(encoded)))
	copy(list, old)
	values := make([][]reflect.Value, reflect.TypeFor[T]().NumField())
	for len(r.rest) > 0 {
		at, differ := r.below(len(list)), r.number()
		if r.failed || differ>>len(values) != 0 {
			return nil, errPatch
		}
		entry := new(T)
		if list[at] != nil {
			*entry = *list[at]
		}
		fields := reflect.ValueOf(entry).Elem()
		for i := 0; differ>>i != 0; i++ {
			if differ>>i&1 == 0 {
				continue
			}
			field := fields.Field(i)
			if n := r.below(len(values[i]) + 1); n > 0 {
				field.Set(values[i][n-1])
				continue
			}
			field.SetZero() // the old entry shares what it points to
			r.value(field)
			values[i] = append(values[i], field)
		}
		list[at] = entry
	}
	if r.failed {
		return nil, errPatch
	}
	return list, nil
}

// patchReader reads zeros after a failure.
type patchReader struct {
	rest   []byte
	failed bool
}

func (r *patchReader) fail() { r.rest, r.failed = nil, true }

func (r *patchReader) number() uint64 {
	x, n := binary.Uvarint(r.rest)
	if n <= 0 {
		r.fail()
		return 0
	}
	r.rest = r.rest[n:]
	return x
}

func (r *patchReader) below(limit int) int {
	if x := r.number(); x < uint64(limit) {
		return int(x)
	}
	r.fail()
	return 0
}

// value fills v, which is zero.
func (r *patchReader) value(v reflect.Value) {
	switch {
	case v.CanUint():
		if x := r.number(); v.OverflowUint(x) {
			r.fail()
		} else {
			v.SetUint(x)
		}
	case v.Kind() == reflect.Slice:
		if n := r.below(len(r.rest)+1) - 1; n >= 0 {
			v.Set(reflect.MakeSlice(v.Type(), n, n))
			for i := range n {
				r.value(v.Index(i))
			}
		}
	case hasFields(v):
		for i := range v.NumField() {
			r.value(v.Field(i))
		}
	default:
		n := r.below(len(r.rest))
		if n > len(r.rest) || decodeStrictly(r.rest[:n], v.Addr().Interface()) != nil {
			r.fail()
		} else {
			r.rest = r.rest[n:]
		}
	}
}
