// Package machine lets the site test act as the software of a guest. The guest's firmware carries
// out the requests that arrive on its serial line, one at a time, on real virtio disks.
//
// Each QEMU of a guest connects its serial line to the guest's Port, on whichever host it runs. A
// Machine is one boot of that guest: it moves with the guest's memory in a migration, and ends with
// it. A guest has two machines if it was started elsewhere while its host hung.
package machine

import (
	"bufio"
	"errors"
	"maps"
	"net"
	"os"
	"slices"
	"sync"
	"time"
)

// ErrEnded means that the machine's QEMU has ended. Its request may or may not have been done.
var ErrEnded = errors.New("the machine has ended")

// Port is the socket to which the QEMUs of one guest connect.
type Port struct {
	listener net.Listener
	booted   func(*Machine)

	mu       sync.Mutex
	machines map[uint32]*Machine
}

// Machine is one boot of a guest.
type Machine struct {
	Capacity int           // blocks of the busy disk at the boot
	Button   chan struct{} // closed when the power button has been pressed
	Ended    chan struct{} // closed when no QEMU has the machine any more

	port    *Port
	id      uint32 // chosen by the firmware
	number  uint32 // of the last request
	reports chan Report
	press   func()

	// lines are the QEMUs that may have the machine: those that have sent its id, and those that
	// have been silent so far, as the target of a migration is. The port's mutex guards them.
	lines map[net.Conn]bool
}

// Listen calls booted in a new goroutine for each machine.
func Listen(path string, booted func(*Machine)) (*Port, error) {
	listener, err := net.Listen("unix", path)
	if err != nil {
		return nil, err
	}
	p := &Port{listener: listener, booted: booted, machines: map[uint32]*Machine{}}
	go p.accept()
	return p, os.Chmod(path, 0o666) // QEMU runs as libvirt's user
}

// Close refuses further QEMUs. Machines end with theirs.
func (p *Port) Close() error { return p.listener.Close() }

func (p *Port) accept() {
	for {
		line, err := p.listener.Accept()
		if err != nil {
			return
		}
		p.mu.Lock()
		for _, m := range p.machines {
			m.lines[line] = true
		}
		p.mu.Unlock()
		go p.read(line)
	}
}

func (p *Port) read(line net.Conn) {
	defer line.Close()
	for text := bufio.NewScanner(line); text.Scan(); {
		if r, ok := parse(text.Text()); ok {
			p.deliver(line, r)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.assign(line, nil)
}

func (p *Port) deliver(line net.Conn, r Report) {
	p.mu.Lock()
	defer p.mu.Unlock()
	m := p.machines[r.machine]
	if m == nil {
		m = &Machine{Capacity: r.Capacity, Button: make(chan struct{}), Ended: make(chan struct{}),
			port: p, id: r.machine, reports: make(chan Report, 4), lines: map[net.Conn]bool{line: true}}
		m.press = sync.OnceFunc(func() { close(m.Button) })
		p.machines[m.id] = m
		go p.booted(m)
	}
	p.assign(line, m)
	if r.button {
		m.press()
	}
	select {
	case m.reports <- r:
	default: // a report that is needed is asked for again
	}
}

// assign takes a line from all machines but its owner. A machine ends with its last line.
func (p *Port) assign(line net.Conn, owner *Machine) {
	for id, m := range p.machines {
		if m == owner {
			continue
		}
		if delete(m.lines, line); len(m.lines) == 0 {
			delete(p.machines, id)
			close(m.Ended)
		}
	}
}

// Do waits for the report without a limit. Only one goroutine may call it.
func (m *Machine) Do(r Request) (Report, error) {
	m.number++
	var scattered uint32
	if r.Scattered {
		scattered = 1
	}
	text := format(m.id, m.number, uint32(r.Op), uint32(r.First), uint32(r.Count), r.Stamp, scattered, uint32(r.Disk))
	again := time.NewTicker(time.Second)
	defer again.Stop()
	for m.send(text); ; {
		select {
		case report := <-m.reports:
			if report.number == m.number {
				return report, nil
			}
		case <-again.C:
			m.send(text)
		case <-m.Ended:
			return Report{}, ErrEnded
		}
	}
}

// send does not wait for a QEMU that hangs.
func (m *Machine) send(text []byte) {
	m.port.mu.Lock()
	lines := slices.Collect(maps.Keys(m.lines))
	m.port.mu.Unlock()
	for _, line := range lines {
		line.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
		line.Write(text)
	}
}
