package replica_test

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// The cache has room for half of an object's tables. A primary loads only those that hold a
// request's blocks (store rule 39), and still does so without the group's lock (R29).
func TestRequestsUnderManySnapshotsReadFewTables(t *testing.T) {
	const snapshots = 24
	smallCache := func(m *world.Machine, o *daemon.Options) {
		largeCache(m, o)
		o.Node.Store.TableCacheBytes = 128 << 10
	}
	world.Run(t, world.Options{Setup: smallCache}, func(t *testing.T, w *world.World) {
		w.Create("db", objstore.ObjectSize)
		d := w.Program("guest").Disk("db")
		var want []byte
		for i := range snapshots {
			eachObject(t, 1, writer(d, int64(len(want)), fill(byte(i+1))))
			want = append(want, fill(byte(i+1))...)
			eachObject(t, 1, writer(d, 2<<20, bytes.Repeat(fill(1), 20))) // too many for an outline's cells
			w.Snapshot("db", fmt.Sprint("s", i))
		}
		drives := chill(w, time.Millisecond)
		reads := func() (n int) {
			for _, drive := range drives {
				_, all := drive.counts()
				n += all
			}
			return n
		}
		// The primary learns what each layer has, and all replicas open the file.
		eachObject(t, 1, writer(d, 1<<20, []byte{1}))
		w.Pass(time.Second)
		for block, op := range []*client.Op{
			{Kind: wire.KindExtents, Len: 4096},
			{Kind: wire.KindWrite, Off: 512, Len: 512, Data: bytes.Repeat([]byte{99}, 512)},
			{Kind: wire.KindZero, Off: 512, Len: 512},
			{Kind: wire.KindTrim, Len: 4096},
		} {
			if op.Off += uint64(block) * 4096; op.Kind != wire.KindExtents {
				clear(want[op.Off:][:op.Len])
				copy(want[op.Off:], op.Data)
			}
			before := reads()
			if err := d.Do(op); err != nil {
				t.Fatal(err)
			}
			if n := reads() - before; n < 1 || n > 3 {
				t.Errorf("%v took %d reads of the drives, want 1 to 3", op.Kind, n)
			}
		}
		thaw(w)
		d.Holds(want, 0, "at the end")
	})
}
