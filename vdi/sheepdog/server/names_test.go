package server_test

import (
	"testing"

	"github.com/sheepdog-go/sheepdog/tests/world"
)

func TestDotsAreNoNames(t *testing.T) {
	run(t, func(t *testing.T, w *world.World) {
		d := qemu(w, "guest", 0)
		base, err := d.create("base", 1<<20, 0)
		is(t, err, nil)
		d.open("base", "").snapshot("golden")
		for _, from := range []uint32{0, base} {
			if _, err := d.create("..", 1<<20, from); err == nil {
				t.Errorf("a VDI named .. was made from %06x", from)
			}
		}
		_, err = d.create("...", 1<<20, base)
		is(t, err, nil)
	})
}
