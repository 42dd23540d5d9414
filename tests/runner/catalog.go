package main

import (
	"cmp"
	"fmt"
	"os"
	"path"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"
)

func allJobs(c *catalog) error {
	c.addPreparations()
	c.addShort()
	c.addLinters()
	c.addGoTests()
	c.addSimulations()
	c.addReplays()
	c.addMutations()
	c.addRigs()
	return c.addEndToEnd()
}

func shell(line string) []string { return []string{"bash", "-o", "pipefail", "-ec", line} }

// addPreparations adds what several tests would otherwise download or compile at the same time.
func (c *catalog) addPreparations() {
	add := func(name string, k kind, line string, after ...string) {
		j := c.add("prepare/"+name, 0, k, append(shell(line), name)...)
		j.prepared, j.after = nil, after
	}
	const compile = `go list -e -test -export "$@" >/dev/null` // the tests report the errors
	add("modules", waits, `go mod download`)
	add("programs", computes, `go build -o "$SHEEP_BIN/" ./cmd/...; . scripts/rig/lib.sh; WITNESS_BUILT= build_witness`,
		"prepare/modules")
	add("guest", computes, `scripts/rig/make-disk "$SHEEP_BIN/../disk.img"`, "prepare/programs")
	add("compile/tests", background, compile, "prepare/modules", "prepare/programs")
	add("csi", background, `cd integrations/csi; go mod download; go list -e -test -export ./... >/dev/null`, "prepare/modules", "prepare/programs")
	add("compile/race", background, `set -- -race "$@"; `+compile, "prepare/modules")
}

func (c *catalog) addLinters() {
	const lastRelease = `"$(scripts/releases | awk 'END { print $3 }')"`
	all := c.add("all-scripts", long|gate, computes, "scripts/check-shell")
	all.needs, all.inputs = []string{"shellcheck"}, []string{everything}
	for _, l := range []struct{ name, needs, line string }{
		{"names", "", `scripts/check-names`},
		{"gofmt", "", `git ls-files -co --exclude-standard '*.go' | xargs gofmt -l | (! grep .)`},
		{"staticcheck", "go", `tool=$(scripts/go-tool staticcheck); "$tool" ./...; cd integrations/csi; "$tool" ./...`},
		{"vet", "go", `go vet ./...; go vet -C integrations/csi ./...`},
		{"api", "go history", "scripts/check-api"},
		{"plain", "history", "go run ./tests/tools/plain " + lastRelease},
		{"deadcode", "go", `scripts/check-deadcode`},
		{"actionlint", "", `"$(scripts/go-tool actionlint)" .github/workflows/*.yml`},
		{"shellcheck", "shellcheck history", "scripts/check-shell " + lastRelease},
		{"tsc", "tsc", `tsc -p cluster/admin/page`},
		{"ruff", "ruff", `cd integrations/cinder; ruff check --no-cache; ruff format --no-cache --diff`},
		{"mypy", "mypy", `cd integrations/cinder; mypy --cache-dir /dev/null`},
	} {
		j := c.add("lint/"+l.name, ci|gate, background, shell(l.line)...)
		j.needs, j.inputs = strings.Fields(l.needs), []string{everything}
		if slices.Contains(j.needs, "go") {
			j.prepared, j.compiles = append(j.prepared, "prepare/compile/tests", "prepare/csi"), "./..."
		}
	}
}

// goTest adds tests of one package. Go's limit is shorter than the job's, since Go shows the
// goroutines of a test that hangs.
func (c *catalog) goTest(name string, tiers tier, pkg, flags string) *job {
	limit := 2 * time.Hour
	if tiers&ci != 0 {
		limit = 30 * time.Minute
	}
	j := c.add(name, tiers, computes,
		strings.Fields(fmt.Sprintf("go test -json -vet=off -count=1 -timeout %v ./%s %s", limit, pkg, flags))...)
	j.format, j.limit, j.load = goEvents, limit+10*time.Minute, 0.8
	j.inputs = append(j.inputs, pkg+"/*", pkg+"/testdata")
	if tiers&ci != 0 {
		j.inputs = append(j.inputs, testLibraries)
	}
	build := "prepare/compile/tests"
	if within(name, "race") {
		build = "prepare/compile/race"
		j.command = slices.Insert(j.command, 2, "-race", "-short")
		if slices.Contains(racedOnOneThread, pkg) {
			j.command = append(j.command, "-cpu", "1")
		}
	}
	j.prepared, j.compiles = append(j.prepared, build), "./"+pkg
	return j
}

