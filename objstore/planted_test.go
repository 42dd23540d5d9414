//go:build planted

package objstore

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"time"
)

var plantedRuns = flag.Int("planted.runs", 500, "model runs per planted bug")

// plantedBugs says of each planted bug which rule it breaks, and which test
// is made for it where the model cannot find it. The model's own runs find the
// others.
//
// What a store alone cannot break of rules 1 to 23 lies above it: of rule 13
// that the primary decides, of 16 that a replica catches up on merges, of 17
// how long a tombstone stays, of 19 who gives numbers, and all of 21.
var plantedBugs = []struct {
	bug      string // as the code asks for it
	rule     string
	what     string
	made     string // why the model cannot
	directed func(seed uint64) error
}{
	{"slotFreeAtOnce", "1, 15", "superseded slots are free at once", "", nil},
	{"tableInPlace", "2", "tables are overwritten in place", "", nil},
	{"nameUnsynced", "2", "files' names are not synced", "", nil},
	{"attributeLate", "2", "the attribute comes after the name", "", nil},
	{"unfinished", "2", "unfinished checkpoints' tables count", "", nil},
	{"tableUnchecked", "2", "an older table replaces a rotten one", "nothing rots in it", rotOnce},
	{"bareUnchecked", "2", "an older table replaces a bare one", "nothing rots in it", bareRotOnce},
	{"shedChanged", "7", "a changed table leaves memory", "", nil},
	{"slotsNotReused", "3", "free slots are not reused", "it looks at no size", layoutOnce},
	{"neverPunched", "3", "free runs are not given back", "it looks at no size", layoutOnce},
	{"neverReclaimed", "3", "short free runs are not given back", "it looks at no size", reclaimOnce},
	{"reclaimDamaged", "3", "slots of unreadable tables are given back", "no call fails in it", reclaimUnreadableOnce},
	{"flushJournal", "4", "a flush leaves large writes out", "", nil},
	{"copyUnsynced", "4", "a copy is taken for synced", "", nil},
	{"unseeded", "5", "records' checksums have no seed", "", nil},
	{"noFreshBatch", "5", "synced sectors are written again", "", nil},
	{"noMark", "5", "damage counts as a torn tail", "nothing rots in it", journalRotOnce},
	{"commitEarly", "6", "the catalog is written before the tables", "", nil},
	{"retireEarly", "6", "segments are free before the commit", "it writes nothing beside a checkpoint", wrapInCheckpoint},
	{"lateCut", "6, 9", "a checkpoint takes more than its cut", "it seldom writes beside a checkpoint", writeBehindCut},
	{"noBound", "7", "writers do not wait at the bounds", "it looks at no size", boundOnce},
	{"syncRetried", "8", "a failed sync is tried again", "no call fails in it",
		func(seed uint64) error {
			_, err := runFaults(seed, "sync", func(call int64) error { return only(call == 1+int64(seed%20), syscall.EIO) })
			return err
		}},
	{"largeTrusted", "9", "large writes are replayed unseen", "", nil},
	{"gapTaken", "9", "replay goes on behind a gap", "", nil},
	{"versionKept", "10", "a merge changes no version", "", nil},
	{"generations", "11", "generations are not compared", "", nil},
	{"readOnce", "12", "a read is not looked up again", "it reads beside nothing", readersOnce},
	{"readTrusted", "12", "checksums are not compared", "nothing rots in it", rotOnce},
	{"badIsZero", "13", "a bad block becomes an absent one", "", nil},
	{"scrubCached", "14", "the scrub reads memory", "memory and disk agree in it", scrubOnce},
	{"mergeOver", "16", "a merge overwrites the heir", "", nil},
	{"mergeFrees", "16", "a merge frees what it moves", "", nil},
	{"unlinkEarly", "17", "files go before the commit", "", nil},
	{"usageMerge", "18", "a merge moves no counters", "", nil},
	{"nothingPromised", "19", "the journal is not counted as used", "it never fills a disk", func(uint64) error { return fullOnce() }},
	{"reserveKept", "20", "the reserve is not given up", "it never fills a disk", func(uint64) error { return reserveOnce() }},
	{"noPressure", "22", "writers are not told to slow down", "it writes nothing beside a checkpoint", pressureOnce},
	{"wavesByBytes", "22", "waves ignore the drive's speed", "it counts no requests", wavesOnce},
	{"fullTooEarly", "23", "writes do not wait for room", "it never fills a disk", roomComesOnce},
	{"oddKept", "9", "a journal with a hole goes on", "", nil},
	{"endUnknown", "9", "dropped records come back in a later life", "each of its syncs succeeds", func(uint64) error { return droppedOnce() }},
	{"priorLife", "1, 9", "a killed process's writes count as durable", "", nil},
}

