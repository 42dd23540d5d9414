package archive_test

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/retain"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
)

// The table of damage has a cell for each kind of target, each file of an archive, and each kind of
// damage. A cell damages the file, checks, runs, restores, puts the file back, and restores again.
// It does so a second time without the first check, since most runs follow none.

var (
	tableTargets = []string{"plain directory", "encrypted directory", "bucket", "versioned bucket"}
	tableDamages = []string{"missing", "short", "garbled", "older", "unreadable"}

	// A file of no known kind fails the test. No backup needs a verdict or a mark, so a check need
	// not report their damage.
	fileKinds = map[string]*regexp.Regexp{
		"config":  regexp.MustCompile(`^sheep-backup\.json$`),
		"catalog": regexp.MustCompile(`^\.?notes/catalog-`),
		"stream":  regexp.MustCompile(`\.backup$`),
		"point":   regexp.MustCompile(`^points/`),
		"pack":    regexp.MustCompile(`^packs/`),
		"verdict": regexp.MustCompile(`\.checked$`),
		"mark":    regexp.MustCompile(`^\.?expected/`),
	}
)

func TestDamageTable(t *testing.T) {
	tier.Long(t)
	damageTable(t, 1)
}

func TestSampleOfDamage(t *testing.T) {
	tier.Slow(t)
	damageTable(t, 37)
}

// damageTable runs every nth cell.
func damageTable(t *testing.T, nth int) {
	n := 0
	for _, target := range tableTargets {
		var names []string
		withCell(t, target, func(c *cell) { names = slices.Sorted(maps.Keys(c.files)) })
		for _, name := range names {
			for _, damage := range tableDamages {
				for _, first := range []string{"check", "run"} {
					if n++; n%nth == 0 {
						t.Run(strings.Join([]string{target, name, damage, first}, "/"), func(t *testing.T) {
							withCell(t, target, func(c *cell) { c.play(c.files[name], damage, first == "check") })
						})
					}
				}
			}
		}
	}
}

// tableFile is a file of the archive.
type tableFile struct {
	key, kind string
	round     int // of the run that wrote it
	content   []byte
	older     *tableFile // the previous one of its kind, which may be gone; or nil
}

// cell is an archive with backups of "other", and of the clone "vm", whose parent is shared. Before
// round N, the Nth block of vm is written.
type cell struct {
	*tableTarget
	files map[string]*tableFile // by names that do not depend on chance
	taken map[int]time.Time     // the backups of vm that no rule has deleted, by round
	round int
}

func withCell(t *testing.T, target string, f func(c *cell)) {
	withBucket(t, func(s *bucketSite) {
		c := &cell{tableTarget: newTableTarget(s, target), files: map[string]*tableFile{}, taken: map[int]time.Time{}}
		for _, name := range []string{"other", "template"} {
			s.w.Create(name, 64<<10)
			s.write(name, 0, name)
		}
		s.w.Snapshot("template", "base")
		s.do(state.Command{CloneVDI: &state.CloneVDI{Name: "template", Snap: "base", New: "vm"}})
		c.prepare("1 daily", "other")
		c.prepare("1 daily", "template", "vm")
		c.prepare(longRule, "vm")
		c.prepare(longRule, "vm") // deletes the previous backup
		c.prepare("all", "vm")
		present := c.contents()
		maps.DeleteFunc(c.files, func(_ string, f *tableFile) bool {
			_, ok := present[f.key]
			return !ok || f.round == 0 && f.kind != "config" || f.harmless() && f.round < c.round-1
		})
		if len(c.taken) != 3 {
			c.Fatalf("the archive has the backups %v", c.taken)
		}
		f(c)
	})
}

func (f *tableFile) harmless() bool { return f.kind == "verdict" || f.kind == "mark" }

// prepare makes a run, and names the files that it has added.
func (c *cell) prepare(rule string, names ...string) {
	before, round := c.contents(), c.round
	if err := c.run(rule, names...); err != nil {
		c.Fatal(err)
	}
	now, counts := c.contents(), map[string]int{}
	for _, key := range slices.SortedFunc(maps.Keys(now), func(a, b string) int { return cmp.Compare(len(now[b]), len(now[a])) }) {
		if _, ok := before[key]; ok {
			continue
		}
		f := &tableFile{key: key, round: round, content: now[key]}
		for kind, pattern := range fileKinds {
			if pattern.MatchString(key) {
				f.kind = kind
			}
		}
		if counts[f.kind]++; f.kind == "" {
			c.Fatalf("%s is of no known kind", key)
		}
		name := func(round, n int) string { return fmt.Sprintf("%s %d.%d", f.kind, round, n) }
		for earlier := range round {
			f.older = cmp.Or(c.files[name(earlier, counts[f.kind])], c.files[name(earlier, 1)], f.older)
		}
		c.files[name(round, counts[f.kind])] = f
	}
}