// seeded gives the job's first seed to this flag.
func (c *catalog) seeded(j *job, flag string, fixed uint64) *job {
	j.seed = c.seed(fixed)
	j.command = append(j.command, fmt.Sprintf("%s=%d", flag, j.seed))
	return j
}

// testPackages lists the directories of the main module that have tests.
func (c *catalog) testPackages() (dirs []string) {
	for _, file := range c.tree.names {
		if strings.HasSuffix(file, "_test.go") && !within(file, "integrations") && !strings.Contains(file, "/testdata/") {
			dirs = append(dirs, path.Dir(file))
		}
	}
	slices.Sort(dirs)
	return slices.Compact(dirs)
}

func (c *catalog) addShort() {
	// Some packages wait, so one more runs than there are processors.
	j := c.add("short", quick|gate, computes, strings.Fields("go test -json -vet=off -count=1 -timeout 1h -short")...)
	j.format, j.live, j.packages, j.load = goEvents, true, "", 0.75*float64(runtime.NumCPU())
	j.after = []string{"prepare/programs", "prepare/compile/tests"}
	var packages []string
	binaries := map[string]bool{}
	for _, dir := range c.testPackages() {
		packages, binaries[path.Base(dir)] = append(packages, "./"+dir), true
	}
	// Go's cache does not keep test binaries, but Go does not link one again that -o has kept.
	// It refuses that if two would have the same name.
	if len(binaries) == len(packages) {
		j.command = append(j.command, "-o", localDir+"/")
	}
	j.command = slices.Concat(shell(`exec "$0" "$@" -p $(($(nproc) + 1))`), j.command, packages)
}

var (
	// These packages have many goroutines. The first group is still quick with the race detector.
	racedInCI = regexp.MustCompile(`^(nbd|internal/(nvme|vhost)|cluster/(wire|lease|gossip|guard))(/|$)`)
	racedLong = regexp.MustCompile(`^(cluster/(admin|client|consensus)|objstore|vdi/(backup|fill|mirror))(/|$)|` +
		`^(cluster/(replica|collect|transfer|erasure|holder|node|simulation)|internal/app/(claim|daemon|direct)|tests/world|vdi)$`)
	// The detector can crash when two threads run timers of one synctest bubble at the same moment
	// (go.dev/issue/78156). These packages run whole nodes for long enough to meet that.
	racedOnOneThread = []string{"cluster/node", "tests/world"}

	// slowPackages start first even without a record.
	slowPackages = []string{"tests/world", "cluster/simulation", "cluster/node", "cmd/sheep"}
)

func (c *catalog) addGoTests() {
	for _, pkg := range c.testPackages() {
		j := c.goTest("go/"+pkg, ci|gate, pkg, "")
		switch pkg {
		case "cluster/simulation":
			c.seeded(j, "-sim.first", 1)
		case "tests/damage":
			c.seeded(j, "-damage.first", 1)
		case "tests/repo", "tests/mutations", "tests/runner":
			j.inputs = []string{everything}
		case "cmd/sheep", "cmd/sheep-nbd":
			j.inputs = append(j.inputs, "docs/reference")
		}
		if slices.Contains(slowPackages, pkg) {
			j.wall = time.Minute
		}
		if racedInCI.MatchString(pkg) {
			c.goTest("race/"+pkg, ci|gate, pkg, "")
		} else if racedLong.MatchString(pkg) {
			j := c.goTest("race/"+pkg, long, pkg, "")
			if pkg == "cluster/simulation" {
				c.seeded(j, "-sim.first", 1)
			}
		}
	}
	for _, file := range c.tree.names {
		if strings.HasSuffix(file, "_test.go") {
			c.addFunctions(file)
		}
	}
}

