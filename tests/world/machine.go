package world

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
	"github.com/sheepdog-go/sheepdog/cluster/consensus/memlog"
	"github.com/sheepdog-go/sheepdog/cluster/guard"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/certs"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

// Ports of every machine.
const (
	Port    = ":7000"  // of the node: frames, raft, admin API
	NBDPort = ":10809" // of its NBD server
)

// ErrUnknown says that nobody answered a command in time.
var ErrUnknown = errors.New("outcome unknown")

// stopTimeout is what a daemon has for a clean stop, as `sheep daemon` gives it.
const stopTimeout = 30 * time.Second

// Machine is one node's: what outlives its process.
type Machine struct {
	// n0, n1, ...: its name in World.Net; a test may give it another while no daemon runs
	Host string

	Setup func(o *daemon.Options) // if set, changes what its daemon is told, at each start

	w     *World
	index int
	raft  *memlog.Memory
	boots int
	boot  time.Time // the last one
	admin *manage.Client

	// World's mu guards these.
	process *process // nil: none runs
	gaveUp  error    // why the last one ended by itself
	disk    *simfs.FS

	faults atomic.Pointer[func(op, name string) error]
	frozen atomic.Int64  // what its clock says while its process is paused; 0: it runs
	resume chan struct{} // closed when the process goes on
}

// process is a daemon that runs.
type process struct {
	*daemon.Node
	signal context.CancelFunc // SIGTERM
	killed context.Context    // SIGKILL
	kill   context.CancelFunc
	dead   atomic.Bool // it is being killed: it ends nothing in order, whatever breaks first
	ended  chan struct{}
	err    error // once ended: why, if it was by itself, or did not stop cleanly
}

// Add brings a new machine, whose daemon does not run yet.
func (w *World) Add() *Machine {
	w.mu.Lock()
	defer w.mu.Unlock()
	i := len(w.machines)
	m := &Machine{Host: fmt.Sprint("n", i), w: w, index: i}
	m.furnish(w.options.Seed*100 + uint64(i))
	w.machines = append(w.machines, m)
	return m
}

// furnish gives the machine empty disks.
func (m *Machine) furnish(seed uint64) {
	m.raft = memlog.New()
	m.use(simfs.New(seed))
	for _, dir := range m.Dirs()[1:] { // the daemon makes the first
		if err := errors.Join(m.disk.Mkdir(dir), m.disk.SyncDir("/")); err != nil {
			m.w.T.Errorf("make %s on %s: %v", dir, m.Host, err)
		}
	}
	m.reboot()
}

// use has the machine find this on its disks. World's mu is held, or nobody else knows the machine.
func (m *Machine) use(d *simfs.FS) {
	m.disk = d
	if m.w.options.LoseUnsynced {
		d.LoseUnsynced()
	}
	if m.w.options.QueueWrites {
		d.QueueWrites()
	}
	d.Before(func(op, name string) error {
		if f := m.faults.Load(); f != nil {
			return (*f)(op, name)
		}
		return nil
	})
}

// Disturb has f called before each call to the machine's disks, whatever happens to the machine: it
// may wait, and its error is the disk's (simfs.FS.Before has the operations' names). nil ends that.
func (m *Machine) Disturb(f func(op, name string) error) {
	if f == nil {
		m.faults.Store(nil)
		return
	}
	m.faults.Store(&f)
}

func (m *Machine) reboot() {
	m.boots++
	m.boot = time.Now()
}

// clock is CLOCK_BOOTTIME as a process sees it that starts now.
func (m *Machine) clock() func() time.Duration {
	boot := m.boot
	return func() time.Duration {
		if at := m.frozen.Load(); at != 0 {
			return time.Duration(at)
		}
		return time.Since(boot) + time.Minute
	}
}

// Dirs are the machine's disks, as its daemon names them.
func (m *Machine) Dirs() []string {
	var dirs []string
	for i := range m.w.options.Disks {
		dirs = append(dirs, fmt.Sprint("/disk", i))
	}
	return dirs
}

// options are what its daemon is told.
func (m *Machine) options() daemon.Options {
	w := m.w
	var join []string
	for _, x := range w.Machines() {
		join = append(join, x.Host)
	}
	o := daemon.Options{Node: node.Config{Dirs: m.Dirs(), Listen: m.Host + Port, NBD: m.Host + NBDPort, Join: join, VNodes: 64,
		Net: w.network(m.Host), Raft: m.raft, Finder: w.hub.join, Clock: m.clock(), BootID: fmt.Sprintf("%s-%030d", m.Host, m.boots),
		Store: objstore.Config{FS: m.FS(), SegmentBytes: 256 << 10, JournalBytesMax: 4 << 20, ReserveBytes: 1 << 20, TableCacheBytes: 1 << 20}}}
	if w.options.Logged != nil {
		o.Node.Raft = watchedLog{m.raft, m}
	}
	o.Node.LinkBytes = func() (in, out uint64) { return w.Net.Carried(m.Host) }
	o.Node.Store.ScrubPeriod = -1 // the scrub runs beside everything that tests do
	if w.options.Secure {
		o.Node.Secure, o.Security = true, &certs.Security{OfCluster: true, Mode: nbd.TLSRequired}
	}
	if w.options.PeerNetwork {
		o.Node.PeerListen = m.PeerListen()
	}
	if w.options.NVMe {
		o.NVMe, o.NVMeInsecure = m.attachPortal(), true
	}
	if w.options.Setup != nil {
		w.options.Setup(m, &o)
	}
	if m.Setup != nil {
		m.Setup(&o)
	}
	return o
}

