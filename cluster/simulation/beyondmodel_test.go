package simulation

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// The guest of TestBeyondRedundancy writes the first blocks of each object, the cells. Each write
// has a value of its own.
const (
	beyondVDI      = "vm"
	beyondObjects  = 20 // enough for a deleted snapshot to stay as a base (R32)
	cellsPerObject = 2
)

// image is the value of each cell; 0: zeros.
type image [beyondObjects * cellsPerObject]uint32

func cellOffset(cell int) int64 {
	return int64(cell/cellsPerObject)*client.ObjectSize + int64(cell%cellsPerObject)*client.BlockSize
}

// diskModel is what the VDI and its snapshots must hold.
type diskModel struct {
	twins bool
	last  uint32 // value
	now   image
	past  []moment // each state that it has had
	// snaps are by generation. One that was taken in the middle of a change is nil.
	snaps map[uint64]*snapModel
	// unreadable are the values of which no drive has an intact copy.
	unreadable map[uint32]bool
}

// moment is the VDI at the end of a change.
type moment struct {
	began, ended time.Time
	image
}

type snapModel struct{ taken, now image }

func newDiskModel(twins bool) diskModel {
	return diskModel{twins: twins, past: []moment{{}}, snaps: map[uint64]*snapModel{}, unreadable: map[uint32]bool{}}
}

// block is what a write of a value holds. Twins all have the same checksum.
func (d *diskModel) block(value uint32) []byte {
	if value == 0 {
		return make([]byte, client.BlockSize)
	}
	word := binary.LittleEndian.AppendUint32(nil, value)
	sum := ^value
	if d.twins {
		sum = objstore.Checksum(word)
	}
	return bytes.Repeat(binary.LittleEndian.AppendUint32(word, sum), client.BlockSize/8)
}

// asOf is what was flushed at a time.
func (d *diskModel) asOf(t time.Time) (was image) {
	for _, m := range d.past {
		if !m.ended.After(t) {
			was = m.image
		}
	}
	return was
}

// observe adds the snapshots that were taken since it was last called. It precedes each change.
func (s *beyond) observe() {
	for _, v := range s.w.Map().Snapshots(beyondVDI) {
		if _, known := s.snaps[v.Gen]; known {
			continue
		}
		if s.snaps[v.Gen] = nil; v.Frozen.After(s.past[len(s.past)-1].ended) {
			s.snaps[v.Gen] = &snapModel{s.now, s.now}
		}
	}
}

// change runs f, which changes s.now.
func (s *beyond) change(f func()) {
	s.observe()
	began := time.Now()
	f()
	s.past = append(s.past, moment{began, time.Now(), s.now})
	time.Sleep(time.Millisecond)
}

// someCells picks one in so many.
func (s *beyond) someCells(oneIn int) (cells []int) {
	for cell := range s.now {
		if s.sometimes(oneIn) {
			cells = append(cells, cell)
		}
	}
	return cells
}

func (s *beyond) write(cells []int) {
	if s.disk == nil {
		s.disk = s.guest.Disk(beyondVDI)
	}
	s.change(func() {
		for _, cell := range cells {
			op := &client.Op{Kind: wire.KindZero, Off: uint64(cellOffset(cell)), Len: client.BlockSize}
			if s.now[cell] = 0; !s.sometimes(10) {
				s.last++
				s.now[cell], op.Kind, op.Data = s.last, wire.KindWrite, s.block(s.last)
			}
			s.ok(s.disk.Do(op), "write")
		}
		s.ok(s.disk.Flush(), "flush")
	})
	s.note("wrote %d cells, up to value %d", len(cells), s.last)
}

// stopGuest is for steps that need the VDI unused.
func (s *beyond) stopGuest() {
	if s.disk != nil {
		s.ok(s.disk.Close(), "close")
		s.disk = nil
	}
}

