package main

import (
	"fmt"
	"os"
	"strings"
	"time"
)

// level is the most that any one node, or any one sheep-nbd, uses.
type level struct{ memoryMiB, files, driveMiB int64 }

func (l level) String() string {
	return fmt.Sprintf("%d MiB of memory, %d open files and %d MiB on the drive", l.memoryMiB, l.files, l.driveMiB)
}

// above allows for caches and journals that have grown, and for garbage that is not yet collected.
func (l level) above(first level) bool {
	return l.memoryMiB > 2*first.memoryMiB+128 || l.files > 2*first.files+32 || l.driveMiB > first.driveMiB+128
}

func (s *site) measure(units string) (most level) {
	for _, h := range s.nodes {
		if units == nodeUnit {
			most.driveMiB = max(most.driveMiB, h.usedBytes()>>20)
		}
		for _, pid := range h.processes(units) {
			files, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
			status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
			_, anonymous, _ := strings.Cut(string(status), "RssAnon:")
			var kib int64
			fmt.Sscan(anonymous, &kib)
			most.memoryMiB, most.files = max(most.memoryMiB, kib>>10), max(most.files, int64(len(files)))
		}
	}
	return most
}

func (s *site) awaitLevel(what, units string, first level, limit time.Duration) (now level) {
	if err := s.within(limit, func() error {
		if now = s.measure(units); now.above(first) {
			return fmt.Errorf("%s uses %v, after %v at first", what, now, first)
		}
		return nil
	}); err != nil {
		s.failf("%v", err)
	}
	return now
}

// judgeLevels removes all guests and VDIs. The nodes must then be as they were without them.
func (s *site) judgeLevels(empty level) {
	s.log.announce("removing all guests and VDIs")
	s.nodes[0].must("sheep cluster check")
	each(s.guests, func(g *guest) {
		g.endGhost()
		s.need(g.shutDown())
	})
	s.standby.must("systemctl stop sheep-mirror")
	s.nodes[0].must(`sheep mirror end shop -f; sheep cluster set trash-time 0s -f
sheep vdi delete --with-snapshots --purge -f $(sheep vdi list --raw | cut -d ' ' -f 2 | sort -u)`)
	const limit = 10 * time.Minute
	s.log.announce("waiting for up to %v until the nodes have released memory, files and space", limit)
	now := s.awaitLevel("a node", nodeUnit, empty, limit)
	s.log.announce("a node uses %v, after %v at first", now, empty)
	if left := s.measure(serverUnits); left.files != 0 {
		s.failf("a sheep-nbd runs without a guest")
	}
}