// watchedLog is raft's log of a machine, with Options.Logged.
type watchedLog struct {
	*memlog.Memory
	m *Machine
}

func (l watchedLog) Commit(ch medium.Change, result medium.Content) error {
	err := l.Memory.Commit(ch, result)
	if err == nil {
		l.m.w.options.Logged(l.m, ch)
	}
	return err
}

func (w *World) network(host string) wire.Network {
	n := wire.Network(w.Net.Host(host))
	if w.options.Wire != nil {
		n = w.options.Wire(host, n)
	}
	if w.options.Intercept != nil {
		n = interceptor{n, host, w}
	}
	return n
}

// Start starts the machine's daemon, which must not run; the test fails if that does not work.
func (m *Machine) Start() {
	m.w.T.Helper()
	if err := m.TryStart(); err != nil {
		m.w.T.Errorf("start %s: %v", m.Host, err)
	}
}

// TryStart is Start for a daemon that may refuse to.
func (m *Machine) TryStart() error {
	o := m.options()
	n, err := daemon.Start(m.w.Ctx, o, m.w.log(m.Host))
	if err != nil {
		return err
	}
	p := &process{Node: n, ended: make(chan struct{})}
	var signalled context.Context
	signalled, p.signal = context.WithCancel(context.Background())
	p.killed, p.kill = context.WithCancel(context.Background())
	m.w.mu.Lock()
	m.process, m.gaveUp = p, nil
	m.w.mu.Unlock()
	m.w.wg.Go(func() { m.run(p, signalled) })
	if m.w.user.Load() != nil && o.JoinToken == nil {
		m.w.wg.Go(func() { m.w.admit(p, signalled) })
	}
	return nil
}

// run does what `sheep daemon` does once its node has started.
func (m *Machine) run(p *process, signalled context.Context) {
	defer close(p.ended)
	why := p.Wait(signalled)
	for errors.Is(why, node.ErrRestart) && !p.dead.Load() {
		why = m.restart(p, signalled)
	}
	if !p.dead.Load() {
		ctx, cancel := context.WithTimeout(p.killed, stopTimeout)
		defer cancel()
		p.err = errors.Join(why, p.Stop(ctx))
	} else {
		p.Crash()
	}
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	if m.process == p {
		m.process, m.gaveUp = nil, why
		m.use(m.disk.Kill())
	}
}

// restart starts the node again within its process, and waits as Wait does.
func (m *Machine) restart(p *process, signalled context.Context) error {
	n, err := p.Restart(signalled)
	if err != nil && signalled.Err() != nil {
		return nil
	} else if err != nil {
		return err
	}
	m.w.mu.Lock()
	alive := m.process == p
	if alive {
		m.w.learn(p)
		p.Node = n
	}
	m.w.mu.Unlock()
	if !alive {
		n.Crash()
		return nil
	}
	return n.Wait(signalled)
}

// Err is why the last daemon ended by itself; nil: it did not.
func (m *Machine) Err() error {
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	return m.gaveUp
}

// Node is the daemon that runs on the machine; nil: none.
func (m *Machine) Node() *daemon.Node {
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	if m.process == nil {
		return nil
	}
	return m.process.Node
}

// FS is what its disks hold: a directory for each. It is another after each end of its daemon.
func (m *Machine) FS() *simfs.FS {
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	return m.disk
}

// Log is raft's log on the machine. Its SetFull leaves it no room.
func (m *Machine) Log() *memlog.Memory {
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	return m.raft
}

// Memory is about how many bytes of this process's memory its disks and raft's log take.
func (m *Machine) Memory() int64 { return m.FS().Memory() + m.Log().Memory() }

// Admin asks the machine's node, as `sheep` does for root on that machine.
func (m *Machine) Admin() *manage.Client {
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	if m.admin == nil {
		m.admin = manage.NewClientOn(root{m}, m.Host+Port)
	}
	return m.admin
}

func (m *Machine) closeAdmin() {
	if m.admin != nil {
		m.admin.Close()
	}
}

// Gateway is the client by which the daemon serves NBD clients. It ends with the daemon.
func (m *Machine) Gateway() *client.Client {
	var c *client.Client
	m.w.Until(time.Minute, m.Host+" is part of the cluster", func() bool {
		if n := m.Node(); n != nil {
			c = n.Client()
		}
		return c != nil
	})
	return c
}

