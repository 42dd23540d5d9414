package staging_test

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

func staged(w *world.World, name string) *staging.Disk {
	return &staging.Disk{Name: name, Cluster: staging.On(w.Machine(0).Gateway(), func(_ context.Context, cmd *state.Command) (state.Result, error) {
		r, err := w.Try(time.Minute, cmd)
		if r.Code != state.OK {
			return r, nil
		}
		return r, err
	})}
}

// names are all that has a name, with its snapshots.
func names(w *world.World) string {
	text := ""
	for _, v := range w.Machine(0).Node().Map().VDIs {
		if v.State != state.Deleted {
			text += v.Address() + " "
		}
	}
	return text
}

// TestMake: a disk has its name when it is filled, and not before. It grows meanwhile, and no
// snapshot is left.
func TestMake(t *testing.T) {
	world.Run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		d := staged(w, "alpha")
		want := make([]byte, 12<<20)
		err := d.Make(w.Ctx, 4<<20, 0, func(ctx context.Context, open *client.Disk) error {
			if all := names(w); all != "restoring/alpha " {
				t.Errorf("while it is filled, there are: %s", all)
			}
			to := vdi.NewStream(ctx, open)
			for i := range 3 {
				if err := d.Grow(ctx, open, uint64(i+1)<<22); err != nil {
					return err
				}
				part := bytes.Repeat([]byte{byte(i + 1)}, 1000)
				copy(want[i<<22:], part)
				if _, err := to.WriteAt(part, int64(i)<<22); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		if all := names(w); all != "alpha " {
			t.Errorf("when it is filled, there are: %s", all)
		}
		if n := w.Map().Working("alpha").LastSnap; n != 0 {
			t.Errorf("its first snapshot would have number %d", n+1)
		}
		disk := w.Machine(0).Disk("alpha")
		defer disk.Close()
		if disk.Size() != int64(len(want)) {
			t.Errorf("it has %d bytes", disk.Size())
		}
		disk.Holds(want, 0, "in the end")
		if err := d.Make(w.Ctx, 4<<20, 0, nil); !errors.Is(err, fs.ErrExist) {
			t.Errorf("the name is taken, and: %v", err)
		}
	})
}

// TestMakeFails: what can't be filled, or is given up, leaves nothing.
func TestMakeFails(t *testing.T) {
	world.Run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		broken := errors.New("no such luck")
		err := staged(w, "alpha").Make(w.Ctx, 4<<20, 0, func(context.Context, *client.Disk) error { return broken })
		if !errors.Is(err, broken) {
			t.Error(err)
		}
		ctx, cancel := context.WithCancel(w.Ctx)
		err = staged(w, "alpha").Make(ctx, 4<<20, 0, func(ctx context.Context, open *client.Disk) error {
			cancel()
			_, err := vdi.NewStream(ctx, open).WriteAt([]byte{1}, 0)
			return errors.Join(ctx.Err(), err)
		})
		if !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
		if all := names(w); all != "" {
			t.Errorf("there are: %s", all)
		}
	})
}
