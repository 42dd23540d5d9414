package claim_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/claim"
	"github.com/sheepdog-go/sheepdog/internal/app/platform"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi"
)

var quiet = slog.New(slog.DiscardHandler)

// host is a simulated machine with one sheep-nbd for one VDI. It is its claim.Host.
type host struct {
	w      *world.World
	name   string
	direct bool // connections are lent to a node
	vdi    string
	ticket string
	root   platform.Machine // has libvirt's files; "": the fields below stand for them

	mu      sync.Mutex // guards what follows
	records map[claim.Process]claim.Record
	ended   map[int]bool
	pids    int
	kinds   map[int]kind         // by process
	libvirt int                  // the process that libvirt lists
	uses    map[int]platform.Use // by process
	full    bool                 // no record can be saved
	server  *server              // the last one
}

// server is one run of sheep-nbd. It is its own claim.Store, which it cannot reach after a kill.
type server struct {
	*host
	pid     int
	address string
	keeper  *claim.Keeper
	nbd     *nbd.Server
	program *world.Program // nil: it has no cluster yet
	node    *node          // nil: it serves its guests itself
}

func hostOf(w *world.World, name, vdi string, direct bool) *host {
	return &host{w: w, name: name, vdi: vdi, direct: direct, records: map[claim.Process]claim.Record{}, ended: map[int]bool{},
		kinds: map[int]kind{}, pids: 1000 * int(name[0])}
}

// newHost starts a server of the VDI "vm".
func newHost(w *world.World, name string, direct bool) *host {
	h := hostOf(w, name, "vm", direct)
	h.start().connect()
	return h
}

func (h *host) newProcess() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.pids++
	return h.pids
}

func (h *host) end(pid int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ended[pid] = true
}

func (h *host) current() *server {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.server
}

// Behind relies on each guest having a network host of its own, which is named after its process.
func (h *host) Behind(c net.Conn) (g claim.Guest, ok bool) {
	_, err := fmt.Sscanf(c.RemoteAddr().String(), "process %d:", &g.PID)
	h.mu.Lock()
	defer h.mu.Unlock()
	name := h.name
	if h.root != "" { // the hook looks for its host in the label
		name = hostName(name)
	}
	g.Label, g.Boots = fmt.Sprintf("%s %d on %s", h.kinds[g.PID].program, g.PID, name), h.kinds[g.PID].boots
	if err != nil {
		return claim.Guest{}, false
	}
	return g, true
}

func (h *host) Lives(p claim.Process) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return !h.ended[p.PID]
}

func (s *server) Self() claim.Process { return claim.Process{PID: s.pid} }

func (s *server) Load() ([]claim.Record, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.records)), nil
}

func (s *server) Save(r claim.Record) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.full {
		return syscall.ENOSPC
	}
	if !s.ended[s.pid] {
		s.records[r.Guest.Process] = r
	}
	return nil
}

func (s *server) Remove(r claim.Record) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.ended[s.pid] {
		delete(s.records, r.Guest.Process)
	}
	return nil
}

func (h *host) OfLibvirt(p claim.Process) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return p.PID == h.libvirt || h.root != "" && h.root.LibvirtGuest(p.PID) != ""
}

// start runs a server that has no cluster yet.
func (h *host) start() *server {
	s := &server{host: h, pid: h.newProcess()}
	s.address = fmt.Sprint(h.name, h.vdi, s.pid)
	s.keeper = claim.New(claim.Config{Host: s, Target: h.vdi, Export: h.vdi, Ticket: h.ticket, Logger: quiet})
	s.keeper.Keep(s)
	s.nbd, _ = nbd.NewServer(nbd.Config{Logger: quiet, QuietDrain: true}, s.keeper)
	l, err := h.w.Network(s.address).Listen(s.address + world.NBDPort)
	if err != nil {
		h.w.T.Fatal(err)
	}
	go s.nbd.Serve(lending{l, s})
	h.mu.Lock()
	defer h.mu.Unlock()
	h.server = s
	return s
}

func (s *server) own(c *client.Config) {
	c.Owner = fmt.Sprintf("sheep-nbd %d on %s", s.pid, hostName(s.name))
	c.Ticket = s.ticket
}

