package objstore

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// A replay keeps the drive's queue full, whatever its records are, and reports its progress. In
// virtual time, its duration counts the reads that follow each other.
func TestReplayReadsInParallel(t *testing.T) {
	const objects, groups, latency = 256, 64, time.Second
	for name, c := range map[string]struct {
		blocks, reads  int // of each object
		exists, synced bool
	}{
		"small writes":          {1, 2, true, true},
		"new objects":           {16, 2, false, true},
		"unsynced large writes": {16, 3, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				sim, cfg, s := simStore(t, func(c *Config) {
					c.SegmentBytes, c.JournalBytesMax, c.CheckpointBytes, c.OpenFilesMax = 2<<20, 64<<20, 32<<20, 1024
				})
				s.SetLevel(reachLevel)
				write := func(data []byte) {
					for i := range objects {
						must(t, writeBlocks(s.Group(GroupID(i%groups)), i, 0, data))
					}
				}
				if c.exists {
					write(pattern(1))
				}
				must(t, s.saveReach(), writeBlocks(s.Group(groups), objects, 0, pattern(1)), s.Checkpoint())
				data := fill(2, c.blocks)
				if write(data); c.synced {
					must(t, s.SyncWait())
				}
				must(t, s.Commit())
				abandonStore(s)

				var reads atomic.Int64
				sim.Before(func(op, name string) error {
					if op == "read" && strings.Contains(name, "/obj/") {
						reads.Add(1)
						time.Sleep(latency)
					}
					return nil
				})
				var log strings.Builder
				var percents []int
				cfg.Logger, cfg.OnOpening = slog.New(slog.NewTextHandler(&log, nil)), func(progress string) {
					var n int
					if _, err := fmt.Sscanf(progress, "replaying the journal, %d%% done", &n); err == nil {
						percents = append(percents, n)
					}
				}
				began := time.Now()
				s = reopen(t, cfg)
				sim.Before(nil)
				if n, serial := reads.Load(), int64(time.Since(began)/latency); n > int64(c.reads*objects) || serial > n/16 {
					t.Errorf("%d reads for %d objects, %d of them in series", n, objects, serial)
				}
				if len(percents) == 0 || !slices.IsSorted(percents) || percents[0] > 20 || slices.Max(percents) < 80 {
					t.Errorf("the progress was %v", percents)
				}
				for i := range objects {
					wantRead(t, s.Group(GroupID(i%groups)), MakeKey(1, uint32(i)), []VidGen{{1, 1}}, 0, data)
				}
				verify(t, s)
				if must(t, s.Close()); !strings.Contains(log.String(), "% done") {
					t.Errorf("the log has no progress:\n%s", &log)
				}
			})
		})
	}
}