// run follows the archive's rule if rule is "", and deletes nothing if it is "all".
func (c *cell) run(rule string, names ...string) error {
	round := c.round
	if c.round++; round > 0 {
		c.write("vm", int64(round)<<12, fmt.Sprint("round ", round))
	}
	defer time.Sleep(1100 * time.Millisecond)
	return c.writing(func(to archive.Target) (failed error) {
		r := c.newRun(to)
		r.Keep, _ = retain.Parse(rule)
		r.FollowArchive = rule != "all"
		r.Deleted = func(name string, by retain.Rule, taken []time.Time) {
			if by.String() != longRule || slices.ContainsFunc(taken, c.taken[1].Equal) {
				c.Errorf("the rule %q has deleted backups of %s: %v", by, name, taken)
			}
			maps.DeleteFunc(c.taken, func(_ int, t time.Time) bool { return slices.ContainsFunc(taken, t.Equal) })
		}
		err := r.Disks(c.w.Ctx, names, func(name string, save func() (*archive.Done, error)) {
			done, err := save()
			if failed = errors.Join(failed, err); done != nil && name == "vm" {
				snaps := c.m().Snapshots(name)
				c.taken[round] = snaps[len(snaps)-1].Frozen
			}
		})
		return errors.Join(err, failed)
	})
}

// check does what `sheep backup check` does.
func (c *cell) check() error {
	a, err := c.reading()
	if err != nil {
		return err
	}
	folders, err := archive.Find(a, "")
	if err == nil {
		folders, err = archive.WithoutRemoved(c.w.Ctx, a, folders, c.warn)
	}
	found, failed := archive.Checker{Catalogs: true, Warn: c.warn}.Check(c.w.Ctx, a, folders)
	return errors.Join(err, failed, errors.Join(found.Broken...))
}

// restore fails the test if it succeeds with other bytes than those of a round. Round 0 is "other".
func (c *cell) restore(when string, round int) error {
	name, at, want := "vm", c.taken[round].Truncate(time.Second), make([]byte, 64<<10)
	if copy(want, fmt.Sprintf("%-16s", "template")); round == 0 {
		name = "other"
		copy(want, fmt.Sprintf("%-16s", name))
	}
	if round == 0 || round == slices.Max(slices.Collect(maps.Keys(c.taken))) {
		at = newest
	}
	for i := 1; i <= round; i++ {
		copy(want[i<<12:], fmt.Sprintf("round %-10d", i))
	}
	a, err := c.reading()
	if err == nil {
		_, err = archive.Restore(c.w.Ctx, a, c.target(), name, at, "restored")
	}
	if err == nil {
		d := c.w.Machine(0).Disk("restored")
		d.Holds(want, 0, fmt.Sprintf("%s, round %d", when, round))
		d.Close()
		c.remove("restored")
	}
	return err
}

// restoreAll restores every backup. Only those for which mayFail is true may fail.
func (c *cell) restoreAll(when string, mayFail func(round int) bool) {
	for _, round := range append(slices.Sorted(maps.Keys(c.taken)), 0) {
		if err := c.restore(when, round); err != nil && !mayFail(round) {
			c.Errorf("%s, the backup of round %d: %v", when, round, err)
		}
	}
}

func (c *cell) damage(f *tableFile, how string) {
	switch half := len(f.content) / 2; {
	case how == "missing":
		c.erase(f.key)
	case how == "unreadable":
		c.makeUnreadable(f.key)
	case half == 0 || how == "older" && (f.older == nil || f.older.round == 0):
		c.Skip("the file is empty, or has no predecessor")
	case how == "short":
		c.corrupt(f.key, f.content[:half])
	case how == "garbled":
		garbled := bytes.Clone(f.content)
		garbled[len(garbled)*3/4] ^= 0xff
		c.corrupt(f.key, garbled)
	case f.kind == "catalog": // as in an older copy of its folder
		c.erase(f.key)
		c.put(f.older.key, f.older.content)
	default:
		c.corrupt(f.key, f.older.content)
	}
}

func (c *cell) play(f *tableFile, damage string, checked bool) {
	c.damage(f, damage)
	time.Sleep(time.Second)
	lastBefore := c.round - 1
	harmed := func(round int) bool {
		switch f.kind {
		case "config":
			return c.options.Key.Path != ""
		case "stream", "point", "pack": // no run to a server reads everything that it builds on
			return round >= f.round && (round <= lastBefore || !checked && c.path == "")
		}
		return false
	}
	if checked {
		if err := c.check(); err == nil && !f.harmless() {
			c.Errorf("the check does not notice the damage to %s", f.key)
		}
		if err := c.restore("before the run", lastBefore); err != nil && !harmed(lastBefore) {
			c.Errorf("before the run: %v", err)
		}
	}
	if err := c.run("", "vm"); err != nil && (f.kind != "config" || !strings.Contains(err.Error(), f.key)) {
		c.Errorf("the run: %v", err)
	}
	c.restoreAll("after the run", harmed)

	time.Sleep(time.Second)
	if _, kept := c.taken[f.round]; kept || !f.harmless() && f.kind != "stream" || c.has(f.key) {
		c.put(f.key, f.content) // but not the file of a backup that the rule has deleted
	}
	c.restoreAll("after the repair", func(int) bool { return false })
	if err := c.run(longRule, "vm"); err != nil {
		c.Errorf("the run after the repair: %v", err)
	}
	if err := errors.Join(c.check(), c.restore("in the end", c.round-1)); err != nil {
		c.Errorf("in the end: %v", err)
	}
}