// fuzz is a script with the arguments DIR TEST TIME. By default, Go would spend the whole time on
// minimizing its first new input. It also sometimes reports the end of -fuzztime as a failure,
// which then has no failing input.
const fuzz = `said=$(go test -C "$0" -run '^$' -fuzz "^$1\$" -fuzztime "$2" -fuzzminimizetime 10x) && exit
echo "$said"
[ "$(sed -n '/^--- FAIL/,/^FAIL/{/^ /p}' <<<"$said")" = '    context deadline exceeded' ]`

// addFunctions adds the fuzz tests of a file, and its tests that call tier.Long.
func (c *catalog) addFunctions(file string) {
	pkg := path.Dir(file)
	for _, function := range strings.Split(c.tree.text[file], "\nfunc ")[1:] {
		name, body, _ := strings.Cut(function, "(")
		switch {
		case strings.HasPrefix(name, "Fuzz"):
			j := c.add("fuzz/"+pkg+"/"+name, long, computes, append(shell(fuzz), pkg, name, cmp.Or(os.Getenv("FUZZ_TIME"), "1m"))...)
			j.load = float64(runtime.NumCPU())
			if within(pkg, "integrations/csi") {
				j.prepared = append(j.prepared, "prepare/csi")
			}
		case strings.HasPrefix(name, "Test") && strings.Contains(body, "tier.Long("):
			j := c.goTest("go/"+pkg+"/"+name, long|gate, pkg, "-run ^"+name+"$")
			j.command = slices.Insert(j.command, 0, "env", "SHEEP_LONG_TESTS=1")
		}
	}
}

func (c *catalog) addSimulations() {
	const sim, archive, damage = "cluster/simulation", "vdi/backup/archive", "tests/damage"
	for _, s := range []struct {
		name                 string
		tiers                tier
		pkg, flags, seedFlag string
	}{
		{"simulation/copies", ci | gate, sim, "-run ^TestSimulation$ -sim.seeds 7", "-sim.first"},
		{"simulation/one-copy", ci | gate, sim, "-run ^TestSimulation$ -sim.seeds 3 -sim.copies 1", "-sim.first"},
		// One seed takes the detector through the node, replication, the store and the client.
		{"race/one-seed", long | gate, sim, "-run ^TestSimulation$ -sim.seeds 1 -sim.faults 4", "-sim.first"},
		{"aimed", long | gate, sim, "-run ^TestAimedFaults$ -sim.aimed 500", "-sim.first"},
		{"backups/1", long | gate, archive, "-run YearOfBackups -model.seed 1 -model.runs 120", ""},
		{"backups/2", long, archive, "-run YearOfBackups -model.seed 2 -model.runs 120", ""},
		{"beyond", long | gate, sim, "-run BeyondRedundancy -sim.beyond 200", "-sim.first"},
		{"bystander", long | gate, sim, "-run ^TestBystander$ -sim.bystanders 500", "-sim.first"},
		{"damage/pairs", gate, damage, "-run TestTable$ -damage.pairs", "-damage.first"},
		{"damage/table", long, damage, "-run Table -damage.cells 6000 -timeout 5h", "-damage.first"},
		{"damage/two-nodes", long | gate, damage, "-run TwoDamaged -damage.seeds 200", "-damage.first"},
		{"density", long | gate, sim, "-run ManyDisks -density.disks 2000 -density.nodes 20", ""},
		{"leaks", long | gate, sim, "-run ^TestLong$ -sim.long 1000", "-sim.seed"},
		{"mirror/1-40", long | gate, "vdi/mirror", "-run TestSimulation$ -mirror.seeds 40", ""},
		{"mirror/41-200", long, "vdi/mirror", "-run TestSimulation$ -mirror.first 41 -mirror.seeds 160", ""},
		{"nvme-hosts", long | gate, sim, "-run NVMeHosts -sim.nvme 100", "-sim.first"},
		{"old-images/copies", long | gate, sim, "-run ^TestOldImages$ -sim.images 24", "-sim.first"},
		{"old-images/coded", long | gate, sim, "-run ^TestCodedOldImages$ -sim.coded-images 8", ""},
		{"overwrites", long | gate, "tests/world", "-run OverwritesInAFullCluster -churn.mib 32", ""},
		{"robot", long | gate, "tests/robot", "-run Robot -robot.seeds 200", ""},
	} {
		j := c.goTest(s.name, s.tiers, s.pkg, s.flags)
		if s.seedFlag != "" {
			c.seeded(j, s.seedFlag, 1001)
		}
		if s.tiers&ci == 0 {
			j.command = slices.Insert(j.command, 0, "env", "SHEEP_LONG_TESTS=1")
			j.limit, j.load = 5*time.Hour+10*time.Minute, 1
		}
	}
}

