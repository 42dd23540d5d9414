package backup_test

import (
	"bufio"
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
)

// TestEncryptedChain: an encrypted disk shrinks and grows within its blocks, and changes its key.
// Its backups restore one by one and merged, and the later key wins.
func TestEncryptedChain(t *testing.T) {
	world.Run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		ok := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		data := crypt.NewDataKey()
		wrap := func(serial int) *state.Encryption {
			key, err := crypt.ParseKey(bytes.Repeat([]byte{byte(serial)}, 32))
			ok(err)
			x := key.Wrap(data)
			x.Serial = uint32(serial)
			return x
		}
		open := func(export string) *world.Disk {
			d, err := w.TryOpenWith(w.Machine(0).Gateway(), export, client.OpenOptions{Keys: data})
			ok(err)
			return d
		}
		want := bytes.Repeat([]byte("sheepdog"), 43*512/8)
		w.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: "alpha", Size: uint64(len(want)), Encryption: wrap(0)}})
		var streams [][]byte
		from, fresh := "", len(want)
		for i, sectors := range []int{43, 41, 19, 21, 50} {
			d, size, tag := open("alpha"), sectors*512, fmt.Sprint("t", i)
			want[0]++
			_, err := d.WriteAt(want[:fresh], 0)
			ok(err)
			if size < len(want) {
				ok(vdi.Shrink(w.Ctx, d.Disk, uint64(size), w.Machine(0).Node().Propose))
			} else {
				w.Propose(&state.Command{ResizeVDI: &state.ResizeVDI{Name: "alpha", Size: uint64(size)}})
			}
			want = append(want, make([]byte, size)...)[:size]
			ok(d.Close())
			w.Snapshot("alpha", tag)
			w.Propose(&state.Command{ChangeKey: &state.ChangeKey{Name: "alpha", To: *wrap(i + 1)}})
			w.Until(time.Minute, "the node has the map", w.Agree)
			streams = append(streams, save(t, w, "alpha", tag, from))
			from, fresh = tag, 1

			restore(t, w, "copy", streams[i])
			restore(t, w, "merged"+tag, mergeAll(t, streams))
			for _, name := range []string{"alpha", "copy", "merged" + tag} {
				d := open(name)
				d.Holds(want, 0, name+" at "+tag)
				if first := w.Map().Snapshots(name)[0]; d.Size() != int64(size) || first.Encryption.Key != wrap(i+1).Key {
					t.Errorf("%s at %s: %d bytes, key %+v", name, tag, d.Size(), first.Encryption)
				}
				ok(d.Close())
			}
		}

		w.Propose(&state.Command{Rollback: &state.Rollback{Name: "copy", Snap: "t0"}})
		w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "copy", Snap: "t1"}})
		restore(t, w, "copy", streams[1])
		if x := w.Map().Working("copy").Encryption; x.Key != wrap(len(streams)).Key {
			t.Errorf("an old backup has brought its key back: %+v", x)
		}
	})
}

func mergeAll(t *testing.T, streams [][]byte) []byte {
	var chain []*backup.Reader
	for _, s := range streams {
		r, err := backup.NewReader(bufio.NewReader(bytes.NewReader(s)))
		if err != nil {
			t.Fatal(err)
		}
		chain = append(chain, r)
	}
	var out bytes.Buffer
	if _, err := backup.Merge(&out, chain); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}
