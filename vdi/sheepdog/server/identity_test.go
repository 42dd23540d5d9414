package server_test

import (
	"testing"

	"github.com/sheepdog-go/sheepdog/tests/world"
)

func TestDisksWithOneIdentity(t *testing.T) {
	run(t, func(t *testing.T, w *world.World) {
		w.Create("a", object)
		w.Create("b", object)
		w.ShareIdentity("a", "b")
		for i, connect := range []func(*world.World, string, int) *driver{qemu, tgt} {
			a, b := connect(w, "host", 0).open("a", ""), connect(w, "host", 0).open("b", "")
			a.write(i*512, 1)
			b.write(i*512, 2)
			a.holds(i*512, 1)
			b.holds(i*512, 2)
			a.close()
			b.close()
		}
	})
}
