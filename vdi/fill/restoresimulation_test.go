package fill_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/fill"
)

// TestSimulatedRestores: under guests' writes, an archive stalls, fails, is damaged, is exchanged
// and comes back, and nodes lose power. The command is killed and repeated with other times,
// archives, selections and redundancies. Each VDI ends with what its last accepted command asked
// for. The remedies of refusals and findings are followed as they are printed.
func TestSimulatedRestores(t *testing.T) {
	tier.Long(t)
	eachSeed(t, func(t *testing.T, w *world.World, r *rand.Rand) {
		s := &restores{site: &site{w, t, w.Program("operator"), t.TempDir()}, r: r, vdis: map[string]*restored{}, stop: func() {}}
		s.prepare()
		s.simulate()
	})
}

const (
	restoredObjects = 8
	loadTime        = 4 * time.Second // of one record
)

var restoredNames = []string{"db", "web"}

// edition is one run's backups.
type edition struct {
	number int
	at     time.Time
	blocks map[string]world.Blocks
}

// shelf is a place at which an archive is mounted.
type shelf struct {
	path     string // a symbolic link
	editions []*edition

	mu      sync.Mutex // guards what follows
	away    bool       // it cannot be opened, and all reads fail
	bad     map[uint32]bool
	opening int // the number of the last one
	hanging int // reads of openings up to this one hang,
	failing int // or fail
}

func (sh *shelf) with(f func()) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	f()
}

// mounted is a shelf's archive, as one command has opened it.
type mounted struct {
	*archive.Dir
	shelf *shelf
}

func (m mounted) Layers(ctx context.Context, f *archive.Folder, p *archive.Point) (layers []backup.Layer, release func(), err error) {
	opening := 0
	m.shelf.with(func() {
		if m.shelf.opening++; m.shelf.away {
			err = syscall.ENOTCONN
		}
		opening = m.shelf.opening
	})
	if err == nil {
		layers, release, err = m.Dir.Layers(ctx, f, p)
	}
	for i, l := range layers {
		layers[i].Records = mountedRecords{l.Records, m.shelf, opening}
	}
	return layers, release, err
}

type mountedRecords struct {
	backup.Records
	shelf   *shelf
	opening int
}

func (m mountedRecords) Load(ctx context.Context, index uint32) (_ [][]byte, err error) {
	delay := loadTime
	m.shelf.with(func() {
		switch sh := m.shelf; {
		case sh.away || m.opening <= sh.failing:
			delay, err = 0, syscall.EIO
		case m.opening <= sh.hanging:
			delay = time.Hour
		case sh.bad[index]:
			delay, err = 0, backup.ErrDamaged
		}
	})
	if err = errors.Join(err, wait.Sleep(ctx, delay)); err != nil {
		return nil, err
	}
	return m.Records.Load(ctx, index)
}

// order is a command line of `sheep backup restore --now`.
type order struct {
	from   *shelf
	at     time.Time
	all    bool
	names  []string // with all, none means all
	as     string   // without all; "": the same name
	copies int
}

func (o order) String() string {
	return fmt.Sprintf("%s edition %d (timed %v) all %v %v as %q copies %d", filepath.Base(o.from.path), o.edition().number, !o.at.Equal(archive.Latest), o.all, o.names, o.as, o.copies)
}

// edition is the one that the command asks for.
func (o order) edition() (e *edition) {
	for _, x := range o.from.editions {
		if e == nil || !x.at.After(o.at) || o.at.Equal(archive.Latest) {
			e = x
		}
	}
	return e
}

// restored is what the model knows of a VDI.
type restored struct {
	edition *edition
	guest   *world.Program
	disk    *world.Disk
	stop    func() world.Blocks // ends its guest, and returns what the VDI has to hold
	killed  atomic.Bool
}

type restores struct {
	*site
	r        *rand.Rand
	shelves  []*shelf // the second is a copy of the first, and the third has later backups
	vdis     map[string]*restored
	left     map[uint32]world.Blocks // the snapshots of deleted VDIs
	damaged  atomic.Bool             // reads may fail from now on
	programs int

	last  order
	stop  func()        // ends the last command
	ended chan struct{} // closed when it has ended
}