// addReplays adds the users of tests/replay. They are long tests, because it compiles everything
// once more, for another runtime. The first one does that for the others.
func (c *catalog) addReplays() {
	add := func(name, args string, seed, count uint64) {
		if count > 0 {
			args += fmt.Sprintf(" %d-%d", seed, seed+count-1)
		}
		j := c.add(name, long|gate, computes, strings.Fields("go run ./tests/replay "+args)...)
		j.seed, j.load = seed, float64(runtime.NumCPU())
		j.inputs = []string{"tests/replay", "tests/seeded", "cluster/simulation"}
		if name != "replay/simulation" {
			j.after = []string{"replay/simulation"}
		}
	}
	add("replay/simulation", "-twice simulation", c.seed(2001), 4)
	add("replay/passing", "-twice simulation 5002-5003 -sim.kinds=passing -sim.faults=3", 5002, 0)
	add("replay/aimed", "-twice aimed", 1, 4)
	add("replay/nvme-hosts", "-twice nvme-hosts", 1, 1)
	add("replay/old-images", "-twice old-images", 1, 1)
	add("replay/robot", "-twice robot", 1, 1)
	add("replay/mirror-pairs", "-twice mirror-pairs", 12, 1)
	add("simulation/exact-1", "simulation", c.seed(3001), 100)
	add("simulation/exact-2", "simulation", c.seed(3101), 100)
}

// patchPackage finds the packages that a patch changes, and those of its tests.
var patchPackage = regexp.MustCompile(`(?m)^(?:@@|Test:) (\S+)`)

// addMutations adds a job for each directory of patches, since they share their test binaries.
// A single patch is in no tier.
func (c *catalog) addMutations() {
	var group *job
	for _, file := range c.tree.glob("tests/mutations/*/*.patch") {
		name := strings.TrimSuffix(strings.TrimPrefix(file, "tests/"), ".patch")
		if group == nil || group.name != path.Dir(name) {
			group = c.add(path.Dir(name), long|gate, computes, "go", "run", "./tests/mutations")
			group.format, group.load = verdicts, 0.75*float64(runtime.NumCPU())
			group.inputs = []string{path.Dir(file), "tests/mutations/*"}
		}
		group.command = append(group.command, path.Base(name))
		for _, m := range patchPackage.FindAllStringSubmatch(c.tree.text[file], -1) {
			group.inputs = append(group.inputs, m[1]+"/*")
		}
		c.add(name, 0, computes, "go", "run", "./tests/mutations", path.Base(name)).format = verdicts
	}
}

// addRigs adds the tests with real drives or hosts that are not in tests/e2e.
func (c *catalog) addRigs() {
	j := c.goTest("powercuts", ci|gate, "objstore", "-run ^Test(PowerCuts|RealSpace)$ -power.cuts 2")
	j.needs = []string{"root", "mkfs.ext4", "mkfs.xfs", "mkfs.btrfs"}

	j = c.add("bench", ci|gate, timed,
		strings.Fields("scripts/bench --quick --seconds=1 coldread-32 randwrite-32 seqwrite-1m write-fsync")...)
	j.needs, j.limit = []string{"fio"}, 5*time.Minute
	j.prepared, j.inputs = append(j.prepared, "prepare/programs"), append(j.inputs, "scripts/bench", "scripts/bench.d")

	j = c.seeded(c.add("site", long|gate, timed, "go", "run", "./tests/site"), "-seed", 1)
	j.needs, j.packages, j.wall = []string{"root", "systemd-nspawn", "history"}, "hosts", 30*time.Minute
	j.prepared, j.inputs = append(j.prepared, "prepare/programs"), []string{"tests/site"}
}
