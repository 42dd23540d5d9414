package simulation

import (
	"bytes"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/internal/connlimit"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/seeded"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

var bystanderSeeds = flag.Int("sim.bystanders", 3, "how many seeds of TestBystander")

const (
	// bystanderBound is the longest that a request of the healthy VDI may take. It allows for its
	// own drive, and for a tenant's turn.
	bystanderBound = 400 * time.Millisecond
	// bystanderWatch exceeds the time after which a window opens (R37) and a relay gives up (R18).
	bystanderWatch = 10 * time.Second

	victimHost = "n2" // has the troubles that hit one node

	bystanderObjects = 8         // of each VDI
	prefilled        = 128 << 10 // bytes at the start of each object; so many bypass the journal
)

// TestBystander checks R41. A healthy VDI does light I/O beside VDIs with deep queues and a trouble
// that lasts, and none of its requests may fail or be late. Then the trouble ends, and the other
// VDIs must have all their writes.
//
// They always share the nodes. Consecutive seeds go through all troubles, routes and accounts, and
// each draws the rest. -sim.seed, -sim.repeat and -sim.first choose its seeds too.
func TestBystander(t *testing.T) {
	seeded.Each(t, seeds(*bystanderSeeds), func(t *testing.T, seed uint64) {
		s := sceneOf(seed)
		t.Log(s)
		world.Run(t, s.options(seed), func(t *testing.T, w *world.World) {
			s.World = w
			s.play()
		})
	})
}

// route is how the VDIs reach the nodes.
type route string

const (
	ownPrograms route = "a program for each VDI"
	oneGateway  route = "one gateway"
	oneRelay    route = "one program that needs a relay"
)

// account is whose requests the nodes count together.
type account string

const (
	noAccount account = "an open cluster"
	oneUser   account = "one user"
	oneTenant account = "one tenant"
)

// scene is one run of TestBystander.
type scene struct {
	*world.World
	trouble   *lastingTrouble
	route     route
	account   account
	sickClass string // fastClass: the VDIs share their drives too
	depth     int    // of each sick VDI
	size      int    // of its requests

	victim *world.Machine
	over   chan struct{} // closed when the trouble ends
	full   atomic.Bool   // the victim's second drive has no room
	felt   atomic.Bool   // a request of a sick VDI has failed or was late
}

func sceneOf(seed uint64) *scene {
	routes, accounts := []route{ownPrograms, oneRelay, oneGateway}, []account{oneUser, noAccount, oneTenant}
	kinds, r := uint64(len(lastingTroubles)), seeded.Stream(seed, "scene")
	s := &scene{trouble: lastingTroubles[seed%kinds], route: routes[seed/kinds%3], account: accounts[seed/kinds/3%3],
		sickClass: slowClass}
	if !s.trouble.ofDrive && r.IntN(2) == 0 {
		s.sickClass = fastClass
	}
	// A request of 16 KiB or more needs a window. One that is no whole block needs a thread.
	s.size = []int{512, 4096, 12 << 10, 32 << 10}[r.IntN(4)]
	s.depth = 64 + r.IntN(64)
	return s
}

func (s *scene) String() string {
	return fmt.Sprintf("%s; %s; %s; class %s; %d requests of %d bytes", s.trouble.name, s.route, s.account, s.sickClass, s.depth, s.size)
}

func (s *scene) options(seed uint64) world.Options {
	o := world.Options{Seed: seed, Disks: 2, Groups: 4, MinCopies: 3, Secure: s.account != noAccount}
	if s.account == oneTenant {
		o.Tenant = "acme"
	}
	// The memory is as much smaller than a node's as these queues are. A program has one share for
	// all its requests that wait for a drive.
	limits := connlimit.Limits{Clients: 1000, Handshakes: 100, RequestBytes: 1 << 20}
	if s.route == oneRelay && s.trouble.ofDrive {
		limits.RequestBytes = 32 << 20
	}
	o.Setup = func(m *world.Machine, o *daemon.Options) {
		if m.Host == victimHost {
			o.Node.Store.FS = fillingDrives{m.FS(), s}
		}
		o.Node.Connections = connlimit.New(limits, slog.New(slog.DiscardHandler))
		o.Node.Net = countedNetwork{o.Node.Net, o.Node.Connections}
	}
	return o
}

func (s *scene) play() {
	s.over, s.victim = make(chan struct{}), s.Machine(2)
	healthy, sick := s.attach()
	for _, m := range s.Machines() {
		m.FS().SetUncached(true)
		m.Disturb(s.driveOf(m))
	}
	if s.route == oneRelay {
		s.Net.Cut("guest", "n0")
		s.Net.Cut("n0", "guest")
		s.Net.Reset("guest", "n0")
		s.probe(healthy[0], time.Second, time.Minute)
	}
	if s.trouble.begin != nil {
		s.trouble.begin(s)
	}
	var deep, light sync.WaitGroup
	for _, d := range sick {
		for i := range s.depth {
			deep.Go(func() { s.load(d, i) })
		}
	}
	for _, d := range healthy {
		light.Go(func() {
			if s.trouble.failover {
				s.probe(d, 8*time.Second, time.Minute)
			}
			s.probe(d, bystanderWatch, bystanderBound)
		})
	}
	light.Wait()

	close(s.over)
	s.full.Store(false)
	s.Net.HealAll()
	s.victim.Resume()
	if s.victim.Node() == nil {
		s.victim.Start()
	}
	var done atomic.Bool
	go func() { deep.Wait(); done.Store(true) }()
	s.Until(10*time.Minute, "the requests of the sick VDIs end", done.Load)
	if !s.felt.Load() {
		s.T.Error("the trouble has not reached the sick VDIs")
	}
}

// attach creates and fills the VDIs. The sick ones need all three copies for a write, and the
// healthy ones one of two.
func (s *scene) attach() (healthy, sick []*world.Disk) {
	for _, m := range s.Machines() {
		for _, d := range m.Node().Disks() {
			class := fastClass
			if d.Dir == secondDisk {
				class = slowClass
			}
			s.Propose(&state.Command{SetClass: &state.SetClass{Disk: d.UUID, Class: class}})
		}
	}
	create := func(name string, copies int, class string) {
		s.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: name, Size: bystanderObjects * objstore.ObjectSize, Copies: copies, Class: class}})
	}
	open := func(c *client.Client, name string, fill byte, objects int64) *world.Disk {
		d := s.Open(c, name)
		for i := range objects {
			if _, err := d.WriteAt(bytes.Repeat([]byte{fill}, prefilled), i*objstore.ObjectSize); err != nil {
				s.T.Fatal(err)
			}
		}
		if err := d.Flush(); err != nil {
			s.T.Fatal(err)
		}
		return d
	}
	names := []string{"acme.healthy", "acme.sick1", "acme.sick2", "acme.sick3"}
	create(names[0], 2, fastClass)
	for _, name := range names[1:] {
		create(name, 3, s.sickClass)
	}
	if s.account == oneTenant { // a tenant takes turns only beside another party
		create("other", 2, fastClass)
	}
	s.Until(time.Minute, "the new pools serve", s.WholeNow)

	c := s.Machine(0).Gateway()
	if s.route != oneGateway {
		c = s.Program("guest").Client
	}
	healthy = append(healthy, open(c, names[0], healthyFill, bystanderObjects))
	for _, name := range names[1:] {
		if s.route == ownPrograms {
			c = s.Program(name).Client
		}
		sick = append(sick, open(c, name, sickFill, sickObjects))
	}
	if s.account == oneTenant {
		healthy = append(healthy, open(s.Machine(1).Gateway(), "other", healthyFill, bystanderObjects))
	}
	return healthy, sick
}

