package membudget

import (
	"log/slog"
	"math"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"
	"testing/fstest"
	"time"
)

func system(files map[string]string) fstest.MapFS {
	root := fstest.MapFS{}
	for name, text := range files {
		root[name] = &fstest.MapFile{Data: []byte(text)}
	}
	return root
}

func TestDefaultBudget(t *testing.T) {
	const list = "proc/self/cgroup"
	for name, c := range map[string]struct {
		machine, want int64
		files         map[string]string
	}{
		"no cgroup":     {8 << 30, 2 << 30, nil},
		"small machine": {512 << 20, Min, nil},
		"large machine": {1 << 40, defaultMax, nil},
		"no limit":      {8 << 30, 2 << 30, map[string]string{list: "0::/a\n", "sys/fs/cgroup/a/memory.max": "max\n"}},
		"LXC": {64 << 30, 1 << 30, map[string]string{list: "0::/\n", "sys/fs/cgroup/memory.max": "max\n",
			"proc/meminfo": "MemTotal:        4194304 kB\nMemFree: 1 kB\n"}},
		"the parent's limit": {8 << 30, 512 << 20, map[string]string{list: "0::/a/b\n",
			"sys/fs/cgroup/a/b/memory.max": "2147483648\n", "sys/fs/cgroup/a/memory.high": "1073741824\n"}},
		"version 1 in a container": {8 << 30, 512 << 20, map[string]string{list: "5:cpu:/\n4:memory:/docker/x\n",
			"sys/fs/cgroup/memory/memory.limit_in_bytes": "1073741824\n"}},
	} {
		if got := budgetFor(c.machine, system(c.files)); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

func FuzzCgroupLimit(f *testing.F) {
	f.Add("0::/../a\n4:memory:b\n::\n", "-1")
	f.Add("0::/\n", "99999999999999999999")
	f.Fuzz(func(t *testing.T, list, limit string) {
		if n := cgroupLimit(system(map[string]string{"proc/self/cgroup": list, "sys/fs/cgroup/memory.max": limit})); n <= 0 {
			t.Errorf("limit %d", n)
		}
	})
}

func TestLimitFollowsTheLiveHeap(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "")
	const budget = programBytes + 16<<20
	var log strings.Builder
	stop := Limit(budget, "ask for more", slog.New(slog.NewTextHandler(&log, nil)))
	await := func(what string, low, high int64) {
		for end := time.Now().Add(time.Minute); ; time.Sleep(time.Millisecond) {
			runtime.GC()
			if n := debug.SetMemoryLimit(-1); n >= low && n <= high {
				return
			} else if time.Now().After(end) {
				t.Fatalf("%s: the limit is %d", what, n)
			}
		}
	}
	await("at the start", 16<<20, 16<<20)
	held := make([]byte, 60<<20)
	await("beyond the budget", 80<<20, math.MaxInt32)
	runtime.KeepAlive(held)
	await("within the budget again", 16<<20, 16<<20)
	stop()
	if n := strings.Count(log.String(), "more memory than its budget"); n != 1 || !strings.Contains(log.String(), `next="ask for more"`) {
		t.Errorf("%d warnings: %s", n, &log)
	}
}

func TestShortage(t *testing.T) {
	for meminfo, want := range map[string]int64{
		"MemTotal: 1600 kB\nMemFree: 1 kB\nMemAvailable:  900 kB\n":  -800 << 10,
		"MemTotal: 1600 kB\nMemAvailable: 30 kB\n":                   70 << 10,
		"MemTotal: 1600 kB\nMemAvailable: 30 kB\nHugetlb: 1440 kB\n": -20 << 10,
		"MemTotal: 1073741824 kB\nMemAvailable: 0 kB\n":              reserveMax,
	} {
		if got, known := shortage(meminfo); got != want || !known {
			t.Errorf("%q: got %d, %v; want %d", meminfo, got, known, want)
		}
	}
	if n := zfsSpare("name type data\nc_min 4 100\nsize 4 900\ndata_size 4 7\n"); n != 800 {
		t.Errorf("ZFS can spare %d bytes", n)
	}
	if _, known := shortage("MemTotal: 1600 kB\n"); known {
		t.Error("a shortage is known without MemAvailable")
	}
}

func FuzzShortage(f *testing.F) {
	f.Add("MemTotal: 1 kB\nMemAvailable: 99999999999999999999 kB\nHugetlb: -1")
	f.Fuzz(func(t *testing.T, meminfo string) {
		if n, _ := shortage(meminfo); n > reserveMax || zfsSpare(meminfo) < 0 {
			t.Errorf("%d bytes are short", n)
		}
	})
}
