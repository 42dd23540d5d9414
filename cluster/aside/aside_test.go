package aside

import (
	"bytes"
	"encoding/binary"
	"reflect"
	"syscall"
	"testing"
	"testing/fstest"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

func block(index uint16, disk uint64, x byte) Block {
	return Block{Index: index, Disk: disk, Data: bytes.Repeat([]byte{x}, objstore.BlockSize)}
}

// damagedDisk has the first byte of each block that it can read.
type damagedDisk map[int64]byte

func (d damagedDisk) Size() int64  { return 6 * objstore.BlockSize }
func (d damagedDisk) Flush() error { return nil }

func (d damagedDisk) ReadAt(p []byte, off int64) (int, error) {
	if _, ok := d[off/objstore.BlockSize]; !ok {
		return 0, syscall.EIO
	}
	return len(p), nil
}

func (d damagedDisk) WriteAt(p []byte, off int64) (int, error) {
	d[off/objstore.BlockSize] = p[0]
	return len(p), nil
}

func (d damagedDisk) ZeroAt(off, _ int64) error {
	d[off/objstore.BlockSize] = 0
	return nil
}

func TestRecoveryTakesTheNewestOfTheVDIsOwnBlocks(t *testing.T) {
	m, node := state.New(), []state.Member{{Node: 0, Inc: 1}}
	do := func(c state.Command) (r state.Result) {
		if m, r = m.Apply(m.Index+1, &c); r.Err() != nil {
			t.Fatal(r.Err())
		}
		return r
	}
	do(state.Command{Register: &state.Register{UUID: "node", VNodes: 64, Inc: 1}})
	do(state.Command{InService: &state.InService{Members: node, Leased: node}})
	do(state.Command{Format: &state.Format{Cluster: "here", Copies: 1, PGs: 1, Level: 6}})
	do(state.Command{CreateVDI: &state.CreateVDI{Name: "template", Size: 1 << 20}})
	closed := do(state.Command{CloseVDI: &state.CloseVDI{Name: "template", Tag: "s"}})
	do(state.Command{FreezeVDI: &state.FreezeVDI{Vid: closed.Vid, Closing: closed.Index, Terms: []uint64{1}}})
	do(state.Command{CloneVDI: &state.CloneVDI{Name: "template", Snap: "s", New: "vm"}})
	do(state.Command{CloneVDI: &state.CloneVDI{Name: "template", Snap: "s", New: "other"}})
	base, vm, other := m.Snapshots("template")[0], m.Working("vm"), m.Working("other")

	files := fstest.MapFS{}
	add := func(cluster string, v *state.VDI, blocks ...Block) string {
		l := Layer{Cluster: cluster, Key: objstore.MakeKey(vm.Root, 0), RootGen: vm.RootGen, Vid: v.Vid, Gen: v.Gen, Blocks: blocks}
		name, data := l.Encode()
		files[name] = &fstest.MapFile{Data: data}
		return name
	}
	add("here", base, block(0, base.Disk, 1), block(1, base.Disk, 1))
	add("here", vm, block(1, vm.Disk, 2), block(2, vm.Disk, 2), block(4, 0, 2), block(6, vm.Disk, 2))
	add("here", other, block(0, other.Disk, 3))
	add("here", m.Working("template"), block(0, base.Disk, 4))
	add("here", &state.VDI{}, Block{Index: 3})
	add("there", vm, block(5, vm.Disk, 5))
	files[add("here", vm, block(5, vm.Disk, 6))].Data[100]++

	disk := damagedDisk{2: 9}
	r := Recovery{Map: m, VDI: vm, Disk: disk, Files: files}
	if err := r.Run(); err != nil || r.Written != 3 || r.Readable != 1 || len(r.Corrupt) != 1 {
		t.Errorf("%d written, %d readable, corrupt: %v; %v", r.Written, r.Readable, r.Corrupt, err)
	}
	if want := (damagedDisk{0: 1, 1: 2, 2: 9, 3: 0}); !reflect.DeepEqual(disk, want) {
		t.Errorf("the VDI has %v, want %v", disk, want)
	}

	other.Disk, other.Gen = vm.Disk, vm.Gen // as after a mirror set's return to a round
	add("here", other, block(0, other.Disk, 3))
	delete(disk, 0)
	if err := r.Run(); err != nil || disk[0] != 1 {
		t.Errorf("the VDI has %d, from one that shares its identity: %v", disk[0], err)
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(`{"Key":1,"Blocks":[{"Index":3}]}`))
	f.Add([]byte(`{"Blocks":[{"Index":1024},{"Data":"AA=="}]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		Parse(text)
		data := append([]byte(magic), text...)
		l, err := Parse(binary.LittleEndian.AppendUint32(data, objstore.Checksum(data)))
		if err != nil {
			return
		}
		_, data = l.Encode()
		if again, err := Parse(data); err != nil || !reflect.DeepEqual(again, l) {
			t.Errorf("%+v becomes %+v: %v", l, again, err)
		}
	})
}
