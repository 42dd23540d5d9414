package world

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

// TestR19FullMemberHasTheOnlyGoodCopy: a group with two copies resumes, and its member has no room
// for the resync. One object is damaged on the primary, which has not read it yet. If the group
// went on without the member, nothing would prove later that the member's blocks are current.
func TestR19FullMemberHasTheOnlyGoodCopy(t *testing.T) {
	for name, o := range map[string]Options{"two servers and a witness": Pair(), "three servers": {Copies: 2}} {
		t.Run(name, func(t *testing.T) {
			var toFill atomic.Pointer[Machine]
			o.Groups, o.LoseUnsynced = 1, true
			o.Intercept = func(m *Message) Fate {
				if f := toFill.Load(); f != nil && m.To == f.Host && m.Kind == wire.KindSyncStart && toFill.CompareAndSwap(f, nil) {
					f.FS().SetRoom(simfs.RoomNone)
				}
				return Arrives
			}
			setup := o.Setup
			o.Setup = func(m *Machine, d *daemon.Options) {
				if setup != nil {
					setup(m, d)
				}
				d.Node.Store.ScrubPeriod = 168 * time.Hour // a quicker scrub would find the damage first
			}
			Run(t, o, func(t *testing.T, w *World) { resumeBesideFullMember(t, w, toFill.Store) })
		})
	}
}

func resumeBesideFullMember(t *testing.T, w *World, fillAtResync func(*Machine)) {
	const size, at = 64 << 20, 32 << 20
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	w.Create("alpha", size)
	disk := w.Program("guest").Disk("alpha")
	write := func(b []byte, off int64) {
		t.Helper()
		_, err := disk.WriteAt(b, off)
		must(err)
	}
	var primary, member, third *Machine
	g := w.Map().Groups[0]
	for _, m := range w.Machines() {
		switch self := m.Node().Self(); {
		case self == g.Primary:
			primary = m
		case slices.Contains(g.InSync, self):
			member = m
		default:
			third = m
		}
	}
	objectFiles := func() (names []string) {
		for _, s := range primary.Node().Stores() {
			must(s.Checkpoint())
		}
		for name, size := range primary.FS().Files() {
			if strings.Contains(name, "/obj/") && size > 1<<20 {
				names = append(names, name)
			}
		}
		return names
	}

	flushed, unflushed := make([]byte, 1<<20), bytes.Repeat([]byte("u"), 256<<10)
	rand.NewChaCha8([32]byte{1}).Read(flushed)
	for off := int64(0); off < size; off += 4 << 20 {
		if off != at {
			write(flushed[:8<<10], off)
		}
	}
	must(disk.Flush())
	w.Pass(5 * time.Second)
	others := objectFiles()
	write(flushed, at)
	must(disk.Flush())
	w.Pass(time.Minute)
	damaged := slices.DeleteFunc(objectFiles(), func(name string) bool { return slices.Contains(others, name) })
	if len(damaged) != 1 {
		t.Fatalf("the object's files are %v", damaged)
	}

	// The member runs out of room before its resync reaches the damaged object.
	for off := int64(1 << 20); off < size; off += 4 << 20 {
		if off != at+1<<20 {
			write(unflushed, off)
		}
	}
	write(unflushed[:4<<10], at+3<<20)
	objectFiles() // after this checkpoint, no replay opens the object
	member.Pause()
	third.Pause()
	primary.Kill()
	w.Kill(Power, member, third)
	for table := range int64(2) {
		primary.FS().Flip(damaged[0], ((1+3*table)*objstore.BlockSize+200)*8+3)
	}
	fillAtResync(member)
	for _, m := range w.Machines() {
		m.Start()
	}
	w.Until(time.Minute, "the status names the drive", func() bool { return w.finds(health.DriveFull) })
	w.Pass(time.Minute)

	member.FS().SetRoom(simfs.RoomFree)
	w.Until(time.Minute, "the takeover has ended", w.takenOver)
	disk.Holds(flushed, at, "after room was made")
	must(disk.Flush())
	w.Whole()
	disk.Holds(unflushed[:4<<10], at+3<<20, "after the flush")
}
