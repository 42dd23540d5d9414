package archive_test

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket/buckettest"
)

// Each story begins when site b has restored the backups of site a. Site c is a new cluster.
//
//	works     writes the real data, and makes a run
//	runs      makes a run with other data: that of a drill, or an outdated disk
//	insists   renames the copy in a target cluster, which has moved on and refuses its run
//	shelves   renames its VDI
//	drops     deletes its VDI
//	returns   restores the real data
//	gets      a restore there must deliver the real data
//	tries     it may also ask, and one of the answers must deliver it
//	rests     it sees no alarm
//	pauses    all sites are switched off for a time
//	frees     follows the command in its warning about the other site's backups
//
// "runs 3x24h" is three runs, each after a pause of 24 hours. At the end, the site with the real
// data follows the commands in a restore's question, and then gets that data.
var stories = map[string]string{
	"drill":           "b runs, a tries, a works, a tries, c tries, a rests",
	"long drill":      "b runs, a works, b runs, a tries, c tries, b runs, a works, a works, a tries, a rests",
	"late drill":      "a works, b insists, b runs, a tries, b tries, a works, a tries, c tries, a rests",
	"disaster":        "b works, b gets, b works, b works, b gets, c tries, b rests",
	"failback":        "b works, a tries, a drops, a tries, a returns, a works, a works, a gets, c tries, a rests",
	"early failback":  "b works, a drops, a returns, b works, a insists, a runs, a tries, c tries",
	"timer last":      "b works, b works, a runs, a tries, b tries, c tries, a shelves, a tries, a returns, a works, a gets, a rests",
	"timer between":   "b works, a runs, b works, b rests, a tries, c tries, a drops, a tries, a returns, a works, a gets, a rests",
	"timer first":     "a runs, b insists, b works, b rests, a tries, a runs, a tries, c tries",
	"timer continues": "b works, a runs, a runs, a runs, a tries, a shelves, a runs, a tries, c tries",
	"timer alone":     "b works, a runs, a drops, a runs, a tries, c tries",
}

// In these stories both sites follow calendarRule. Site a makes the runs before the colon first.
var calendars = map[string]string{
	"holiday":          "5x24h: b runs, b pauses 96h, b runs 4x1h, a works, a tries",
	"weekly office":    "4x168h: b runs 4x24h, b runs 3x1h, a works 1x48h, b runs 1x1h, a works 1x168h",
	"hourly office":    "5x1h: b runs 4x168h, b runs 1x72h, a works 1x23h, a frees",
	"runs by hand":     "2x700h: b runs 1x30h, b runs 1x7m, b runs 2x300h, b runs 3x1h, a works",
	"silent drill":     "2x24h: b runs 4x1h, a works 5x24h, a works 3x200h, a frees",
	"lost":             "5x24h: b works 4x24h, b frees, b gets, b works 1x24h",
	"lost for a month": "5x24h: b works 4x168h, b works 1x95h, b works 1x2h, b gets",
	"scrapped":         "3x24h: a runs, b insists, b works, b works 3x2400h",
}

const calendarRule = "2 hourly, 2 daily"

func TestB11Stories(t *testing.T) { playStories(t, stories, "directory, two targets") }

func TestB11Calendars(t *testing.T) { playStories(t, calendars, "directory") }

func TestB11StoriesInEverySetting(t *testing.T) {
	tier.Long(t)
	playStories(t, stories, "bucket", "cluster", "directory", "directory, copied", "directory, renamed", "bucket, renamed", "bucket, exempt")
	playStories(t, calendars, "bucket", "cluster")
}

func playStories(t *testing.T, stories map[string]string, settings ...string) {
	for _, setting := range settings {
		for name, steps := range stories {
			t.Run(setting+"/"+name, func(t *testing.T) {
				sites(t, state.NewestLevel, func(a, b *site) {
					more := func() *site {
						w := world.New(a.T, world.Options{Nodes: 1, Groups: 2})
						w.Found()
						return newSite(a.T, w, a.dir)
					}
					s := &story{T: a.T, sites: map[string]*site{"a": a, "b": b, "c": more()}, dirs: []string{a.dir}}
					defer s.sites["c"].w.End()
					kind, variant, _ := strings.Cut(setting, ", ")
					switch s.variant = variant; kind {
					case "bucket":
						s.target.store = new(buckettest.Store)
					case "cluster":
						s.target.far = more()
						defer s.target.far.w.End()
					}
					s.play(steps)
				})
			})
		}
	}
}

type story struct {
	*testing.T
	sites   map[string]*site
	target  place
	dirs    []string // one for each target
	variant string

	real   string // the data that a restore should deliver
	worker *site  // which has written it

	calendar bool
	ran      map[*site]time.Time // the last run
	off      map[*site]bool
	history  map[string]bool // the origins at the first target when site b restored its VDI
}