// compare reads all cells.
func (s *beyond) compare(what string, r io.ReaderAt, want image) {
	s.t.Helper()
	got := make([]byte, client.BlockSize)
	for cell, value := range want {
		_, err := r.ReadAt(got, cellOffset(cell))
		switch {
		case errors.Is(err, syscall.EIO) && s.unreadable[value]:
		case err != nil:
			s.t.Errorf("%s, cell %d with value %d: %v", what, cell, value, err)
			return
		case !bytes.Equal(got, s.block(value)):
			s.t.Errorf("%s, cell %d: value %d, want %d", what, cell, binary.LittleEndian.Uint32(got), value)
			return
		}
	}
}

func (s *beyond) openToRead(w *world.World, c *client.Client, export string) (*world.Disk, error) {
	if _, err := c.WaitMap(w.Ctx, w.Map().Index); err != nil {
		return nil, err
	}
	return w.TryOpenWith(c, export, client.OpenOptions{ReadOnly: true})
}

func (s *beyond) compareVDI(w *world.World, c *client.Client, export string, want image) {
	s.t.Helper()
	d, err := s.openToRead(w, c, export)
	if errors.Is(err, syscall.ENOENT) && s.ruled && strings.Contains(export, ":") { // the rule has deleted it
		return
	}
	s.ok(err, "open "+export)
	s.compare(export, d, want)
	s.ok(d.Close(), "close "+export)
}

func (s *beyond) compareAll() {
	s.t.Helper()
	s.observe()
	s.compareVDI(s.w, s.guest.Client, beyondVDI, s.now)
	for _, v := range s.w.Map().Snapshots(beyondVDI) {
		if snap := s.snaps[v.Gen]; snap != nil {
			s.compareVDI(s.w, s.guest.Client, v.Address(), snap.now)
		}
	}
}

// setBack applies a force to the model, and checks its preview. m is the map before it.
func (s *beyond) setBack(m *state.Map, plan manage.ForcePlan, held image) {
	work := m.Working(beyondVDI)
	forced := func(im image) image {
		for cell := range im {
			id := m.GroupFor(work, uint32(cell/cellsPerObject))
			if slices.ContainsFunc(plan.Groups, func(g state.GroupTerm) bool { return g.Group == id }) {
				im[cell] = held[cell]
			}
		}
		return im
	}
	lossOf := func(v *state.VDI) (l manage.Loss) {
		if i := slices.IndexFunc(plan.Losses, func(l manage.Loss) bool { return l.VDI == v.Address() }); i >= 0 {
			l = plan.Losses[i]
		}
		return l
	}
	loss, after := lossOf(work), forced(s.now)
	if loss.Gone > 0 || loss.Older > 0 && (s.asOf(loss.OlderFrom) != held || s.asOf(loss.OlderTo) != held) || loss.Older == 0 && after != s.now {
		s.t.Errorf("the preview says %+v, but the older copies hold %v", loss, held)
	}
	if after != held && after != s.now {
		if s.did("a mix of times"); !loss.Mixed {
			s.t.Errorf("the preview does not say that the VDI will be a mix of times: %+v", loss)
		}
	}
	consistent := ""
	for _, v := range m.Snapshots(beyondVDI) {
		snap, later := s.snaps[v.Gen], v.Frozen.After(loss.OlderFrom)
		if !later && v.Altered == 0 {
			consistent = v.Address()
		}
		if snap == nil || !later || loss.Older == 0 {
			continue
		}
		if now := forced(snap.now); now != snap.now {
			if snap.now = now; lossOf(v).Older == 0 {
				s.t.Errorf("the preview does not list %s, which changes", v.Address())
			}
			s.did("a snapshot was altered")
		}
	}
	if loss.Older > 0 && loss.Snapshot != consistent {
		s.t.Errorf("the preview names %q as the newest consistent snapshot, want %q", loss.Snapshot, consistent)
	}
	s.change(func() { s.now = after })
}

