package mirror_test

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/mirror"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

const (
	set    = "shop"
	object = client.ObjectSize
)

// site is one of two clusters.
type site struct {
	*testing.T
	w     *world.World
	other *site
	line  *line          // from its services to the other site
	user  *world.Program // reads and writes for the test
	keys  client.Keys
	first string   // the node of this site that its services are given; "": n0
	said  []string // the warnings of the test's commands

	services atomic.Int32
	ended    sync.WaitGroup // of killed services
}

func twoSites(t *testing.T, first, second world.Options, f func(a, b *site)) {
	t.Parallel()
	first.Groups, second.Groups = cmp.Or(first.Groups, 4), 4
	world.Run(t, first, func(t *testing.T, w *world.World) {
		far := world.New(t, second)
		defer far.End()
		far.Found()
		a, b := &site{T: t, w: w, line: &line{to: far}}, &site{T: t, w: far, line: &line{to: w}}
		a.other, b.other = b, a
		for _, s := range []*site{a, b} {
			s.user = s.w.Program("user")
			defer s.ended.Wait()
		}
		f(a, b)
	})
}

// small runs f on two clusters of one node.
func small(t *testing.T, f func(a, b *site)) {
	twoSites(t, world.Options{Nodes: 1, Trash: true}, world.Options{Nodes: 1, Trash: true}, f)
}

// line is the connection to the other site.
type line struct {
	to       *world.World
	first    string // the node that new services are given; "": n0
	received atomic.Int64
	sent     atomic.Int64
	down     atomic.Bool
	before   atomic.Pointer[func() error] // is called before each read and write
}

func (l *line) on(f func() error) { l.before.Store(&f) }

func (l *line) pass() error {
	if l.down.Load() {
		return syscall.ENETUNREACH
	}
	if f := l.before.Load(); f != nil && *f != nil {
		return (*f)()
	}
	return nil
}

// lineEnd is the line as one process uses it.
type lineEnd struct {
	*line
	dead *atomic.Bool
}

func (e lineEnd) Dial(addr string, timeout time.Duration) (net.Conn, error) {
	if e.down.Load() || e.dead.Load() {
		return nil, &net.OpError{Op: "dial", Err: syscall.ENETUNREACH}
	}
	c, err := e.to.Net.Host("peer").Dial(addr, timeout)
	if err != nil {
		return nil, err
	}
	return lineConn{c, e}, nil
}

type lineConn struct {
	net.Conn
	end lineEnd
}

func (c lineConn) pass() error {
	err := c.end.pass()
	if c.end.dead.Load() {
		err = syscall.ECONNRESET
	}
	if err != nil {
		c.Close()
	}
	return err
}

func (c lineConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), 256<<10)])
	if broken := c.pass(); broken != nil {
		return 0, broken
	}
	c.end.received.Add(int64(n))
	return n, err
}

func (c lineConn) Write(b []byte) (int, error) {
	if err := c.pass(); err != nil {
		return 0, err
	}
	c.end.sent.Add(int64(len(b)))
	return c.Conn.Write(b)
}

// service is one process of `sheep mirror run`.
type service struct {
	*mirror.Service
	ctx  context.Context
	kill func()
}

// service starts a process that knows the first node of each site.
func (s *site) service() *service {
	var cfg mirror.Config
	host := fmt.Sprint("mirror", s.services.Add(1))
	p := s.w.ProgramWith(host, func(c *client.Config) { cfg.Propose = c.Propose })
	here, there := s.w.Net.Host(host), lineEnd{s.line, new(atomic.Bool)}
	cfg.Client = p.Client
	cfg.Here = mirror.NewSite([]string{cmp.Or(s.first, "n0") + world.Port}, func(addr string) (*manage.Client, error) { return manage.NewClientOn(here, addr), nil })
	cfg.There = mirror.NewSite([]string{cmp.Or(s.line.first, "n0") + world.Port}, func(addr string) (*manage.Client, error) { return manage.NewClientOn(there, addr), nil })
	ctx, cancel := context.WithCancel(s.w.Ctx)
	return &service{mirror.New(cfg), ctx, sync.OnceFunc(func() {
		there.dead.Store(true)
		s.w.Net.Kill(host)
		cancel()
		s.ended.Go(func() {
			p.Close()
			cfg.Here.Close()
			cfg.There.Close()
		})
	})}
}

