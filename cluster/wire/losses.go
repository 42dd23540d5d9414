package wire

import "golang.org/x/sys/unix"

// Segments counts the TCP segments with data that were sent to a node, and those of them that had
// to be sent again.
type Segments struct{ Sent, Lost uint32 }

// TakeSegments returns what was sent to each node since the last call, by its main address. It
// leaves out connections that have made no progress: their path is down, and loses everything.
func (ps *Paths) TakeSegments() map[string]Segments {
	all := map[string]Segments{}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for addr, conns := range ps.conns {
		for _, d := range conns {
			now, ok := d.counts()
			if !ok || d.detour {
				continue
			}
			was := d.counted
			d.counted = now
			// A segment that has arrived twice was only late.
			again, late := now.again-was.again, now.late-was.late
			if sum := all[addr]; now.acked > was.acked {
				all[addr] = Segments{sum.Sent + now.sent - was.sent, sum.Lost + again - min(again, late)}
			}
		}
	}
	return all
}

// tcpCounts are the kernel's running sums for one connection.
type tcpCounts struct {
	sent, again, late uint32 // segments
	acked             uint64 // bytes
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
			c, ok = tcpCounts{info.Data_segs_out, info.Total_retrans, info.Dsack_dups, info.Bytes_acked}, true
		}
	})
	return c, ok
}
