package memnet

import (
	"syscall"
	"time"
)

// Latency sets how long bytes take from one host to another.
func (n *Net) Latency(f func(from, to string) time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.latency = f
}

// Cut stops everything from one host to another. The other direction goes on.
func (n *Net) Cut(from, to string) { n.set(from, to, true) }

// Heal takes a Cut back.
func (n *Net) Heal(from, to string) { n.set(from, to, false) }

func (n *Net) set(from, to string, cut bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut[[2]string{from, to}] = cut
	n.changed()
}

// Refuse has the next dials from one host to another refused, as a firewall does that sends resets.
func (n *Net) Refuse(from, to string, dials int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.refused[[2]string{from, to}] = dials
}

// Narrow has packets of more than so many bytes vanish on their way from one host to another, as a
// wrong MTU does. What comes behind one in its connection waits for it.
func (n *Net) Narrow(from, to string, most int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.narrow[[2]string{from, to}] = most
	n.changed()
}

// Block keeps other hosts from an address, as a firewall does that drops packets. The host can
// still dial others.
func (n *Net) Block(addr string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.blocked[addr] = true
	n.changed()
}

// Slow connects a host to all others by a link of so many bytes a second each way. Its connections
// get equal parts of the link.
func (n *Net) Slow(host string, bytesPerSec int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.speed[host] = bytesPerSec
}

// Lose has a host's link lose so many of each 100 segments. They arrive when TCP has sent them
// again, and hold up what follows on their connection.
func (n *Net) Lose(host string, percent int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.loss[host] = percent
}

// Forget has a host's present connections to others carry nothing any more, as if its firewall had
// forgotten them. New ones work.
func (n *Net) Forget(host string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		if c.host == host && c.peerHost != host {
			c.forgotten, c.peer.forgotten = true, true
		}
	}
	n.changed()
}

// HealAll takes back Cut, Refuse, Narrow, Block, Slow and Unplug everywhere.
func (n *Net) HealAll() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.cut)
	clear(n.refused)
	clear(n.narrow)
	clear(n.blocked)
	clear(n.speed)
	clear(n.unplugged)
	for c := range n.conns {
		c.hurry(time.Now())
	}
	n.changed()
}

// hurry delivers what a slow link has yet to carry to c, since the link is fast again.
func (c *conn) hurry(now time.Time) {
	if !c.peer.busy.After(now) {
		return
	}
	c.peer.busy = now
	for i := range c.in {
		if c.in[i].at.After(now) {
			c.in[i].at = now
		}
	}
}

// Pause stops the process of a host, as SIGSTOP does: it gets and sends nothing until Resume.
func (n *Net) Pause(host string) { n.pause(host, true) }

// Resume takes a Pause back.
func (n *Net) Resume(host string) { n.pause(host, false) }

func (n *Net) pause(host string, paused bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.paused[host] = paused
	n.changed()
}

// Reset breaks all connections between two hosts. What was under way in them is lost.
func (n *Net) Reset(a, b string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		if c.host == a && c.peerHost == b || c.host == b && c.peerHost == a {
			c.reset, c.in, c.inBytes = true, nil, 0
		}
	}
	n.changed()
}

// Kill ends all connections and listeners of a host, as the kernel does when a process dies.
// Goroutines of that process that still run, with a Host of before, reach nobody.
func (n *Net) Kill(host string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.killed[host]++
	delete(n.paused, host)
	for addr, l := range n.listeners {
		if n.hostAt(addr) == host {
			l.closed = true
			l.wake.Broadcast()
			delete(n.listeners, addr)
		}
	}
	for c := range n.conns {
		if c.host == host {
			c.closeLocked(syscall.ECONNRESET)
		}
	}
	n.changed()
}
