package objstore

import (
	"bufio"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
	"golang.org/x/sys/unix"
)

// Power cuts on real file systems. A child process writes to a store on a
// loop device and says what was synced; then it is stopped, the power goes,
// and the store is opened on what is left.
//
//	shutdown  the file system stops without its log (FS_IOC_SHUTDOWN): what was
//	          not written back is lost
//	volatile  the device is a drive with a write cache: what was not flushed is
//	          lost. Its cache is the page cache of its image, which lies in a
//	          second file system, and the cut shuts that one down
//
// With AIO, large writes bypass the page cache (rule 31). The store uses none on btrfs, which also
// has no shutdown.

var powerCuts = flag.Int("power.cuts", 0, "power cuts per case (needs root, loop devices, mkfs.ext4, mkfs.xfs and mkfs.btrfs)")

type powerCase struct {
	fs, how string
	aio     bool
}

var powerCases = []powerCase{
	{"ext4", "shutdown", true}, {"ext4", "volatile", true}, {"ext4", "volatile", false},
	{"xfs", "shutdown", true}, {"xfs", "volatile", true}, {"xfs", "volatile", false},
	{"btrfs", "volatile", false},
}

// Every other life is wide: it overwrites so many objects before each flush that the store syncs
// the whole file system, and the power fails right after a flush.
func isWide(seed uint64) bool { return seed%2 == 0 }

const wideObjects = 2 * syncfsFrom / powerGroups // in each group

const powerGroups = 3

// powerEntry is what entry n of a group is, in every process.
func powerEntry(seed uint64, g GroupID, n uint64) (e Entry, seeds []uint64) {
	r := rand.New(rand.NewPCG(seed<<8|uint64(g), n))
	e = Entry{Number: Number{1, n}, Kind: EntryKind([]int{1, 1, 1, 1, 1, 1, 1, 1, 2, 4, 5, 6, 8}[r.IntN(13)]), Key: MakeKey(1, uint32(r.IntN(12))), Vid: 1 + Vid(r.IntN(3))}
	if isWide(seed) {
		e.Kind, e.Key, e.Vid = KindWrite, MakeKey(1, uint32(n%wideObjects)), 1
	}
	e.Gen = uint64(e.Vid)
	switch e.Kind {
	case KindMerge, KindMergeDown:
		e.Into = 1 + e.Vid%3
		e.IntoGen = uint64(e.Into)
		return e, nil
	case KindDelete:
		return e, nil
	}
	e.First, e.Count = uint16(r.IntN(200)), uint16(1+r.IntN(3))
	if r.IntN(6) == 0 {
		e.Count = uint16(16 + r.IntN(40))
	}
	if isWide(seed) {
		e.First, e.Count = 0, 16
	}
	if e.Kind == KindWrite {
		for range e.Count {
			s := r.Uint64()
			seeds = append(seeds, s)
			e.Data = append(e.Data, pattern(s)...)
		}
		e.SumData()
		e.Soon = n%2 == 0 && !isWide(seed)
	}
	return e, seeds
}

func powerConfig(dir string, fs vfs.FS) Config {
	return Config{Dir: dir, FS: fs, Logger: quiet(), SegmentBytes: 1 << 20, JournalBytesMax: 8 << 20, ReserveBytes: 1 << 20, SlowSync: -1}
}

// lyingFS says that syncs succeeded and does none: the control.
type lyingFS struct{ vfs.OS }

type lyingFile struct{ vfs.File }

func (lyingFile) Datasync() error { return nil }

func lie(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return lyingFile{f}, nil
}

func (l lyingFS) Open(name string) (vfs.File, error)   { return lie(l.OS.Open(name)) }
func (l lyingFS) Create(name string) (vfs.File, error) { return lie(l.OS.Create(name)) }
func (lyingFS) SyncDir(string) error                   { return nil }
func (lyingFS) SyncFS(string) error                    { return nil }

// powerFS is the real file system, with or without AIO.
type powerFS struct {
	vfs.OS
	aio bool
}

func (p powerFS) NewWriteQueue(dir string, depth int) (vfs.WriteQueue, error) {
	if !p.aio {
		return nil, errors.ErrUnsupported
	}
	return p.OS.NewWriteQueue(dir, depth)
}

// SyncFS comes at the worst moment: the journal's sync beside it has ended, and the sync of another
// small file has left nothing new in the file system's log.
func (p powerFS) SyncFS(dir string) error {
	time.Sleep(50 * time.Millisecond)
	return errors.Join(writeNamed(p.OS, fmt.Sprint(dir, ".note", rand.Int()), nil), p.OS.SyncFS(dir))
}