// TestPlanted puts each bug in, one at a time, and wants the model, or the
// test made for it, to find it.
func TestPlanted(t *testing.T) {
	runs := *plantedRuns
	if runs == 0 || testing.Short() {
		t.Skip("a short run")
	}
	bugs := bugsInCode(t)
	for _, p := range plantedBugs {
		if !bugs[p.bug] {
			t.Errorf("the code asks nowhere for %s, or the table has it twice", p.bug)
		}
		delete(bugs, p.bug)
	}
	for bug := range bugs {
		t.Errorf("%s is not in the table", bug)
	}
	t.Logf("%-6s %-45s %-8s %5s", "rule", "broken so", "found by", "runs")
	for _, p := range plantedBugs {
		planted = p.bug
		found := 0
		var err error
		if p.directed == nil {
			found, err = findByModel(runs)
		}
		for seed, begun := 1, time.Now(); seed <= runs && err == nil && p.directed != nil && time.Since(begun) < plantedHang; seed++ {
			err = findBug(uint64(seed), p.directed)
			found = seed
		}
		planted = ""
		by := "model"
		if p.directed != nil {
			by = "directed"
			if err := p.directed(1); err != nil {
				t.Errorf("%s: found where it is not: %v", p.what, err)
			}
		}
		if err == nil {
			t.Errorf("rule %s, %s: not found in %d runs", p.rule, p.what, found)
			continue
		}
		t.Logf("%-6s %-45s %-8s %5d  %.90v", p.rule, p.what, by, found, err)
	}
}

// bugsInCode are those that some code asks for.
func bugsInCode(t *testing.T) map[string]bool {
	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	bugs := map[string]bool{}
	for _, name := range files {
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile(`\bbroken\("(\w+)"\)`).FindAllSubmatch(b, -1) {
			bugs[string(m[1])] = true
		}
	}
	return bugs
}

// findByModel returns the first seed whose run finds the bug, and what it found. Later ones may
// have been tried at the same time.
func findByModel(runs int) (first int, what error) {
	begun := time.Now()
	var mu sync.Mutex // guards first and what
	eachOf(runs, func(i int) {
		mu.Lock()
		done := first != 0 && first < i+1 || time.Since(begun) > plantedHang
		mu.Unlock()
		if done {
			return
		}
		err := findBug(uint64(i+1), nil)
		mu.Lock()
		defer mu.Unlock()
		if err != nil && (first == 0 || i+1 < first) {
			first, what = i+1, err
		}
	})
	return first, what
}

// plantedHang is when a run counts as one that hangs, which finds a bug, too, and how long a bug is
// looked for.
const plantedHang = time.Minute

func findBug(seed uint64, directed func(uint64) error) error {
	done := make(chan error, 1)
	go func() {
		defer func() {
			if p := recover(); p != nil {
				done <- fmt.Errorf("panic: %v", p)
			}
		}()
		if directed != nil {
			done <- directed(seed)
			return
		}
		r := rand.New(rand.NewPCG(seed, 3))
		_, err := runWorld(seed, 150, 1+r.IntN(60), 1+r.IntN(60), 0)
		done <- err
	}()
	timer := time.NewTimer(plantedHang)
	defer timer.Stop()
	select {
	case err := <-done:
		return err
	case <-timer.C:
		stacks := make([]byte, 1<<20)
		return fmt.Errorf("hangs\n%s", stacks[:runtime.Stack(stacks, true)])
	}
}