// prepare makes the archives, and an empty cluster. In some seeds web is a clone of db.
func (s *restores) prepare() {
	blocks := map[string]world.Blocks{"db": image(restoredObjects), "web": image(restoredObjects)}
	s.Create("db", restoredObjects*object)
	if s.write("db", blocks["db"]); s.r.IntN(2) == 0 {
		s.Snapshot("db", "base")
		s.Propose(&state.Command{CloneVDI: &state.CloneVDI{Name: "db", Snap: "base", New: "web"}})
		s.t.Log("web is a clone")
	} else {
		s.Create("web", restoredObjects*object)
		s.write("web", blocks["web"])
	}
	var editions []*edition
	for n, dir := range []string{"first", "first", "later"} {
		e := &edition{number: n, blocks: map[string]world.Blocks{}}
		for i, name := range restoredNames {
			changes := world.Blocks{int64(s.r.IntN(restoredObjects))*object + block: blockOf(byte(210 + 10*n + i)), 0: blockOf(byte(215 + 10*n + i))}
			s.write(name, changes)
			maps.Copy(blocks[name], changes)
			e.blocks[name] = maps.Clone(blocks[name])
		}
		s.run(filepath.Join(s.dir, dir))
		e.at, editions = time.Now(), append(editions, e)
		time.Sleep(2 * time.Second)
	}
	s.purge("web", "db")
	s.ok(os.CopyFS(filepath.Join(s.dir, "copy"), os.DirFS(filepath.Join(s.dir, "first"))))
	for i, dir := range []string{"first", "copy", "later"} {
		sh := &shelf{path: filepath.Join(s.dir, "mount-"+dir), editions: [][]*edition{editions[:2], editions[:2], editions[2:]}[i], bad: map[uint32]bool{}}
		s.mount(sh, dir)
		s.shelves = append(s.shelves, sh)
	}
	s.left = map[uint32]world.Blocks{}
}

