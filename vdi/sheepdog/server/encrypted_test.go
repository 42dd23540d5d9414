package server_test

import (
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
	sd "github.com/sheepdog-go/sheepdog/vdi/sheepdog"
)

// The protocol has no authentication, and it saves a machine's memory in a plain disk. So it serves
// no encrypted disk, though the node has the key.
func TestEncryptedDiskIsRefused(t *testing.T) {
	key, err := crypt.ParseKey(sector(1))
	is(t, err, nil)
	data := crypt.NewDataKey()
	setup := func(_ *world.Machine, o *daemon.Options) { o.Sheepdog, o.Keys = daemon.ReachAll, data }
	world.Run(t, world.Options{Nodes: 1, Setup: setup}, func(t *testing.T, w *world.World) {
		vid := w.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: "vm", Size: object, Encryption: key.Wrap(data)}}).Vid
		w.Until(time.Minute, "the node has the map", w.Agree)
		for _, d := range []*driver{qemu(w, "guest", 0), tgt(w, "target", 0)} {
			is(t, d.tryOpen("vm", ""), sd.IOError)
			_, err := d.control(sd.Request{Op: sd.OpRead, Object: sd.KindData.Of(vid, 0)}, nil, sector(0))
			is(t, err, sd.IOError)
			for _, kind := range []sd.Kind{sd.KindData, sd.KindVMState} {
				_, err := d.control(sd.Request{Op: sd.OpCreate, Flags: sd.FlagWrite, Object: kind.Of(vid, 0)}, sector(1), nil)
				is(t, err, sd.NotLocked)
			}
		}
	})
}
