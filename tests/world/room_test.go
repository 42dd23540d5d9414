package world

import (
	"bytes"
	"errors"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

// everywhere writes to the first of each object's blocks.
func everywhere(d *Disk, value byte) (err error) {
	for off := int64(0); off < d.Size(); off += client.ObjectSize {
		_, no := d.WriteAt([]byte{value}, off)
		err = errors.Join(err, no)
	}
	return errors.Join(err, d.Flush())
}

// TestFullAndFreed: something else fills all file systems while a client writes, and frees them
// again. The client is told, reads go on, and so do writes when there is room, without a restart.
func TestFullAndFreed(t *testing.T) {
	for _, how := range []simfs.Room{simfs.RoomNone, simfs.RoomNoneCopying} {
		Run(t, Options{}, func(t *testing.T, w *World) {
			w.Create("alpha", 64<<20)
			d := w.Program("guest").Disk("alpha")
			if err := everywhere(d, 1); err != nil {
				t.Fatal(err)
			}
			for _, m := range w.Machines() {
				m.FS().SetRoom(how)
			}
			time.Sleep(time.Second)
			if err := everywhere(d, 2); !errors.Is(err, syscall.ENOSPC) {
				t.Errorf("written without room: %v", err)
			}
			time.Sleep(time.Minute)
			for _, m := range w.Machines() {
				if n := m.Node(); n == nil || !n.Leased() || n.Stores()[0].Err() != nil {
					t.Fatalf("%s does not serve: %v", m.Host, m.Err())
				}
			}
			got := make([]byte, 1)
			if _, err := d.ReadAt(got, 0); err != nil || got[0] != 1 {
				t.Errorf("read %d: %v", got[0], err)
			}
			for _, m := range w.Machines() {
				m.FS().SetRoom(simfs.RoomFree)
			}
			time.Sleep(time.Second)
			if err := everywhere(d, 3); err != nil {
				t.Errorf("written with room: %v", err)
			}
			w.Whole()
		})
	}
}

// TestRoomIsBack: replicas have too little room, and then enough. Primaries hear of it before they
// refuse a write.
func TestRoomIsBack(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		w.Create("alpha", 64<<20)
		d := w.Program("guest").Disk("alpha")
		for _, m := range w.Machines() {
			m.FS().SetCapacity(replica.RoomMargin, 0)
		}
		everywhere(d, 1) // replicas say how much room they have when they acknowledge something
		if err := everywhere(d, 2); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("written without room: %v", err)
		}
		for _, m := range w.Machines() {
			m.FS().SetCapacity(0, 0)
		}
		time.Sleep(time.Second)
		if err := everywhere(d, 3); err != nil {
			t.Errorf("written with room: %v", err)
		}
	})
}

// TestTrimsFillTheJournal: what lies in the journals finds no place on full disks, and trims come
// on top. Once the journals are full, trims are refused or wait. Reads go on, and everybody stays
// in service.
func TestTrimsFillTheJournal(t *testing.T) {
	small := func(_ *Machine, o *daemon.Options) { o.Node.Store.JournalBytesMax = 1 << 20 }
	Run(t, Options{Setup: small}, func(t *testing.T, w *World) {
		w.Create("alpha", 32<<20)
		d := w.Program("guest").Disk("alpha")
		write := func(off int64, n int) {
			t.Helper()
			if _, err := d.WriteAt(bytes.Repeat([]byte{1}, n), off); err != nil {
				t.Fatal(err)
			}
		}
		for off := int64(0); off < d.Size(); off += client.ObjectSize {
			write(off, client.ObjectSize)
		}
		for off := int64(0); off < 100*client.BlockSize; off += client.BlockSize {
			write(off, client.BlockSize)
		}
		for _, m := range w.Machines() {
			m.FS().SetRoom(simfs.RoomNone)
		}
		trimmed := make(chan struct{})
		go func() {
			defer close(trimmed)
			for off := d.Size() - client.BlockSize; off > client.ObjectSize; off -= client.BlockSize {
				d.Do(&client.Op{Kind: wire.KindTrim, Off: uint64(off), Len: client.BlockSize})
			}
		}()
		time.Sleep(30 * time.Second)
		if _, err := d.ReadAt(make([]byte, 1), 0); err != nil {
			t.Errorf("read from full disks: %v", err)
		}
		for _, m := range w.Machines() {
			if n := m.Node(); n == nil || !n.Leased() {
				t.Errorf("%s is not in service: %v", m.Host, m.Err())
			}
		}
		for _, m := range w.Machines() {
			m.FS().SetRoom(simfs.RoomFree)
		}
		<-trimmed
		time.Sleep(3 * time.Second)
		write(0, client.BlockSize)
		w.Whole()
	})
}
