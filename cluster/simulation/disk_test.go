package simulation

import (
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/sheepdog-go/sheepdog/tests/world"
)

// diskFaults are what a machine's disk does wrong. Each field is how many more calls fail so, but
// for those of a disk that dies.
type diskFaults struct {
	reads, writes, syncs atomic.Int64
	left                 atomic.Int64             // calls until it dies
	dir                  string                   // what dies; set before dead
	dead                 atomic.Pointer[deadDisk] // nil: it lives
	// one has failed since the last start: the store may be at its end
	any atomic.Bool

	passing atomic.Pointer[world.Trouble]
	mayEnd  atomic.Bool // that trouble hits the first directory
}

// deadDisk is how a whole disk fails, from some call on and until its machine's power is cut.
type deadDisk struct {
	name   string
	err    error
	spares func(op string) bool // calls that still work
}

const secondDisk = "/disk1"

var deadDisks = []*deadDisk{
	{"dies", syscall.EIO, func(op string) bool { return false }},
	{"dies, but says how much room it has", syscall.EIO, func(op string) bool { return op == "statfs" }},
	{"loses its names, but not its files", syscall.EIO, func(op string) bool {
		return op == "read" || op == "write" || op == "sync" || op == "writeback" || op == "statfs"
	}},
	{"becomes read-only", syscall.EROFS, func(op string) bool {
		return op == "read" || op == "size" || op == "readdir" || op == "getxattr" || op == "statfs" || op == "sync" || op == "syncdir" || op == "syncfs" || op == "writeback"
	}},
	{"is shut down by its file system", syscall.EUCLEAN, func(op string) bool { return op == "statfs" }},
}

// call says how a call to the disk fails; nil: it does not.
func (f *diskFaults) call(op, name string) error {
	if t := f.passing.Load(); t != nil {
		if err := t.Call(op, name); err != nil {
			return err
		}
	}
	if how := f.dead.Load(); how != nil && strings.HasPrefix(name, f.dir) && (f.left.Load() <= 0 || f.left.Add(-1) < 0) && !how.spares(op) {
		f.any.Store(true)
		return how.err
	}
	if !strings.Contains(name, "/obj") && !strings.Contains(name, "/journal") && !strings.Contains(name, "/shards") {
		return nil
	}
	switch op {
	case "read", "open", "size":
		return f.fail(&f.reads)
	case "write":
		return f.fail(&f.writes)
	case "sync", "syncfs", "syncdir":
		return f.fail(&f.syncs)
	}
	return nil
}

func (f *diskFaults) fail(left *atomic.Int64) error {
	if left.Load() <= 0 || left.Add(-1) < 0 {
		return nil
	}
	f.any.Store(true)
	return syscall.EIO
}

func (f *diskFaults) clear() {
	f.end()
	f.any.Store(false)
}

// end has no more calls fail. What has failed is not forgotten.
func (f *diskFaults) end() {
	f.reads.Store(0)
	f.writes.Store(0)
	f.syncs.Store(0)
	f.dead.Store(nil)
}