func (s *server) connect() {
	var cfg client.Config
	s.program = s.w.ProgramWith(s.address, func(c *client.Config) { s.own(c); cfg = *c })
	s.keeper.Connect(claim.Cluster{Client: s.program.Client, Maps: cfg.Maps, Propose: cfg.Propose, Latest: cfg.Latest,
		Backend: vdi.NewBackend(s.program.Client, vdi.BackendOptions{Only: s.vdi})})
	if s.direct {
		n := &node{program: s.w.ProgramWith(s.address+"+1", s.own), loans: map[net.Conn]*loan{}}
		n.Backend = vdi.NewBackend(n.program.Client, vdi.BackendOptions{Only: s.vdi})
		n.nbd, _ = nbd.NewServer(nbd.Config{Logger: quiet, QuietDrain: true, Closed: n.closed}, n)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.node = n
	}
}

// stop ends the server in order.
func (s *server) stop() {
	ctx, cancel := context.WithTimeout(s.w.Ctx, 20*time.Second)
	defer cancel()
	s.keeper.Stop()
	s.takeBack(func(n *node) { n.nbd.Shutdown(ctx) })
	s.nbd.Shutdown(ctx)
	s.keeper.Close(ctx)
	s.kill()
}

func (s *server) kill() {
	s.end(s.pid)
	s.w.Net.Kill(s.address)
	s.keeper.Stop()
	s.killNode()
	s.nbd.Close()
	if s.program != nil {
		s.program.Close()
	}
	s.keeper.Close(s.w.Ctx)
}

// killNode leaves the node's session to expire, or to be ended by the server.
func (s *server) killNode() { s.takeBack(func(*node) {}) }

func (s *server) takeBack(before func(*node)) {
	s.mu.Lock()
	n := s.node
	s.node = nil
	s.mu.Unlock()
	if n == nil {
		return
	}
	n.mu.Lock()
	loans := n.loans
	n.loans = nil
	n.mu.Unlock()
	before(n)
	n.nbd.Close()
	n.program.Kill()
	for _, l := range loans {
		l.Recall()
	}
}

// node stands for both ends of the link of --direct.
type node struct {
	*vdi.Backend
	program *world.Program
	nbd     *nbd.Server

	mu    sync.Mutex
	loans map[net.Conn]*loan // nil: the link has ended
}

type loan struct {
	*claim.Loan
	peer nbd.Peer
}

// lending passes connections to the node for as long as it can, as a direct.Router does.
type lending struct {
	net.Listener
	s *server
}

func (l lending) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		l.s.mu.Lock()
		n := l.s.node
		l.s.mu.Unlock()
		if err != nil || n == nil || len(l.s.nbd.Sessions()) > 0 {
			return c, err
		}
		lent, err := l.s.keeper.Lend(c, n.program.ID())
		if err != nil {
			l.s.killNode()
			return c, nil
		}
		n.mu.Lock()
		if n.loans == nil {
			n.mu.Unlock()
			lent.Recall()
			return c, nil
		}
		n.loans[c] = &loan{Loan: lent}
		n.mu.Unlock()
		n.nbd.ServeConn(c)
	}
}

func (n *node) Open(ctx context.Context, name string) (nbd.Device, nbd.ExportInfo, error) {
	peer, _ := nbd.PeerFromContext(ctx)
	n.mu.Lock()
	l := n.loans[peer.Conn()]
	n.mu.Unlock()
	if l == nil {
		return nil, nbd.ExportInfo{}, net.ErrClosed
	}
	l.peer = peer
	ticket := l.Ticket()
	ticket.Changes = func(begins bool) bool {
		n.mu.Lock()
		defer n.mu.Unlock()
		if n.loans != nil {
			l.Changes(begins)
		}
		return n.loans != nil
	}
	d, r, err := claim.Borrow(ctx, n.program.Client, n.Backend, name, ticket)
	if err != nil {
		return nil, r.Info, err
	}
	n.mu.Lock()
	if err = net.ErrClosed; n.loans != nil {
		err = l.Opened(r)
	}
	n.mu.Unlock()
	if err != nil {
		return nil, r.Info, errors.Join(err, d.Close())
	}
	return d, r.Info, nil
}

func (n *node) closed(c net.Conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if l := n.loans[c]; l != nil {
		delete(n.loans, c)
		l.End(l.peer.Parted())
	}
}

// reconnectDelay is how long a guest waits for a handshake.
const reconnectDelay = 30 * time.Second

var errGaveUp = errors.New("reconnect-delay has run out")

// guest reconnects as QEMU does: with its next request, which it repeats.
type guest struct {
	*host
	pid  int
	conn *world.NBD
}