// TestPowerChild is the child process.
func TestPowerChild(t *testing.T) {
	var dir string
	var seed uint64
	var aio, lies bool
	if _, err := fmt.Sscan(os.Getenv("OBJSTORE_POWER_CHILD"), &dir, &seed, &aio, &lies); err != nil {
		t.Skip("not a child")
	}
	var fs vfs.FS = powerFS{aio: aio}
	if lies {
		fs = lyingFS{}
	}
	s, err := Open(powerConfig(dir, fs))
	if err != nil {
		t.Fatal(err)
	}
	if seed%4 != 3 {
		s.SetLevel(reachLevel)
	}
	var journaled int64
	next := func(id int) {
		g := s.Group(GroupID(id))
		e, _ := powerEntry(seed, g.ID(), g.Last().LSN+1)
		small := s.counters.staged.Load()
		if must(t, g.Stage(&e)); s.Large(len(e.Data)) {
			journaled += s.counters.staged.Load() - small
		}
	}
	flush := func() {
		must(t, s.SyncWait())
		fmt.Printf("synced %d %d %d %d %d\n", s.Group(0).Last().LSN, s.Group(1).Last().LSN, s.Group(2).Last().LSN,
			s.Metrics().DirectBytes, journaled)
	}
	r := rand.New(rand.NewPCG(seed, 99))
	for !isWide(seed) {
		if next(r.IntN(powerGroups)); r.IntN(20) == 0 {
			flush()
		}
		if r.IntN(500) == 0 {
			must(t, s.Checkpoint())
		}
	}
	for range 3 + r.IntN(2) { // from the third round on, the file system allocates nothing
		must(t, s.Checkpoint())
		s.sync.round.Lock() // a sync in the background would take some of the files first
		for i := range powerGroups * wideObjects {
			next(i % powerGroups)
		}
		s.sync.round.Unlock()
	}
	flush()
	must(t, syscall.Kill(os.Getpid(), syscall.SIGSTOP))
	select {}
}

// eachPowerCase runs a subtest for each case that the kernel supports.
func eachPowerCase(t *testing.T, cases []powerCase, test func(*testing.T, powerCase)) {
	if *powerCuts == 0 {
		t.Skip("no -power.cuts")
	}
	for _, c := range cases {
		t.Run(fmt.Sprintf("%s/%s/aio=%v", c.fs, c.how, c.aio), func(t *testing.T) {
			if known, _ := os.ReadFile("/proc/filesystems"); !strings.Contains(string(known), c.fs) &&
				exec.Command("modprobe", c.fs).Run() != nil {
				t.Skip("the kernel lacks", c.fs)
			}
			test(t, c)
		})
	}
}

func TestRealSpace(t *testing.T) {
	cases := []powerCase{{"ext4", "plain", true}, {"ext4", "plain", false}, {"xfs", "plain", true}, {"xfs", "plain", false}, {"btrfs", "plain", false}}
	eachPowerCase(t, cases, func(t *testing.T, c powerCase) {
		d := newPowerDisk(t, c)
		t.Cleanup(func() { d.unmount(t) })
		t.Setenv("GOTMPDIR", d.mnt) // for the TempDir of subtests
		t.Run("life", func(t *testing.T) {
			checkSpace(t, powerConfig(t.TempDir(), powerFS{aio: c.aio}), 4, func() int64 {
				var st unix.Statfs_t
				must(t, vfs.OS{}.SyncFS(d.mnt), unix.Statfs(d.mnt, &st))
				return int64(st.Blocks-st.Bfree) * st.Bsize
			})
		})
		t.Run("encoding", TestEncodingReturnsSpace)
	})
}

func TestPowerCuts(t *testing.T) { eachPowerCase(t, powerCases, powerCutsOn) }

func powerCutsOn(t *testing.T, c powerCase) {
	var direct, journaled int64
	for seed := range uint64(*powerCuts) {
		last, err := powerCut(t, c, seed+1, false)
		if err != nil {
			t.Fatalf("cut %d: %v", seed+1, err)
		}
		t.Logf("cut %d: %v were synced, all there; %d KiB written directly, %d large writes journaled", seed+1, last.synced, last.direct>>10, last.journaled)
		direct, journaled = direct+last.direct, journaled+last.journaled
	}
	if journaled == 0 {
		t.Error("no large write was journaled")
	}
	if (direct > 0) != (c.aio && os.Getpagesize() == BlockSize) {
		t.Errorf("%d bytes bypassed the page cache", direct)
	}
	for seed := range uint64(*powerCuts) {
		if _, err := powerCut(t, c, seed+1, true); err != nil {
			t.Logf("control: found by cut %d: %.200v", seed+1, err)
			return
		}
	}
	t.Fatal("a store that does not sync passes")
}

func run(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := exec.Command(name, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %v: %v\n%s", name, args, err, out)
	}
	return strings.TrimSpace(string(out))
}

// powerDisk is a disk that loses its power.
type powerDisk struct {
	mounts []string // from the outside in; the image of each has its name and ".img"
	mnt    string   // the last of them
}