// once returns the result for the first set.
func (v *service) once() mirror.Result {
	results, err := v.Once(v.ctx)
	if err != nil || len(results) == 0 {
		return mirror.Result{Outcome: mirror.Failed, Err: err}
	}
	return results[0]
}

// serve runs the service until it is killed.
func (s *site) serve(v *service, done func(mirror.Result)) *service {
	s.ended.Go(func() { v.Run(v.ctx, 5*time.Second, done) })
	return v
}

// try is a single run in a process of its own.
func (s *site) try() mirror.Result {
	v := s.service()
	defer v.kill()
	return v.once()
}

// pull is a single run that must end as wanted. It returns the bytes that crossed the line.
func (s *site) pull(want mirror.Outcome) int64 {
	s.Helper()
	before := s.line.received.Load()
	if r := s.try(); r.Outcome != want || r.Err != nil {
		s.Fatalf("the set is %s, not %s: %v", r.Outcome, want, r.Err)
	}
	return s.line.received.Load() - before
}

func (s *site) ok(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *site) m() *state.Map { return staging.Newest(s.w.Ctx, s.user.Client) }

func (s *site) do(cmd state.Command) {
	s.Helper()
	_, err := s.user.WaitMap(s.w.Ctx, s.w.Propose(&cmd).Index)
	s.ok(err)
}

func (s *site) admin() *manage.Client { return s.w.Machine(0).Admin() }

func (s *site) status() manage.MirrorStatus {
	s.Helper()
	st, err := s.admin().GetMirror(s.w.Ctx, manage.MirrorRequest{Set: set})
	s.ok(err)
	return st
}

func (s *site) configure(name, key, value string) {
	s.do(state.Command{SetVDI: &state.SetVDI{Name: name, Settings: map[string]string{key: value}}})
}

// create makes a VDI of the set.
func (s *site) create(name string, size uint64) {
	s.w.Create(name, size)
	s.configure(name, state.MirrorSetting, set)
}

func (s *site) rename(name, to string) {
	s.do(state.Command{RenameVDI: &state.RenameVDI{Name: name, New: to}})
}

func (s *site) open(export string, readOnly bool) *world.Disk {
	s.Helper()
	s.m()
	d, err := s.w.TryOpenWith(s.user.Client, export, client.OpenOptions{ReadOnly: readOnly, Keys: s.keys})
	s.ok(err)
	return d
}

func (s *site) write(name string, at int64, data []byte) {
	s.Helper()
	d := s.open(name, false)
	_, err := d.WriteAt(data, at)
	s.ok(err)
	s.ok(d.Close())
}

func (s *site) contents(export string) []byte {
	s.Helper()
	d := s.open(export, true)
	b := make([]byte, d.Size())
	_, err := d.ReadAt(b, 0)
	s.ok(err)
	s.ok(d.Close())
	return b
}

// equal compares VDIs with those of the other site.
func (s *site) equal(names ...string) {
	s.Helper()
	for _, name := range names {
		if here, there := s.contents(name), s.other.contents(name); !bytes.Equal(here, there) {
			s.Fatalf("%s differs between the sites (%d and %d bytes)", name, len(here), len(there))
		}
	}
}

// tagged lists a VDI's snapshots whose tags begin with a prefix.
func (s *site) tagged(name, prefix string) (list []*state.VDI) {
	for _, v := range s.m().Snapshots(name) {
		if strings.HasPrefix(v.Tag, prefix) {
			list = append(list, v)
		}
	}
	return list
}

// noise cannot be compressed.
func noise(seed byte, n int) []byte {
	b := make([]byte, n)
	rand.NewChaCha8([32]byte{seed}).Read(b)
	return b
}