// at returns a site with one of the targets.
func (s *story) at(site *site, target int) place {
	p := s.target
	p.site, site.dir = site, s.dirs[target]
	return p
}

func (s *story) play(steps string) {
	a, b := s.sites["a"], s.sites["b"]
	if s.variant == "two targets" {
		s.dirs = append(s.dirs, s.TempDir())
	}
	a.rule, s.ran, s.off = longRule, map[*site]time.Time{}, map[*site]bool{}
	a.w.Create("vm", 64<<10)
	if s.variant == "exempt" {
		s.at(a, 0).save("scratch", "scratch")
		a.do(state.Command{SetVDI: &state.SetVDI{Name: "scratch", Settings: map[string]string{"backup": "false"}}})
		s.at(a, 0).ok(s.at(a, 0).delete("scratch", func(time.Time, bool) bool { return true }))
	}
	s.step(a, "works", "first")
	s.step(a, "works", "second")
	if before, rest, ok := strings.Cut(steps, ": "); ok {
		s.calendar, a.rule, b.rule, steps = true, calendarRule, calendarRule, rest
		s.step(a, "works "+before, "before")
		s.switchOn(b)
	}
	from := s.at(b, 0)
	s.history = from.origins()
	if s.variant == "copied" { // b restores a backup that only the copy still has
		b.dir = s.TempDir()
		from.ok(os.CopyFS(b.dir, os.DirFS(a.dir)))
		s.step(a, "works", "third")
	}
	b.restoreAll(from.reader(), archive.Selection{Into: b.m()})
	for i, step := range strings.Split(steps, ", ") {
		who, what, _ := strings.Cut(step, " ")
		if s.step(s.sites[who], what, fmt.Sprint("step ", i)); s.Failed() {
			s.Fatalf("in step %d, %s", i, step)
		}
	}
	s.switchOn(s.worker)
	if s.target.far == nil {
		for i := range s.dirs {
			s.endQuestion(i)
		}
	}
}

// pause lets time pass without its cost.
func (s *story) pause(length string) {
	d, err := time.ParseDuration(length)
	for _, site := range append(slices.Collect(maps.Values(s.sites)), s.target.far) {
		if site != nil && !s.off[site] {
			s.off[site], err = true, errors.Join(err, site.w.Machine(0).Stop())
		}
	}
	if err != nil {
		s.Fatal(err)
	}
	time.Sleep(d)
}

func (s *story) switchOn(sites ...*site) {
	for _, site := range append(sites, s.target.far) {
		if s.off[site] {
			s.off[site] = false
			site.w.Machine(0).Start()
			site.w.Whole()
		}
	}
}

// endQuestion must cost none of the backups up to the fork.
func (s *story) endQuestion(target int) {
	p := s.at(s.worker, target)
	_, err := p.word(nameAt(p.site), newest)
	if err == nil {
		return
	}
	before := p.origins()
	p.follow(err.Error())
	after := p.origins()
	for origin := range before {
		if !after[origin] && s.history[origin] {
			s.Errorf("the backup %s is from before the fork, and is gone", origin)
		}
	}
	s.restoreOne(p, false)
	s.restoreAll(p, false)
	s.run(p.site)
	p = s.at(s.worker, target)
	s.restoreOne(p, false)
	s.noAlarm(p)
}

// nameAt is what a site calls the VDI.
func nameAt(site *site) string {
	if slices.Contains(site.all(), "vm-new") {
		return "vm-new"
	}
	return "vm"
}

func (s *story) step(site *site, what, word string) {
	// A step can take no virtual time, but the archive orders the sites' actions by their clocks.
	time.Sleep(time.Millisecond)
	defer time.Sleep(time.Millisecond)
	what, when, _ := strings.Cut(what, " ")
	if count, gap, repeated := strings.Cut(when, "x"); repeated {
		for n, _ := strconv.Atoi(count); n > 0; n-- {
			s.pause(gap)
			s.step(site, what, fmt.Sprint(word, "-", n))
		}
		return
	}
	s.switchOn(site)
	switch what {
	case "pauses":
		s.pause(when)
	case "frees":
		if p := s.at(site, 0); p.far == nil {
			p.follow(strings.Join(site.warnings, "\n"))
			s.run(site)
			if strings.Contains(strings.Join(site.warnings, "\n"), "beyond the rule") {
				s.Errorf("the warning remains: %q", site.warnings)
			}
		}
	case "works", "runs":
		if what == "works" {
			s.real, s.worker = word, site
		}
		if site.m().Working(nameAt(site)) != nil {
			site.write(nameAt(site), 0, word)
		}
		if s.run(site); s.variant == "renamed" && site == s.sites["b"] && nameAt(site) == "vm" {
			site.rename("vm", "vm-new")
			s.run(site)
		}
	case "insists":
		if far := s.target.far; far != nil {
			if _, err := site.tryTo(far.asTarget(site), "vm"); !errors.Is(err, os.ErrExist) {
				s.Errorf("the run is not refused: %v", err)
			}
			far.rename("vm", "vm.2")
		}
	case "shelves":
		site.rename("vm", "vm-old")
	case "drops":
		site.remove("vm")
	case "returns":
		site.restoreAll(s.at(site, 0).reader(), archive.Selection{Into: site.m(), Cluster: s.worker.m().Cluster})
		site.reads(nameAt(site), s.real)
	case "gets", "tries":
		for i := range s.dirs {
			s.restoreOne(s.at(site, i), what == "tries")
			s.restoreAll(s.at(site, i), what == "tries")
		}
	case "rests":
		for i := range s.dirs {
			s.noAlarm(s.at(site, i))
		}
	default:
		s.Fatal("no such step")
	}
}

