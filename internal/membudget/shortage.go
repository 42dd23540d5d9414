package membudget

import (
	"context"
	"os"
	"runtime/debug"
	"strconv"
	"strings"
	"time"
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
func Share(ctx context.Context, c Cache) {
	ticker := time.NewTicker(lookEvery)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		text, _ := os.ReadFile("/proc/meminfo")
		// The heap grows to twice its live data, so half of a surplus is all that a cache may take.
		if n, known := shortage(string(text)); known && c.Yield(max(n, n/2)) >= returnFrom {
			debug.FreeOSMemory()
		}
	}
}

// shortage is how much memory the machine lacks, according to /proc/meminfo. A surplus is negative.
func shortage(meminfo string) (bytes int64, known bool) {
	value := func(name string) (int64, bool) {
		_, rest, _ := strings.Cut(meminfo, name+":")
		number, _, _ := strings.Cut(rest, "kB")
		n, err := strconv.ParseUint(strings.TrimSpace(number), 10, 48)
		return int64(n) << 10, err == nil
	}
	total, hasTotal := value("MemTotal")
	available, hasAvailable := value("MemAvailable")
	huge, _ := value("Hugetlb") // set aside for guests, and never available
	return min(max(0, total-huge)/reservePart, reserveMax) - available, hasTotal && hasAvailable
}