// checkChangedRanges asks as a backup program does that has each snapshot as it was taken.
func (s *beyond) checkChangedRanges() {
	for _, v := range s.w.Map().Snapshots(beyondVDI) {
		snap := s.snaps[v.Gen]
		if snap == nil || v.ByRule {
			continue
		}
		d, err := s.openToRead(s.w, s.guest.Client, beyondVDI)
		s.ok(err, "open")
		base, err := s.openToRead(s.w, s.guest.Client, v.Address())
		s.ok(err, "open "+v.Address())
		patched := snap.taken
		err = backup.ChangedRanges(s.w.Ctx, s.guest.Map(), d.Disk, base.Disk, 0, func(at, n uint64) error {
			for cell := range patched {
				if off := uint64(cellOffset(cell)); off >= at && off < at+n {
					patched[cell] = s.now[cell]
				}
			}
			return nil
		})
		if s.ok(errors.Join(err, d.Close(), base.Close()), "changed ranges"); patched != s.now {
			s.t.Errorf("the changes since %s give %v, want %v", v.Address(), patched, s.now)
		}
	}
}

// groupsOn are the groups that a drive of a server holds.
func (s *beyond) groupsOn(m *world.Machine, drive int) (list []state.GroupID) {
	for _, d := range m.Node().Disks() {
		if d.Dir == m.Dirs()[drive] {
			list = m.Node().Engine().GroupsOn(d.Store)
		}
	}
	return list
}

// spoilSome gives a server bad sectors in some of the cells that match, and returns these. held is
// what the other server's drives have.
func (s *beyond) spoilSome(m *world.Machine, held image, match func(cell int) bool) (cells []int) {
	for _, store := range m.Node().Stores() {
		s.ok(store.Checkpoint(), "checkpoint")
	}
	for _, cell := range s.someCells(8) {
		value := s.now[cell]
		if value == 0 || !match(cell) || !s.spoil(m, cell) {
			continue
		}
		cells = append(cells, cell)
		if s.note("cell %d with value %d has a bad sector; the other server has %d", cell, value, held[cell]); held[cell] == value {
			s.seen.add("a returning drive has the last good block")
		} else {
			s.unreadable[value] = true
			s.seen.add(fmt.Sprint("a returning drive has an older block, twins: ", s.twins))
		}
	}
	return cells
}

// filesOf are a server's files of a cell's object, and their sizes.
func (s *beyond) filesOf(m *world.Machine, cell int) map[string]int64 {
	key := objstore.MakeKey(s.w.Map().Working(beyondVDI).Root, uint32(cell/cellsPerObject))
	files := m.FS().Files()
	maps.DeleteFunc(files, func(name string, _ int64) bool {
		return !strings.Contains(name, "/obj/") || !strings.HasSuffix(name, key.String())
	})
	return files
}

// spoilTable damages both places of the first table of a cell's object.
func (s *beyond) spoilTable(m *world.Machine, cell int) {
	for name := range s.filesOf(m, cell) {
		for _, slot := range []int64{1, 4} {
			s.ok(m.FS().Flip(name, 8*(slot*client.BlockSize+200)), "flip")
		}
		s.did("a bad sector in a table")
	}
}

// spoil flips a bit of each place in an object's file that has a cell's present value.
func (s *beyond) spoil(m *world.Machine, cell int) (found bool) {
	want, got := s.block(s.now[cell]), make([]byte, client.BlockSize)
	for name, size := range s.filesOf(m, cell) {
		f, err := m.FS().Open(name)
		s.ok(err, "open "+name)
		for at := int64(0); at < size; at += client.BlockSize {
			if f.ReadAt(got, at); bytes.Equal(got, want) {
				s.ok(m.FS().Flip(name, 8*at+int64(s.r.IntN(8*client.BlockSize))), "flip")
				found = true
			}
		}
		f.Close()
	}
	return found
}