func newPowerDisk(t *testing.T, c powerCase) *powerDisk {
	d := &powerDisk{mnt: t.TempDir()}
	add := func(size, fs string, flags ...string) {
		d.mnt = filepath.Join(d.mnt, "m")
		must(t, os.Mkdir(d.mnt, 0o755))
		run(t, "truncate", "-s", size, d.mnt+".img")
		run(t, "mkfs."+fs, append(flags, "-q", d.mnt+".img")...)
		run(t, "mount", "-o", "loop", d.mnt+".img", d.mnt)
		d.mounts = append(d.mounts, d.mnt)
	}
	if c.how == "volatile" {
		add("3G", "ext4", "-E", "lazy_journal_init=1")
	}
	add("2G", c.fs)
	run(t, "sync", "-f", d.mounts[0])
	return d
}

func waitFor(t *testing.T, ok func() bool) {
	t.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for range 500 {
		if ok() {
			return
		}
		<-tick.C
	}
	t.Fatal("waited in vain")
}

// cut takes the power away.
func (d *powerDisk) cut(t *testing.T) {
	const shutdown, noLogFlush = 0x8004587d, 2
	f, err := os.Open(d.mounts[0])
	must(t, err)
	must(t, unix.IoctlSetPointerInt(int(f.Fd()), shutdown, noLogFlush), f.Close())
}

func (d *powerDisk) back(t *testing.T) {
	d.unmount(t)
	for _, m := range d.mounts {
		run(t, "mount", "-o", "loop", m+".img", m)
	}
}

// unmount has to wait for a loop device to let go of its image.
func (d *powerDisk) unmount(t *testing.T) {
	for _, m := range slices.Backward(d.mounts) {
		waitFor(t, func() bool { return unix.Unmount(m, 0) != unix.EBUSY })
	}
}

// powerReport is what the child says after a sync.
type powerReport struct {
	synced    [powerGroups]uint64
	direct    int64 // bytes
	journaled int64 // large writes
}

// powerCut is one life of a store that ends with a cut, and the look at what
// is left.
func powerCut(t *testing.T, c powerCase, seed uint64, lies bool) (last powerReport, err error) {
	d := newPowerDisk(t, c)
	defer os.Remove(d.mounts[0] + ".img")
	defer d.unmount(t)
	dir := filepath.Join(d.mnt, "store")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := Create(powerConfig(dir, nil), testIdentity); err != nil {
		t.Fatal(err)
	}
	run(t, "sync", "-f", d.mnt)
	child := exec.Command(os.Args[0], "-test.run=^TestPowerChild$", "-test.timeout=60s")
	child.Env = append(os.Environ(), fmt.Sprintf("OBJSTORE_POWER_CHILD=%s %d %v %v", dir, seed, c.aio, lies))
	out, err := child.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	child.Stderr = child.Stdout
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	lines := make(chan string, 1<<16)
	go func() {
		sc := bufio.NewScanner(out)
		for sc.Scan() {
			lines <- sc.Text()
		}
		close(lines)
	}()
	life := time.After(time.Duration(300+rand.New(rand.NewPCG(seed, 5)).IntN(900)) * time.Millisecond)
	take := func(l string) {
		if strings.HasPrefix(l, "synced ") {
			fmt.Sscanf(l, "synced %d %d %d %d %d", &last.synced[0], &last.synced[1], &last.synced[2], &last.direct, &last.journaled)
		} else {
			t.Log(l)
		}
	}
	for alive := !isWide(seed); alive || last.synced[0] == 0; {
		select {
		case l, ok := <-lines:
			if !ok {
				t.Fatal("the child ended by itself")
			}
			take(l)
		case <-life:
			alive = false
		}
	}
	child.Process.Signal(syscall.SIGSTOP)
	for more := true; more; { // what it has said is outside by now
		select {
		case l, ok := <-lines:
			take(l)
			more = ok
		case <-time.After(50 * time.Millisecond):
			more = false
		}
	}
	d.cut(t)
	child.Process.Kill()
	child.Wait()
	d.back(t)
	return last, powerCheck(dir, seed, last.synced)
}

// powerCheck wants every group at a prefix that has what was synced.
func powerCheck(dir string, seed uint64, synced [powerGroups]uint64) error {
	s, err := Open(powerConfig(dir, nil))
	if err != nil {
		return err
	}
	defer s.Close()
	w := &world{s: s}
	for g := range GroupID(powerGroups) {
		m := &mGroup{objects: map[Key]*mObject{}}
		last := s.Group(g).Last().LSN
		if last < synced[g] {
			return fmt.Errorf("group %d is at %d, %d was synced", g, last, synced[g])
		}
		for n := uint64(1); n <= last; n++ {
			e, seeds := powerEntry(seed, g, n)
			m = m.apply(&e, seeds)
		}
		if err := w.same(g, m); err != nil {
			return fmt.Errorf("group %d at %d: %w", g, last, err)
		}
	}
	return verifyStore(s)
}
