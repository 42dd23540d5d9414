package libvirt

import (
	"fmt"
	"testing"
	"time"
)

func TestAutostartWaitsForAProbeButNoWriter(t *testing.T) {
	for _, writes := range []bool{false, true} {
		run(t, fmt.Sprint("writes=", writes), func(t *testing.T, r *rig) {
			r.write("/etc/libvirt/qemu/autostart/vm.xml", "")
			r.open("here", true)()
			leave := r.open("there", writes)
			if r.do("prepare begin", "release end"); r.active["later"] == writes {
				t.Fatalf("after a refused start, the units are %v", r.active)
			}
			if writes {
				return
			}
			begun := time.Now()
			time.AfterFunc(patience, leave)
			if r.do("await cluster"); r.starts != 1 || time.Since(begun) < patience {
				t.Errorf("%d starts after %v", r.starts, time.Since(begun))
			}
		})
	}
}
