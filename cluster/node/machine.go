package node

import (
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// This file reads the kernel's counters that tell a busy machine from a broken one (R36). Where the
// kernel does not have them, they are zero.

// takePulse measures the time that the node loses for lack of a processor.
func (n *Node) takePulse() {
	times := processorTimes
	if n.simulated() {
		times = nil
	}
	// The little work of an idle node can starve too, and would then pass for a drive that hangs.
	late := func() bool { return n.engine.Stuck() > 0 || n.service.usingSince.Load() != 0 }
	n.pulse.Run(n.life.ctx, func() bool { return n.busy() || late() }, times)
}

// simulated reports whether the kernel's counters say nothing about this node.
func (n *Node) simulated() bool {
	_, real := n.cfg.Net.(wire.TCP)
	return !real
}

// busy reports whether the node has work, or has yet to come into service.
func (n *Node) busy() bool { return !n.engine.Resting() || !n.Leased() }

// processorTimes returns how long the threads of this process have run, and have waited for a
// processor.
func processorTimes() (ran, waited time.Duration) {
	threads, _ := os.ReadDir("/proc/self/task")
	var text [80]byte
	for _, thread := range threads {
		// os.ReadFile would take three times the system calls, for each of hundreds of threads.
		fd, err := syscall.Open("/proc/self/task/"+thread.Name()+"/schedstat", syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
		if err != nil {
			continue
		}
		n, _ := syscall.Read(fd, text[:])
		syscall.Close(fd)
		fields := strings.Fields(string(text[:max(0, n)]))
		ran, waited = ran+time.Duration(numberAt(fields, 0)), waited+time.Duration(numberAt(fields, 1))
	}
	return ran, waited
}

func numberAt(fields []string, i int) uint64 {
	if i >= len(fields) {
		return 0
	}
	n, _ := strconv.ParseUint(fields[i], 10, 63)
	return n
}

// linksAgeMax is how long the names of the node's interfaces are remembered.
const linksAgeMax = time.Minute

// links are the interfaces that have the node's addresses. Their counters include the traffic of
// other programs, such as sheep-nbd, which takes the same wire.
type links struct {
	host  string // of the node's address
	peers []netip.Prefix

	mu    sync.Mutex
	found time.Time
	names []string
}

// bytes returns what the interfaces have received and sent.
func (l *links) bytes() (in, out uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.found) > linksAgeMax {
		l.found, l.names = time.Now(), l.find()
	}
	text, _ := os.ReadFile("/proc/net/dev")
	return parseLinkBytes(string(text), l.names)
}

// find takes all interfaces with an address if the node has a host name in place of one.
func (l *links) find() (names []string) {
	own, err := netip.ParseAddr(l.host)
	named := err != nil
	all, _ := net.Interfaces()
	for _, i := range all {
		addrs, _ := i.Addrs()
		if slices.ContainsFunc(addrs, func(a net.Addr) bool {
			p, err := netip.ParsePrefix(a.String())
			ip := p.Addr()
			return err == nil && (ip == own || ip.IsLoopback() && own.IsLoopback() || named && ip.IsGlobalUnicast() ||
				slices.ContainsFunc(l.peers, func(subnet netip.Prefix) bool { return subnet.Contains(ip) }))
		}) {
			names = append(names, i.Name)
		}
	}
	return names
}

// parseLinkBytes sums some interfaces of /proc/net/dev.
func parseLinkBytes(text string, names []string) (in, out uint64) {
	const received, sent = 0, 8 // columns
	for line := range strings.Lines(text) {
		if name, rest, ok := strings.Cut(line, ":"); ok && slices.Contains(names, strings.TrimSpace(name)) {
			fields := strings.Fields(rest)
			in, out = in+numberAt(fields, received), out+numberAt(fields, sent)
		}
	}
	return in, out
}