func (s *restores) ok(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// run backs both VDIs up, and deletes no backup.
func (s *restores) run(path string) {
	s.ok(os.MkdirAll(path, 0o700))
	dir := must(archive.Write(context.Background(), path, func(string) {}))
	defer dir.Close()
	run := &archive.Run{Client: s.p.Client, Propose: s.p.Cluster().Propose, To: dir, Report: func(string, uint64, uint64) {}}
	s.ok(run.Disks(s.Ctx, restoredNames, func(_ string, save func() (*archive.Done, error)) { must(save()) }))
}

// mount puts an archive on a shelf. The files of the one before fail from now on.
func (s *restores) mount(sh *shelf, dir string) {
	s.ok(errors.Join(os.Symlink(dir, sh.path+".new"), os.Rename(sh.path+".new", sh.path)))
	sh.with(func() { sh.failing = sh.opening })
}

func (s *restores) anyOrder() order {
	o := order{from: s.shelves[[]int{0, 0, 1, 2}[s.r.IntN(4)]], at: archive.Latest, all: s.r.IntN(3) > 0, copies: []int{0, 0, 2, 3}[s.r.IntN(4)]}
	if s.r.IntN(2) == 0 {
		o.at = o.from.editions[s.r.IntN(len(o.from.editions))].at
	}
	if !o.all || s.r.IntN(3) == 0 {
		o.names = []string{restoredNames[s.r.IntN(2)]}
	}
	return o
}

// variedOrder is the last command with another time, archive, selection or redundancy, or several.
func (s *restores) variedOrder() order {
	o, other := s.last, s.anyOrder()
	switch s.r.IntN(6) {
	case 0, 1:
		o.from = s.shelves[s.r.IntN(2)]
		o.at = o.from.editions[(s.last.edition().number+1)%2].at
	case 2:
		if o.from = s.shelves[(slices.Index(s.shelves, o.from)+1+s.r.IntN(2))%3]; o.at.Before(o.from.editions[0].at) {
			o.at = archive.Latest
		}
	case 3:
		o.all, o.names = other.all, other.names
	case 4:
		o.copies = map[int]int{0: 2, 2: 3, 3: 0}[o.copies]
	default:
		o = other
	}
	return o
}

func (s *restores) simulate() {
	s.command(s.anyOrder())
	for step := range 8 {
		sh, fault := s.last.from, s.r.IntN(10)
		s.t.Logf("step %d: fault %d", step, fault)
		switch pause := time.Duration(s.r.IntN(12)) * time.Second; fault {
		case 0:
			sh.with(func() { sh.hanging = sh.opening })
		case 1:
			sh.with(func() { sh.away = true })
			time.Sleep(pause)
			sh.with(func() { sh.away, sh.failing = false, sh.opening })
		case 2:
			s.damaged.Store(true)
			sh.with(func() { sh.bad[uint32(s.r.IntN(restoredObjects))] = true })
		case 3:
			own := must(os.Readlink(sh.path))
			s.mount(sh, map[string]string{"first": "later", "copy": "later", "later": "first"}[own])
			time.Sleep(pause)
			s.mount(sh, own)
		case 4:
			m := s.Machine(s.r.IntN(3))
			s.Kill(world.Power, m)
			m.Start()
		default:
			o := s.variedOrder()
			if refused := s.command(o); len(refused) > 0 && s.r.IntN(3) > 0 {
				for _, name := range refused {
					s.remove(name, s.r.IntN(4) > 0)
				}
				if again := s.command(o); len(again) > 0 {
					s.t.Fatalf("%v are still refused after their deletion", again)
				}
			}
		}
		time.Sleep(time.Duration(s.r.IntN(5)) * time.Second)
	}
	for _, sh := range s.shelves {
		sh.with(func() { clear(sh.bad) })
	}
	if s.r.IntN(3) == 0 { // it has to get over what happened to its archive
		<-s.ended
	}
	s.followFindings()
	for name, v := range s.vdis {
		holds(v.disk, v.stop(), name+" at the end")
	}
	for vid, want := range s.left {
		s.holds(s.Map().VDI(vid).Address(), want, "whose VDI was deleted")
	}
}

func (s *restores) program(role string) *world.Program {
	s.programs++
	return s.Program(fmt.Sprint(role, s.programs))
}

// start ends the last command, and runs another one up to its filling. It returns the outcome for
// each VDI, and all warnings.
func (s *restores) start(o order) (outcomes map[string]error, warnings string) {
	s.stop()
	s.t.Log("restore", o)
	p, ended, kill := s.program("restorer"), make(chan struct{}), s.r.IntN(2) == 0
	ctx, cancel := context.WithCancel(s.Ctx)
	var mu sync.Mutex
	var warned []string
	to := &backup.Target{Client: p.Client, Propose: p.Cluster().Propose, Copies: o.copies, Report: func(string, uint64, uint64) {}, Warn: func(text string) {
		mu.Lock()
		defer mu.Unlock()
		warned = append(warned, text)
	}}
	now := &archive.Now{From: mounted{must(archive.Read(o.from.path)), o.from}, Source: o.from.path, Filler: fill.New(ctx, p.Cluster(), fill.Options{}),
		Ended: func(layer *state.VDI, err error) {
			if err != nil && ctx.Err() == nil && !errors.Is(err, fill.ErrDeleted) && !(errors.Is(err, fill.ErrDamaged) && s.damaged.Load()) {
				s.t.Errorf("the fill of %s has ended: %v", layer.Name, err)
			}
		}}
	outcomes = map[string]error{}
	if o.all {
		plan := must(archive.NewPlan(ctx, now.From, archive.Selection{At: o.at, Patterns: o.names, Into: p.Map()}))
		must(plan.Restore(ctx, to, archive.RestoreOptions{Now: now, Finished: func(it *archive.Item, _ bool, err error) { outcomes[it.Name] = err }}))
	} else if o.as == "" {
		_, outcomes[o.names[0]] = now.Restore(ctx, to, o.names[0], o.at, o.names[0])
	} else {
		_, outcomes[o.as] = now.Restore(ctx, to, o.names[0], o.at, o.as)
	}
	go func() {
		defer close(ended)
		now.Filler.Wait()
	}()
	s.ended, s.stop = ended, func() {
		if s.stop = func() {}; kill {
			s.Net.Kill(p.Host)
		}
		cancel()
		<-ended
		p.Kill()
	}
	mu.Lock()
	defer mu.Unlock()
	return outcomes, strings.Join(warned, "\n")
}

// command runs a command, compares its answers with the model, and returns the VDIs that it
// refuses.
func (s *restores) command(o order) (refused []string) {
	s.stop()
	time.Sleep(time.Second) // for its last report
	before, asked := s.Map(), o.edition()
	outcomes, warnings := s.start(o)
	s.last = o
	selected := o.names
	if selected == nil {
		selected = restoredNames
	}
	for _, name := range selected {
		err, answered := outcomes[name]
		v, incomplete := s.vdis[name], archive.Incomplete(before, name)
		s.t.Logf("%s (incomplete %v): %v", name, incomplete, err)
		m := must(s.p.WaitMap(s.Ctx, s.Map().Index))
		otherCopies := m.Working(name) != nil && o.copies != 0 && m.Pool(m.Working(name).Pool).Copies != o.copies
		switch {
		case !answered:
			s.t.Fatalf("%s is not mentioned", name)
		case err == nil && v != nil && o.at.Equal(archive.Latest) && strings.Contains(warnings, name+" continues from the backup of"):
		case err == nil && v != nil && v.edition != asked:
			s.t.Fatalf("%s has edition %d, and the command for %d succeeds: %s", name, v.edition.number, asked.number, warnings)
		case err == nil && (v == nil || incomplete) && otherCopies && !strings.Contains(warnings, name+" shares blocks"):
			s.t.Fatalf("%s has another redundancy, in silence", name)
		case err == nil && v == nil:
			s.attach(name, asked)
		case err == nil:
		case v == nil || incomplete && v.edition == asked && !otherCopies:
			s.t.Fatalf("%s is refused: %v", name, err)
		case errors.Is(err, backup.ErrThere) || errors.Is(err, fs.ErrExist) && (!incomplete || strings.Contains(err.Error(), archive.ToReplace(name))):
			refused = append(refused, name)
		default:
			s.t.Fatalf("%s is refused without a way out: %v", name, err)
		}
	}
	return refused
}

// attach starts the guest of a new VDI.
func (s *restores) attach(name string, e *edition) {
	v := &restored{edition: e, guest: s.program("guest")}
	v.disk, s.vdis[name] = v.guest.Disk(name), v
	ctx, cancel := context.WithCancel(s.Ctx)
	r, result := rand.New(rand.NewPCG(s.r.Uint64(), 0)), make(chan world.Blocks, 1)
	excused := func(_ int64, err error) bool {
		return v.killed.Load() || errors.Is(err, syscall.EIO) && s.damaged.Load()
	}
	go func() { result <- guestOf(ctx, s.t, v.disk, r, maps.Clone(e.blocks[name]), restoredObjects, excused) }()
	v.stop = func() world.Blocks {
		cancel()
		return <-result
	}
}

// remove stops a guest, and deletes its VDI.
func (s *restores) remove(name string, withSnapshots bool) {
	s.t.Logf("delete %s, with its snapshots: %v", name, withSnapshots)
	v := s.vdis[name]
	v.killed.Store(true)
	v.guest.Kill()
	v.stop()
	delete(s.vdis, name)
	cmd := &state.DeleteVDI{Name: name, Force: true}
	if m := s.Map(); withSnapshots {
		cmd.Snapshots = m.Index
	} else {
		s.left[m.Working(name).Parent] = v.edition.blocks[name]
	}
	s.Propose(&state.Command{DeleteVDI: cmd})
}

// followFindings applies the remedies of findings until no fill is left.
func (s *restores) followFindings() {
	s.stop()
	for round := 0; s.Map().HasFills(); round++ {
		var text, name string
		s.Until(2*time.Minute, "a finding says how to continue", func() bool {
			st, _ := s.Machine(0).Admin().Status(s.Ctx)
			for _, f := range st.Findings {
				continues := len(f.Remedies) > 0 && len(f.Remedies[0].Steps) > 0 && f.Remedies[0].Steps[0].Kind == health.ContinueFill
				if continues && len(s.Map().FillsOf(f.Subject.Name)) > 0 {
					text, name = f.Remedies[0].Text, f.Subject.Name
				}
			}
			return text != "" || !s.Map().HasFills()
		})
		if s.t.Log("remedy:", text); round > 2*len(s.left)+4 {
			s.t.Fatal("the remedies do not end the fills")
		}
		switch fills := s.Map().FillsOf(name); {
		case text == "":
		case strings.Contains(text, "--same-data") && len(fills) == 1 && fills[0].Tag != "base" && s.r.IntN(3) == 0:
			image := newDrive("/"+name+".raw", restoredObjects, "1.0")
			image.blocks = s.vdis[name].edition.blocks[name]
			s.ok(substitute(s.Ctx, s.program("importer"), fills[0], image))
		default:
			outcomes, _ := s.start(s.parse(strings.Split(text, "`")[1]))
			s.ok(errors.Join(slices.Collect(maps.Values(outcomes))...))
			<-s.ended
		}
		for _, name := range restoredNames {
			if s.vdis[name] == nil && s.Map().Working(name) != nil {
				s.t.Fatalf("the remedy has created %s", name)
			}
		}
	}
}

// parse reads `sheep backup restore --now [--at=TIME] SOURCE BACKUP NAME`.
func (s *restores) parse(line string) order {
	words := strings.Fields(strings.ReplaceAll(line, "'", ""))[4:]
	o := order{at: archive.Latest}
	if at, ok := strings.CutPrefix(words[0], "--at="); ok {
		o.at, words = must(time.Parse(archive.Stamp, at)), words[1:]
	}
	o.from = s.shelves[slices.IndexFunc(s.shelves, func(sh *shelf) bool { return sh.path == words[0] })]
	o.names, o.as = words[1:2], words[2]
	return o
}
