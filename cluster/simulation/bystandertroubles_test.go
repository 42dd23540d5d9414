package simulation

import (
	"bytes"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// slowClass is that of every second drive in TestBystander.
const slowClass = "hdd"

// lastingTrouble is what the sick VDIs of TestBystander suffer from.
type lastingTrouble struct {
	name    string
	writes  int  // percent of their requests
	fails   bool // they may get errors
	ofDrive bool // it hits second drives
	// failover says that a node is lost. The healthy VDI has copies there too, and pauses once.
	failover bool
	begin    func(*scene) // may be nil
	// drive makes the hook for the calls to a machine's second drive. It may be nil.
	drive func(s *scene, m *world.Machine) func(op, name string) error
}

var lastingTroubles = []*lastingTrouble{
	{name: "too few copies", writes: 100, begin: (*scene).killVictim},
	// The writes get their numbers before the primaries notice.
	{name: "a node falls silent", writes: 100, failover: true, begin: func(s *scene) { s.victim.Pause() }},
	{name: "bad blocks", writes: 25, begin: (*scene).spoil},
	{name: "slow drives", writes: 10, ofDrive: true, drive: seeking},
	{name: "a hung drive", writes: 50, ofDrive: true, drive: hanging},
	{name: "a full drive", writes: 90, ofDrive: true, fails: true, begin: func(s *scene) { s.full.Store(true) }},
	{name: "a drive that reports room and has none", writes: 90, ofDrive: true, fails: true, failover: true,
		drive: failing(syscall.ENOSPC, "write", "allocate", "create")},
	{name: "a dead drive", writes: 50, ofDrive: true, drive: failing(syscall.EIO, "write", "read", "sync", "syncfs", "open", "create")},
}

// killVictim returns when the other nodes have taken over.
func (s *scene) killVictim() {
	s.victim.Kill()
	s.Pass(3 * time.Second)
}

// fillingDrives are the victim's. The second one has no room while scene.full is set.
type fillingDrives struct {
	*simfs.FS
	s *scene
}

func (f fillingDrives) Statfs(name string) (vfs.Stat, error) {
	st, err := f.FS.Statfs(name)
	if f.s.full.Load() && strings.HasPrefix(name, secondDisk) {
		st.Free = 0
	}
	return st, err
}

// driveOf is a machine's hook for Machine.Disturb. A healthy drive takes a while for each read, and
// makes any number at once.
func (s *scene) driveOf(m *world.Machine) func(op, name string) error {
	var second func(op, name string) error
	if s.trouble.drive != nil {
		second = s.trouble.drive(s, m)
	}
	return func(op, name string) error {
		switch {
		case s.ended():
		case second != nil && strings.HasPrefix(name, secondDisk):
			return second(op, name)
		case readsObject(op, name):
			time.Sleep(20 * time.Millisecond)
		}
		return nil
	}
}

func readsObject(op, name string) bool { return op == "read" && strings.Contains(name, "/obj/") }

// seeking is a hard drive, which makes one read at a time.
func seeking(s *scene, _ *world.Machine) func(op, name string) error {
	arm := make(chan struct{}, 1)
	return func(op, name string) error {
		if readsObject(op, name) {
			arm <- struct{}{}
			if !s.ended() {
				time.Sleep(40 * time.Millisecond)
			}
			<-arm
		}
		return nil
	}
}

// hanging has the victim's drive answer no read and no sync.
func hanging(s *scene, m *world.Machine) func(op, name string) error {
	if m != s.victim {
		return nil
	}
	syncs := world.NewTrouble(world.Paused)
	go func() { <-s.over; syncs.End() }()
	return func(op, name string) error {
		if readsObject(op, name) {
			<-s.over
		}
		return syncs.Call(op, name)
	}
}

// failing has some operations of the victim's drive fail.
func failing(err error, ops ...string) func(*scene, *world.Machine) func(op, name string) error {
	return func(s *scene, m *world.Machine) func(op, name string) error {
		if m != s.victim {
			return nil
		}
		return func(op, _ string) error {
			if slices.Contains(ops, op) {
				return err
			}
			return nil
		}
	}
}

// spoil kills the victim, which then has the only good copy of the sick VDIs' blocks (R34).
func (s *scene) spoil() {
	s.killVictim()
	for _, m := range s.Others(s.victim) {
		m.Disturb(nil)
		for name, size := range m.FS().Files() {
			if strings.Contains(name, "/obj/") {
				s.spoilFile(m, name, size)
			}
		}
		m.Disturb(s.driveOf(m))
	}
}

func (s *scene) spoilFile(m *world.Machine, name string, size int64) {
	f, err := m.FS().Open(name)
	if err != nil {
		s.T.Fatal(err)
	}
	defer f.Close()
	all := make([]byte, size)
	f.ReadAt(all, 0)
	first := bytes.Index(all, bytes.Repeat([]byte{sickFill}, prefilled))
	for at := first; first >= 0 && at < first+prefilled; at += objstore.BlockSize {
		if err := m.FS().Flip(name, int64(at)*8); err != nil {
			s.T.Fatal(err)
		}
	}
}