// run backs up to each target. The site's own backups must be thinned. Those of the other one must
// all stay until it has made none for 32 days.
func (s *story) run(site *site) {
	active, most := false, 3 // the rules keep the first and the last one, and one stays from before the fork
	for other, last := range s.ran {
		active = active || other != site && time.Since(last) < 32*24*time.Hour
	}
	if s.calendar {
		most = 5
	}
	site.warnings, s.ran[site] = nil, time.Now()
	for i := range s.dirs {
		p := s.at(site, i)
		count := func(from archive.Source) (own, others int) {
			folders, err := from.Folders()
			p.ok(err)
			for _, f := range folders {
				n := len(slices.DeleteFunc(slices.Clone(f.Points), func(q *archive.Point) bool { return q.Cluster() != p.m().Cluster }))
				own, others = max(own, n), others+len(f.Points)-n
			}
			return own, others
		}
		p.writing(func(to anyTarget) {
			_, before := count(to)
			p.runTo(to, p.all()...)
			if own, others := count(to); own > most || active && others != before || others == 0 && before > 0 {
				s.Errorf("a folder has %d of the site's backups, and %d of %d others are left", own, others, before)
			}
		})
	}
	if !active && strings.Contains(strings.Join(site.warnings, "\n"), "beyond the rule") {
		s.Errorf("a silent cluster's backups stay: %q", site.warnings)
	}
}

// answers finds the folders and times that a question offers.
var answers = regexp.MustCompile(`([\w.-]+/)(?: --at (\S+Z))?|--at (\S+Z)`)

func (s *story) restoreOne(p place, mayAsk bool) {
	name := "vm"
	if !mayAsk {
		name = nameAt(p.site)
	}
	if p.far != nil { // a copy has only its present name
		name = p.find("")[0].Name
	}
	word, err := p.word(name, newest)
	if word == s.real {
		return
	}
	question, _, _ := strings.Cut(fmt.Sprint(err), "to end this question")
	if !mayAsk || !s.answered(p, name, question, 2) {
		s.Errorf("the restore gives %q, not %q: %s", word, s.real, question)
	}
}

// answered reports whether the answers to a number of questions lead to the real data.
func (s *story) answered(p place, name, question string, questions int) bool {
	return questions > 0 && slices.ContainsFunc(answers.FindAllStringSubmatch(question, -1), func(m []string) bool {
		at, err := time.Parse(archive.Stamp, m[2]+m[3])
		if err != nil {
			at = newest
		}
		name := cmp.Or(m[1], name)
		word, err := p.word(name, at)
		return word == s.real || err != nil && s.answered(p, name, err.Error(), questions-1)
	})
}

func (s *story) restoreAll(p place, mayAsk bool) {
	sel := archive.Selection{Into: p.m()}
	if name := nameAt(p.site); p.m().Working(name) != nil { // a restore replaces no VDI
		p.rename(name, "aside")
		defer p.rename("aside", name)
		sel.Into = p.m()
	}
	plan, err := archive.NewPlan(p.w.Ctx, p.reader(), sel)
	if _, asks := errors.AsType[*archive.ClustersError](err); asks && (mayAsk || len(p.find("")) > 1) {
		sel.Cluster = s.worker.m().Cluster
		plan, err = archive.NewPlan(p.w.Ctx, p.reader(), sel)
	}
	if err != nil || plan.Items[0].Err != nil {
		s.Errorf("the restore of all VDIs: %+v, %v", plan, err)
		return
	}
	p.gives(plan.Items[0].Folder.Key+"/", plan.Items[0].Point.Head.Taken, s.real)
}

// noAlarm checks that the site's own runs keep `backup list --late` and `backup check` content.
func (s *story) noAlarm(p place) {
	if p.far != nil { // these commands take no cluster
		return
	}
	folders := p.find("")
	retired, err := archive.Retired(p.w.Ctx, p.reader(), folders, p.m())
	p.ok(errors.Join(err, p.check()))
	for _, f := range archive.Current(folders) {
		if !retired[f] && f.Newest(p.m()).Cluster() != p.m().Cluster {
			s.Errorf("%s/ will be late", f.Key)
		}
	}
}