// Stop ends the daemon cleanly, as SIGTERM does, and says how that went.
func (m *Machine) Stop() error {
	m.w.mu.Lock()
	p := m.process
	m.w.mu.Unlock()
	if p == nil {
		return nil
	}
	p.signal()
	<-p.ended
	return p.err
}

// Way is how processes end that are not asked.
type Way int

const (
	Kill   Way = iota // the daemon is killed; its guardian tells the others
	Vanish            // its guardian, too: nobody is told but by connections that break
	Power             // the machine's power is cut: of what was not synced, a part is lost
)

// Kill ends the daemons of machines, or of all, in the same instant.
func (w *World) Kill(how Way, machines ...*Machine) { w.Strike(how, machines...)() }

// Strike is the first half of Kill: from now on, the daemons reach neither drives nor the network.
// It does not wait for them, so a hook may call it in one of their own goroutines. Another
// goroutine must then call finish.
func (w *World) Strike(how Way, machines ...*Machine) (finish func()) {
	if len(machines) == 0 {
		machines = w.Machines()
	}
	w.mu.Lock()
	ended, drivesEnded := map[*Machine]*process{}, make(chan struct{})
	// first: a primary that finds the others gone would have them agreed out of its sets
	for _, m := range machines {
		if m.process != nil {
			m.process.dead.Store(true)
			m.raft = m.raft.Kill(drivesEnded)
		}
	}
	for _, m := range machines {
		if m.process != nil || how == Power {
			w.Net.Kill(m.Host)
		}
	}
	for _, m := range machines {
		p := m.process
		if p != nil {
			w.learn(p)
			m.process = nil
			ended[m] = p
		}
		if how == Power {
			m.use(m.disk.Cut())
			m.reboot()
		} else if p != nil {
			m.use(m.disk.Kill())
		}
		m.thaw()
	}
	close(drivesEnded)
	w.mu.Unlock()
	return func() { w.bury(how, ended) }
}

// bury waits for the goroutines of daemons that were struck.
func (w *World) bury(how Way, ended map[*Machine]*process) {
	for m, p := range ended {
		if self := p.Self(); how == Kill && self.Node != state.NoNode {
			w.wg.Go(func() { w.report(m.Host, self, p.Trust().Credentials()) })
		}
		p.kill()
		p.signal()
	}
	for _, p := range ended {
		<-p.ended
	}
}

// report is the word of a guardian: incarnation b on the host has ended.
func (w *World) report(host string, b state.Member, credentials *trust.Credentials) {
	var addrs []string
	for _, m := range w.Machines() {
		if m.Host != host {
			addrs = append(addrs, m.Host+Port)
		}
	}
	n, err := credentials.Over(w.Net.Host(host))
	if err != nil {
		w.T.Errorf("the credentials of %s: %v", host, err)
		return
	}
	guard.Report(n, b, addrs)
}

// Kill ends the daemon; what it wrote to files stays.
func (m *Machine) Kill() { m.w.Kill(Kill, m) }

// CutPower ends the daemon and loses some of what was not synced.
func (m *Machine) CutPower() { m.w.Kill(Power, m) }

// Scrap takes the machine away for good.
func (m *Machine) Scrap() {
	m.w.Kill(Vanish, m)
	m.w.hub.forget(m.Host + Port)
}

// Replace puts another machine in its place, with the same name and empty disks.
func (m *Machine) Replace() {
	m.Scrap()
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	m.furnish(m.w.options.Seed*100 + uint64(m.boots)<<32)
}

// Isolate cuts the machine off from all others, until World.Net.HealAll. Programs still reach it.
func (m *Machine) Isolate() {
	for _, o := range m.w.Others(m) {
		m.w.Net.Cut(m.Host, o.Host)
		m.w.Net.Cut(o.Host, m.Host)
	}
}

// Pause stops the daemon's process, as SIGSTOP does: nothing goes in or out, and when it goes on it
// believes what it believed. (Its disk is not stopped: what it does there nobody sees.)
func (m *Machine) Pause() {
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	if m.frozen.Load() == 0 {
		m.resume = make(chan struct{})
		m.frozen.Store(int64(m.clock()()))
		m.w.Net.Pause(m.Host)
	}
}

// Resume lets it go on.
func (m *Machine) Resume() {
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	if m.thaw() {
		m.w.Net.Resume(m.Host)
	}
}

func (m *Machine) thaw() bool {
	if m.frozen.Load() == 0 {
		return false
	}
	m.frozen.Store(0)
	close(m.resume)
	return true
}

// Paused is closed when the machine's process goes on; nil: it runs.
func (m *Machine) Paused() <-chan struct{} {
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	if m.frozen.Load() == 0 {
		return nil
	}
	return m.resume
}