// The prefilled bytes tell the files of the VDIs apart.
const (
	healthyFill, sickFill = 0xaa, 0x55
	sickObjects           = 4
)

// probe makes one request at a time for so long, and visits all objects. It fails the test if one
// takes longer than bound.
func (s *scene) probe(d *world.Disk, length, bound time.Duration) {
	for i, end := uint64(0), s.Now()+length; (s.Now() < end || i < bystanderObjects) && !s.T.Failed(); i++ {
		object := i % bystanderObjects * objstore.ObjectSize
		data := bytes.Repeat([]byte{healthyFill}, []int{512, objstore.BlockSize}[i/5%2])
		op := &client.Op{Kind: wire.KindWrite, Off: object + i%31*objstore.BlockSize, Len: uint64(len(data)), Data: data}
		switch i % 5 {
		case 1, 3:
			op.Kind, op.Data = wire.KindRead, make([]byte, len(data))
		case 4:
			op = &client.Op{Kind: wire.KindFlush}
		}
		kind, got, done := op.Kind, op.Data, make(chan error, 1)
		go func() { done <- d.Do(op) }()
		select {
		case err := <-done:
			if err != nil || kind == wire.KindRead && !bytes.Equal(got, data) {
				s.T.Errorf("at %v a %v of a healthy VDI failed, or has wrong data: %v", s.Now(), kind, err)
			}
		case <-time.After(bound):
			s.T.Errorf("at %v a %v of a healthy VDI has waited for %v: %q", s.Now(), kind, bound, d.Waiting(nil))
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// load is one place in the queue of a sick VDI. In the end it reads its last write back.
func (s *scene) load(d *world.Disk, place int) {
	const pace = 2 * time.Second // of requests that do not wait, to save CPU time
	kind, off := wire.KindRead, place%sickObjects*objstore.ObjectSize+place%24*objstore.BlockSize
	if place*100/s.depth < s.trouble.writes {
		kind, off = wire.KindWrite, place%sickObjects*objstore.ObjectSize+prefilled+place/sickObjects*(32<<10)
	}
	var written []byte
	for stamp := byte(1); !s.ended(); stamp++ {
		began, data := s.Now(), bytes.Repeat([]byte{stamp}, s.size)
		err := d.Do(&client.Op{Kind: kind, Off: uint64(off), Len: uint64(s.size), Data: data, FUA: kind == wire.KindWrite && place%8 == 0})
		took := s.Now() - began
		if err != nil || took > bystanderBound {
			s.felt.Store(true)
		}
		written = nil
		switch {
		case err != nil && !s.trouble.fails:
			s.T.Errorf("a %v of a sick VDI: %v", kind, err)
		case err == nil && kind == wire.KindWrite:
			written = data
		}
		time.Sleep(pace - took)
	}
	if written != nil {
		got := make([]byte, len(written))
		if _, err := d.ReadAt(got, int64(off)); err != nil || !bytes.Equal(got, written) {
			s.T.Errorf("a sick VDI lacks its write at %d: %v", off, err)
		}
	}
}

func (s *scene) ended() bool {
	select {
	case <-s.over:
		return true
	default:
		return false
	}
}

// countedNetwork enters accepted connections in a node's table, which by itself takes only sockets.
type countedNetwork struct {
	wire.Network
	table *connlimit.Table
}

func (n countedNetwork) Listen(addr string) (net.Listener, error) {
	l, err := n.Network.Listen(addr)
	if err != nil {
		return nil, err
	}
	return countedListener{l, n.table}, nil
}

type countedListener struct {
	net.Listener
	table *connlimit.Table
}

func (l countedListener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := countedConn{nc, &openSocket{Conn: nc}}
	l.table.Arrive(c.socket)
	return c, nil
}

// countedConn shows its socket only to those who unwrap it, as the table does.
type countedConn struct {
	net.Conn
	socket *openSocket
}

func (c countedConn) NetConn() net.Conn { return c.socket }

// openSocket is a socket that the table never finds closed.
type openSocket struct{ net.Conn }

func (*openSocket) SyscallConn() (syscall.RawConn, error) { return openDescriptor{}, nil }

type openDescriptor struct{ syscall.RawConn }

func (openDescriptor) Control(func(uintptr)) error { return nil }
