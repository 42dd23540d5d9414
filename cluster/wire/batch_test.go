package wire

import (
	"slices"
	"testing"
)

type asked struct {
	what *[]string
	name string
	list *[]Synced
}

func (a asked) Sync(list []Synced) {
	*a.what = append(*a.what, "sync "+a.name)
	*a.list = append(*a.list, list...)
}
func (a asked) Commit() error { *a.what = append(*a.what, "commit "+a.name); return nil }
func (a asked) CommitHere() error {
	*a.what = append(*a.what, "commit here "+a.name)
	return nil
}
func (a asked) WriteBehind() { *a.what = append(*a.what, "behind "+a.name) }
func (a asked) Flush()       { *a.what = append(*a.what, "flush "+a.name) }

type told int

func (told) Synced(error, *Batch) {}

type then func(*Batch)

func (f then) Complete(b *Batch) { f(b) }

// TestBatchAsksDiskOnce: a batch asks a disk once to sync, however many wait for it: after the
// journals' write, after all outcomes, which may ask for more, and after everything is sent.
func TestBatchAsksDiskOnce(t *testing.T) {
	var what []string
	var one, two []Synced
	a, z, c := asked{&what, "a", &one}, asked{&what, "z", &two}, asked{&what, "c", nil}
	var b Batch
	b.Sync(a, told(1))
	b.Sync(z, told(2))
	b.Sync(a, told(3))
	b.Journal(a)
	b.Complete(then(func(b *Batch) { b.Sync(a, told(4)); b.Flush(c) }))
	b.End()
	if want := []string{"commit a", "flush c", "sync a", "sync z"}; !slices.Equal(what, want) {
		t.Fatalf("did %q, want %q", what, want)
	}
	if !slices.Equal(one, []Synced{told(1), told(3), told(4)}) || !slices.Equal(two, []Synced{told(2)}) {
		t.Fatalf("a was asked for %v, z for %v", one, two)
	}
	what = nil
	if b.End(); len(what) > 0 {
		t.Fatalf("the next batch did %q", what)
	}
}

// TestBatchBehind: a patient owner has a disk begin with large writes when all else is done. For
// others the disk sees to that.
func TestBatchBehind(t *testing.T) {
	for _, patient := range []bool{true, false} {
		var what []string
		a, z := asked{&what, "a", nil}, asked{&what, "z", nil}
		b := Batch{Patient: patient}
		for range 2 {
			what = nil
			b.Journal(a)
			b.Behind(a)
			b.Journal(z)
			b.Behind(a)
			b.Flush(z)
			b.End()
			want := []string{"flush z", "commit here a", "commit z", "behind a"}
			if !patient {
				want = []string{"flush z", "commit a", "commit z"}
			}
			if !slices.Equal(what, want) {
				t.Fatalf("patient %v: did %q, want %q", patient, what, want)
			}
		}
	}
}

// TestRipe: answers to reads end a batch early, unless writes share it, whose journal would be
// written in small pieces.
func TestRipe(t *testing.T) {
	var b Batch
	if b.Read(ripeBytes - 1); b.ripe() {
		t.Error("ripe before it has enough")
	}
	if b.Read(1); !b.ripe() {
		t.Error("not ripe although it has enough")
	}
	if b.Journal(asked{what: new([]string)}); b.ripe() {
		t.Error("ripe although it has a journal to write")
	}
	if b.End(); b.ripe() {
		t.Error("ripe after its end")
	}
	for i := range ripeReads {
		if b.Read(4096); b.ripe() != (i == ripeReads-1) {
			t.Errorf("after %d small reads: ripe is %v", i+1, b.ripe())
		}
	}
}

// hung is a journal whose write does not return before its caller is replaced.
type hung struct{ asked }

func (hung) CommitOrReplace(successor func()) bool {
	successor()
	return false
}

func (a asked) Finish(*Batch, uint64) { *a.what = append(*a.what, "finish "+a.name) }

// A successor first writes the journals that the replaced owner had not reached.
func TestSuccessorWritesTheOtherJournals(t *testing.T) {
	var what []string
	before, after := asked{&what, "before", nil}, asked{&what, "after", nil}
	var b Batch
	b.Journal(before)
	b.Journal(hung{asked{&what, "hung", nil}})
	b.Journal(after)
	b.Finish(after, 1)
	if b.EndOrReplace(b.End) {
		t.Error("the owner continues beside its successor")
	}
	if want := []string{"commit before", "commit after", "finish after"}; !slices.Equal(what, want) {
		t.Errorf("did %q, want %q", what, want)
	}
}
