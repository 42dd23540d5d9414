package main

import (
	"embed"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// overlayFits is the release of Go whose runtime the edits were written for. After a move to
// another one, run `go run ./tests/replay -twice -fresh 100 simulation`.
const overlayFits = "go1.26"

// additions are the files that the overlay adds to the standard library.
//
//go:embed testdata
var additions embed.FS

// edit replaces text in a file of the standard library.
type edit struct {
	file     string
	function string // the beginning of the declaration that it is limited to; "": the whole file
	old, new string // in new, $ stands for old
}

// edits remove every source of chance from a bubble of testing/synctest. What they call is in
// testdata/runtime/replay.go. A change here makes Go compile everything again.
var edits = []edit{
	// One goroutine of the bubble has the turn. The others wait in a list that Go's scheduler,
	// its preemption and its collector do not see.
	{"runtime/proc.go", "func ready(", "runqput(mp.p.ptr(), gp, next)", "if !replayHold(gp) { $ }"},
	{"runtime/proc.go", "func newproc(", "runqput(pp, newg, true)", "if !replayHold(newg) { $ }"},
	{"runtime/proc.go", "func park_m(", "\n\tschedule()", "\nreplayParked(gp)$"},
	{"runtime/proc.go", "func goexit0(", "\n\tschedule()", "\nreplayPass(gp)$"},
	{"runtime/proc.go", "func gosched_m(", "goschedImpl(", "if replayIn(gp) { replayYield(gp) }; $"},
	{"runtime/coro.go", "func coroswitch_m(", "gogo(&gnext.sched)", "if replayIn(gnext) { replay.turn.set(gnext) }; $"},
	{"runtime/synctest.go", "func synctestRun(", "gp.bubble = bubble", "$; replayBegin(bubble); defer replayEnd(bubble)"},
	{"runtime/synctest.go", "func synctestRun(", "runqput(pp, bubble.main, true)", "if !replayHold(bubble.main) { $ }"},

	// The turn may also pass at a lock. Locks that only a first use takes are exempt, so that it
	// does not matter whether a logger came first.
	{"sync/mutex.go", "func (m *Mutex) Lock(", "m.mu.Lock()", "maybeYield(); $"},
	{"sync/rwmutex.go", "", "func (rw *RWMutex) RLock() {", "$ maybeYield()"},
	{"sync/once.go", "", "o.m.Lock()", "o.m.mu.Lock()"},
	{"sync/pool.go", "", "allPoolsMu.Lock()", "allPoolsMu.mu.Lock()"},

	// select, and timers of one instant. A select starts its timers in the order of their
	// addresses, so they draw when they are made.
	{"runtime/select.go", "", "cheaprandn(uint32(norder + 1))", "replayN(uint32(norder + 1))"},
	{"runtime/time.go", "", "t.rand = cheaprand()", "if replay.bubble == nil { $ }"},
	{"runtime/time.go", "", "t.isFake = true", "$; t.rand = replayN(1 << 31)"},
	{"runtime/time.go", "", "tw.timer.rand < other.timer.rand", "replayTie(tw) < replayTie(other)"},

	// Random numbers.
	{"math/rand/rand.go", "", "runtime_rand runtime.rand", "runtime_rand runtime.replayRand"},
	{"math/rand/v2/rand.go", "", "runtime_rand runtime.rand", "runtime_rand runtime.replayRand"},
	{"runtime/rand.go", "func rand(", "mp := getg().m", "if replayRuns() { return replayNext(&replay.step) }; $"},
	{"runtime/vgetrandom_linux.go", "func vgetrandom(", "\n\tif vgetrandomAlloc.stateSize == 0 {", "\nif replayFill(p) { return len(p), true }$"},
	{"hash/maphash/maphash_runtime.go", "", "return runtime_rand()", "return 1"},

	// The order of maps and of sync.Map.
	{"runtime/rand.go", "func maps_rand(", "return rand()", "return replay.order"},
	{"runtime/alg.go", "", "= uintptr(bootstrapRand())", "= uintptr(i)*0x9e3779b9 | 1"},
	{"runtime/alg.go", "", "= bootstrapRand()", "= uint64(i+1) * 0x9e3779b97f4a7c15"},
	{"internal/runtime/maps/map.go", "", "typ.Hasher(", "replayHasher(typ, "},
	{"internal/runtime/maps/runtime.go", "", "typ.Hasher(", "replayHasher(typ, "},
	{"internal/runtime/maps/runtime_fast32.go", "", "typ.Hasher(", "replayHasher(typ, "},
	{"internal/runtime/maps/runtime_fast64.go", "", "typ.Hasher(", "replayHasher(typ, "},
	{"internal/runtime/maps/table.go", "", "typ.Hasher(", "replayHasher(typ, "},
	{"internal/sync/hashtriemap.go", "", "ht.keyHash = mapType.Hasher", "ht.keyHash = replayHasher(mapType.Key)"},

	// What a node reports of its process, since the length of a message can change a run.
	{"os/exec.go", "", "func Getpid() int {", "$ if runtime.Replaying() { return 1 << 22 };"},
	{"os/sys_linux.go", "func hostname(", "var un syscall.Utsname", `if runtime.Replaying() { return "replay", nil }; $`},
	{"runtime/debug.go", "", "func NumGoroutine() int {", "$ if replayRuns() { return replay.bubble.total };"},

	// The real clock and the collector: no mutex starves, and pools and weak pointers keep what
	// they have.
	{"runtime/sema.go", "func internal_sync_nanotime(", "return nanotime()", "return 1"},
	{"runtime/mgc.go", "func clearpools(", "if poolcleanup != nil", "if false"},
	{"runtime/mheap.go", "func internal_weak_runtime_registerWeakPointer(", "return ", "if replayIn(getg()) { replay.kept = append(replay.kept, p) }; $"},
}

// apply returns the text of the file with the edit made.
func (e edit) apply(text string) (string, error) {
	from, to := 0, len(text)
	if e.function != "" {
		if from = strings.Index(text, "\n"+e.function); from < 0 {
			return "", fmt.Errorf("%s has no %q", e.file, e.function)
		}
		to = from + strings.Index(text[from:], "\n}\n") + 1
	}
	if !strings.Contains(text[from:to], e.old) {
		return "", fmt.Errorf("%s has no %q", e.file, e.old)
	}
	edited := strings.ReplaceAll(text[from:to], e.old, strings.ReplaceAll(e.new, "$", e.old))
	return text[:from] + edited + text[to:], nil
}

// toolchain is what `go env` says.
type toolchain struct{ GOVERSION, GOOS, GOARCH, GOROOT, GOMODCACHE, GOMOD string }

// overlay returns the files of the standard library that differ, by their path below src, or says
// why the edits do not fit.
func (tc toolchain) overlay() (map[string]string, error) {
	if !strings.HasPrefix(tc.GOVERSION+".", overlayFits+".") || tc.GOOS != "linux" || tc.GOARCH != "amd64" {
		return nil, fmt.Errorf("it is made for %s on linux/amd64, and this is %s on %s/%s", overlayFits, tc.GOVERSION, tc.GOOS, tc.GOARCH)
	}
	if strings.HasPrefix(tc.GOROOT, tc.GOMODCACHE+"/") {
		return nil, fmt.Errorf("go overlays no toolchain that it has downloaded itself; install %s", overlayFits)
	}
	files := map[string]string{}
	for _, e := range edits {
		if _, ok := files[e.file]; !ok {
			text, err := os.ReadFile(filepath.Join(tc.GOROOT, "src", e.file))
			if err != nil {
				return nil, err
			}
			files[e.file] = string(text)
		}
		var err error
		if files[e.file], err = e.apply(files[e.file]); err != nil {
			return nil, err
		}
	}
	return files, fs.WalkDir(additions, "testdata", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := additions.ReadFile(name)
		files[strings.TrimPrefix(name, "testdata/")] = string(text)
		return err
	})
}

// writeOverlay stores the files in dir, and returns the argument for `go build -overlay`.
func (tc toolchain) writeOverlay(dir string, files map[string]string) (string, error) {
	replace := map[string]string{}
	for name, text := range files {
		path := filepath.Join(dir, strings.ReplaceAll(name, "/", "-"))
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			return "", err
		}
		replace[filepath.Join(tc.GOROOT, "src", name)] = path
	}
	index, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "overlay.json")
	return path, os.WriteFile(path, index, 0o644)
}
