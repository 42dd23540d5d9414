package objstore

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

// soonRig is a store whose syncs take as long as the test says.
type soonRig struct {
	*Store
	t        *testing.T
	sim      *simfs.FS
	syncTime atomic.Int64
}

func withSoonRig(t *testing.T, f func(t *testing.T, r *soonRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &soonRig{t: t}
		r.sim, _, r.Store = simStore(t, func(c *Config) { c.SegmentBytes, c.JournalBytesMax = 4<<20, 32<<20 })
		defer func() { abandonStore(r.Store) }()
		r.sim.Before(func(op, _ string) error {
			if strings.HasPrefix(op, "sync") {
				time.Sleep(time.Duration(r.syncTime.Load()))
			}
			return nil
		})
		r.syncsTake(time.Millisecond)
		f(t, r)
	})
}

// syncsTake lets the store measure its drive.
func (r *soonRig) syncsTake(d time.Duration) {
	r.syncTime.Store(int64(d))
	for range 8 {
		r.journals(1, false)
		r.flush()
	}
}

// journals stages a write, and reports whether its data went to the journal.
func (r *soonRig) journals(blocks int, soon bool) bool {
	before := r.Metrics().WritesSmall
	stage(r.t, r.Group(1), Entry{Kind: KindWrite, Key: MakeKey(1, 1), Vid: 1, Gen: 1, Data: fill(uint64(blocks), blocks), Soon: soon})
	return r.Metrics().WritesSmall > before
}

// flush returns how many syncs it took.
func (r *soonRig) flush() int {
	before := r.sim.Syncs()
	if err := r.SyncWait(); err != nil {
		r.t.Fatal(err)
	}
	return r.sim.Syncs() - before
}

func TestRule4WriteThatIsFlushedSoonTakesOneSync(t *testing.T) {
	withSoonRig(t, func(t *testing.T, r *soonRig) {
		if journaled, syncs := r.journals(32, false), r.flush(); journaled || syncs < 2 {
			t.Errorf("without the mark: journaled %v, %d syncs", journaled, syncs)
		}
		for _, blocks := range []int{32, SoonBytesMax / BlockSize} {
			if journaled, syncs := r.journals(blocks, true), r.flush(); !journaled || syncs != 1 {
				t.Errorf("%d blocks: journaled %v, %d syncs; want one", blocks, journaled, syncs)
			}
		}
		cut := r.sim.Cut()
		abandonStore(r.Store)
		r.Store = after(t, r.cfg, cut)
		const blocks = SoonBytesMax / BlockSize
		wantRead(t, r.Group(1), MakeKey(1, 1), []VidGen{{1, 1}}, 0, fill(blocks, blocks))
	})
}

func TestRule4MarkIsIgnored(t *testing.T) {
	for name, journals := range map[string]func(r *soonRig) bool{
		"too large": func(r *soonRig) bool { return r.journals(SoonBytesMax/BlockSize+1, true) },
		"fast syncs": func(r *soonRig) bool {
			r.syncsTake(400 * time.Microsecond)
			return r.journals(32, true)
		},
		"only the transfer is slow": func(r *soonRig) bool {
			r.journals(SoonBytesMax/BlockSize, true)
			r.flush()
			return r.journals(32, true)
		},
		"short of space": func(r *soonRig) bool {
			r.sim.SetCapacity(r.sim.Used()+nearFullMin/2, 0)
			r.spaceChanged()
			return r.journals(32, true)
		},
		"pressure": func(r *soonRig) bool {
			r.sync.round.Lock()
			defer r.sync.round.Unlock()
			r.cfg.DirtyBytesMax = 96 << 10
			r.journals(32, false)
			return r.journals(32, true)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withSoonRig(t, func(t *testing.T, r *soonRig) {
				if journals(r) {
					t.Error("the write was journaled")
				}
			})
		})
	}
	_, _, s := simStore(t, func(c *Config) { c.SlowSync = -1 })
	defer abandonStore(s)
	if r := (&soonRig{Store: s, t: t}); r.journals(int(s.cfg.SegmentBytes/BlockSize), true) || !r.journals(32, true) {
		t.Error("a write is journaled exactly if it fits half of a segment")
	}
}
