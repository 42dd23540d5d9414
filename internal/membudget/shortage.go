package membudget

import (
	"context"
	"log/slog"
	"os"
	"runtime/debug"
	"strconv"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/units"
)

// Cache is memory that the process can do without.
type Cache interface {
	// Yield frees up to so many bytes, and returns how many that were. The cache then stays at its
	// new size. A negative number lets it grow by so much.
	Yield(bytes int64) int64
}

const (
	lookEvery = 2 * time.Second
	// The machine is short of memory if less than this part of it is available, and less than
	// reserveMax.
	reservePart = 16
	reserveMax  = 4 << 30
	// returnFrom freed bytes are worth a garbage collection.
	returnFrom = 8 << 20
)

// Share has a cache yield to the machine's other programs, such as guests, until ctx ends.
func Share(ctx context.Context, c Cache, log *slog.Logger) {
	ticker := time.NewTicker(lookEvery)
	defer ticker.Stop()
	var logged time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		meminfo, _ := os.ReadFile("/proc/meminfo")
		arcstats, _ := os.ReadFile("/proc/spl/kstat/zfs/arcstats")
		n, known := shortage(string(meminfo))
		if n -= zfsSpare(string(arcstats)); !known {
			continue
		}
		// The heap grows to twice its live data, so half of a surplus is all that a cache may take.
		freed := c.Yield(max(n, n/2))
		if freed < returnFrom {
			continue
		}
		debug.FreeOSMemory()
		if time.Since(logged) > time.Hour {
			logged = time.Now()
			log.Info("the machine is short of memory; keeping fewer block tables", "freed", units.Human(uint64(freed)))
		}
	}
}

// zfsSpare is what the cache of ZFS would give up. The kernel does not count that as available.
func zfsSpare(arcstats string) (bytes int64) {
	for line := range strings.Lines(arcstats) {
		if f := strings.Fields(line); len(f) == 3 {
			switch n, _ := strconv.ParseInt(f[2], 10, 56); f[0] {
			case "size":
				bytes += n
			case "c_min":
				bytes -= n
			}
		}
	}
	return max(0, bytes)
}

// shortage is how much memory the machine lacks, according to /proc/meminfo. A surplus is negative.
func shortage(meminfo string) (bytes int64, known bool) {
	total, hasTotal := meminfoValue(meminfo, "MemTotal")
	available, hasAvailable := meminfoValue(meminfo, "MemAvailable")
	huge, _ := meminfoValue(meminfo, "Hugetlb") // set aside for guests, and never available
	return min(max(0, total-huge)/reservePart, reserveMax) - available, hasTotal && hasAvailable
}

// meminfoValue returns one of the sizes in /proc/meminfo.
func meminfoValue(meminfo, name string) (bytes int64, known bool) {
	_, rest, _ := strings.Cut(meminfo, name+":")
	number, _, _ := strings.Cut(rest, "kB")
	n, err := strconv.ParseUint(strings.TrimSpace(number), 10, 48)
	return int64(n) << 10, err == nil
}