// kind is what a server can find out about a process.
type kind struct {
	program string
	boots   bool
}

var (
	qemu    = kind{program: "qemu"} // it may be the target of a migration
	booting = kind{"qemu", true}
	tool    = kind{program: "qemu-img"}
	unknown = kind{program: "python3"}
)

// run starts a client, and returns the error of its first handshake.
func (h *host) run(k kind) (*guest, error) { return h.connectAs(h.newProcess(), k) }

func (h *host) connectAs(pid int, k kind) (*guest, error) {
	g := &guest{host: h, pid: pid}
	h.mu.Lock()
	h.kinds[pid] = k
	h.mu.Unlock()
	return g, g.attach()
}

func (h *host) boot() (*guest, error) { return h.run(qemu) }

func (h *host) mustBoot() *guest {
	h.w.T.Helper()
	return h.mustRun(qemu)
}

func (h *host) mustRun(k kind) *guest {
	h.w.T.Helper()
	g, err := h.run(k)
	if err != nil {
		h.w.T.Fatal(err)
	}
	return g
}

func (g *guest) attach() (err error) {
	g.conn, err = g.w.Attach(fmt.Sprint("process ", g.pid), g.current().address, g.vdi)
	return err
}

func (g *guest) do(op *client.Op) error {
	for {
		if g.conn != nil {
			if err := g.conn.Do(op); !errors.Is(err, world.ErrDisconnected) {
				return err
			}
		}
		for began := time.Now(); ; time.Sleep(time.Second) {
			err := g.attach()
			if time.Since(began) > reconnectDelay {
				return errGaveUp
			}
			if err == nil {
				break
			}
		}
	}
}

func block(fill byte) []byte { return bytes.Repeat([]byte{fill}, 4096) }

func (g *guest) write(fill byte) error {
	return g.do(&client.Op{Kind: wire.KindWrite, Len: 4096, Data: block(fill), FUA: true})
}

// works fails the test unless the guest finds last in its block, and can write next.
func (g *guest) works(last, next byte) {
	g.w.T.Helper()
	op := &client.Op{Kind: wire.KindRead, Len: 4096, Data: block(^last)}
	if err := errors.Join(g.do(op), g.write(next)); err != nil || op.Data[0] != last {
		g.w.T.Fatalf("the guest has read %q instead of %q: %v", op.Data[0], last, err)
	}
}

// fails fails the test unless the guest's reads and writes get an I/O error.
func (g *guest) fails() {
	g.w.T.Helper()
	read, write := g.do(&client.Op{Kind: wire.KindRead, Len: 4096, Data: block(0)}), g.write('X')
	if !errors.Is(read, syscall.EIO) || !errors.Is(write, syscall.EIO) {
		g.w.T.Fatalf("a guest that has lost its VDI reads with %v, and writes with %v", read, write)
	}
}

func (g *guest) quit() {
	if g.conn != nil {
		g.conn.Close()
	}
	g.end(g.pid)
}

// rig has two hosts, and a VDI with a snapshot.
type rig struct {
	*world.World
	a, b *host
}

// eachWay runs a test with and without --direct.
func eachWay(t *testing.T, f func(t *testing.T, r rig)) {
	for _, direct := range []bool{false, true} {
		t.Run(fmt.Sprint("direct=", direct), func(t *testing.T) {
			run(t, world.Options{Nodes: 1, Groups: 4}, direct, f)
		})
	}
}

func run(t *testing.T, o world.Options, direct bool, f func(t *testing.T, r rig)) {
	world.Run(t, o, func(t *testing.T, w *world.World) {
		w.Create("vm", 4<<20)
		w.Snapshot("vm", "old")
		r := rig{w, newHost(w, "a", direct), newHost(w, "b", direct)}
		defer func() {
			r.a.current().kill()
			r.b.current().kill()
			time.Sleep(2 * time.Second)
		}()
		f(t, r)
	})
}

func (r rig) vm() *state.VDI { return r.Machine(0).Node().Map().Working("vm") }

func (r rig) writer() *state.Session { return r.Machine(0).Node().Map().WriterOf(r.vm().Vid) }

func (r rig) unlocked() {
	r.T.Helper()
	r.Until(time.Minute, "the VDI is unlocked", func() bool { return r.writer() == nil })
}

func (r rig) rollback() state.Code {
	res, _ := r.Try(time.Minute, &state.Command{Rollback: &state.Rollback{Name: "vm", Snap: "old"}})
	return res.Code
}
