package wire

import (
	"time"

	"golang.org/x/sys/unix"
)

// Segments counts the TCP segments with data that were sent to a node, and those of them that had
// to be sent again.
type Segments struct{ Sent, Lost uint32 }

// fullFrom is the time that packets spend in queues on a path that is full. A loss makes answers
// late too, but it does not lengthen the round trips that the kernel measures.
const fullFrom = 20 * time.Millisecond

// TakeSegments returns what was sent to each node since the last call, by its main address. It
// leaves out connections that have made no progress: their path is down, and loses everything. It
// also leaves out paths that are full, since they drop packets without being broken.
func (ps *Paths) TakeSegments() map[string]Segments {
	all := map[string]Segments{}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for addr, conns := range ps.conns {
		var sum Segments
		var most uint32
		var queued time.Duration // on the connection that has sent the most
		for _, d := range conns {
			now, ok := d.counts()
			was := d.counted
			if d.counted = now; !ok || d.detour || now.acked == was.acked {
				continue
			}
			// A segment that has arrived twice was only late.
			sent, again, late := now.sent-was.sent, now.again-was.again, now.late-was.late
			sum = Segments{sum.Sent + sent, sum.Lost + again - min(again, late)}
			if sent > most {
				most, queued = sent, now.queued
			}
		}
		if queued < fullFrom {
			all[addr] = sum
		}
	}
	return all
}

// tcpCounts are the kernel's running sums for one connection.
type tcpCounts struct {
	sent, again, late uint32 // segments
	acked             uint64 // bytes

	queued time.Duration // by how much its round trips exceed the quickest one
}

// counts asks the kernel, or the simulated network.
func (d *dialed) counts() (c tcpCounts, ok bool) {
	if simulated, is := d.nc.(*closable); is {
		counter, ok := simulated.Conn.(interface {
			Segments() (sent, lost uint32, arrivedBytes uint64)
		})
		if ok {
			c.sent, c.again, c.acked = counter.Segments()
		}
		return c, ok
	}
	d.control(func(fd uintptr) {
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			queued := time.Duration(info.Rtt-min(info.Rtt, info.Min_rtt)) * time.Microsecond
			c, ok = tcpCounts{info.Data_segs_out, info.Total_retrans, info.Dsack_dups, info.Bytes_acked, queued}, true
		}
	})
	return c, ok
}
