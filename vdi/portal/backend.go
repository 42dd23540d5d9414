package portal

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
	"github.com/sheepdog-go/sheepdog/cluster/audit"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/block"
	"github.com/sheepdog-go/sheepdog/internal/nvme"
)

var (
	errNotServing = errors.New("this node is not in service, so its cluster map may be old")
	errNotGranted = fmt.Errorf("this node offers the host no such subsystem: %w", fs.ErrPermission)
)

// backend is the Portal as package nvme sees it.
type backend struct{ *Portal }

// current returns the map, unless a host should try again (NV6).
func (b backend) current() (*state.Map, error) {
	if m := b.cfg.Node.Map(); b.Client() != nil && b.serves(m) {
		return m, nil
	}
	return nil, errNotServing
}

func (b backend) Lookup(subsystem, host string) (s nvme.Subsystem, err error) {
	m, err := b.current()
	if err != nil {
		return s, err
	}
	x, h := m.GrantOf(subsystem, host)
	if h == nil || h.Revoked || x.Slot(b.cfg.Node.Self().Node) < 0 {
		return s, errNotGranted
	}
	v := m.VDI(x.Vid)
	s = nvme.Subsystem{Size: v.Size, ReadOnly: v.State == state.Frozen, Physical4K: v.Physical4K, Slot: x.Slot(b.cfg.Node.Self().Node)}
	hex.Decode(s.UUID[:], []byte(strings.ReplaceAll(x.UUIDFor(h), "-", ""))) // the map has checked it
	b.mu.Lock()
	if e := b.exports[x.UUID]; e != nil && e.size != 0 {
		s.Size = min(s.Size, e.size)
	}
	b.mu.Unlock()
	if !h.NoAuth {
		s.Secrets, err = b.secretsOf(m, h)
	}
	return s, err
}

// secretName identifies a pair of secrets. Each is derived once, because Lookup is called for every
// controller and map.
type secretName struct {
	host string
	from state.HostSecret
}

// secretsOf returns the newest secrets of a host, and the old ones that still work.
func (b backend) secretsOf(m *state.Map, h *state.ExportHost) ([]nvme.Secrets, error) {
	if m.Trust == nil {
		return nil, errors.New("the host must authenticate, but the cluster is not secure")
	}
	newest, err := b.derive(secretName{h.NQN, m.SecretOf(h.NQN)})
	if err != nil {
		return nil, err
	}
	list := []nvme.Secrets{newest}
	for _, from := range h.Former {
		if from.Key == "" {
			break
		}
		if s, err := b.derive(secretName{h.NQN, from}); err == nil { // nodes forget very old keys
			list = append(list, s)
		}
	}
	return list, nil
}

// forgetSecrets drops the derived secrets that no grant accepts any more.
func (p *Portal) forgetSecrets(m *state.Map) {
	accepted := map[secretName]bool{}
	for _, x := range m.Exports {
		for _, h := range x.Hosts {
			accepted[secretName{h.NQN, m.SecretOf(h.NQN)}] = true
			for _, from := range h.Former {
				accepted[secretName{h.NQN, from}] = true
			}
		}
	}
	for name := range p.secrets.Range {
		if !accepted[name.(secretName)] {
			p.secrets.Delete(name)
		}
	}
}

func (b backend) derive(name secretName) (s nvme.Secrets, err error) {
	if known, ok := b.secrets.Load(name); ok {
		return known.(nvme.Secrets), nil
	}
	s.Version = name.from.Version()
	if s.Host, s.Target, err = b.cfg.HostKeys(name.from, name.host); err == nil {
		b.secrets.Store(name, s)
	}
	return s, err
}

func (b backend) Discover(host string) (paths []nvme.Path, err error) {
	m, err := b.current()
	if err != nil {
		return nil, err
	}
	for _, x := range m.Exports {
		h := x.Host(host)
		for _, id := range x.Portals {
			if n := m.Node(id); n != nil && h != nil && !h.Revoked {
				addr, _ := netip.ParseAddrPort(n.Portal) // the map has checked it
				paths = append(paths, nvme.Path{Subsystem: x.NQNFor(h), Addr: addr, Port: uint16(id)})
			}
		}
	}
	return paths, nil
}

func (b backend) Attach(c nvme.Controller) (nvme.Attachment, error) {
	defer b.poke()
	b.mu.Lock()
	defer b.mu.Unlock()
	m := b.cfg.Node.Map()
	x, h := m.GrantOf(c.Subsystem, c.Host)
	if h == nil {
		return nil, errNotGranted
	}
	e, standby := b.export(x.UUID), make(chan struct{})
	a := &attachment{e: e, subsystem: c.Subsystem, host: c.Host, inc: h.Inc, id: hex.EncodeToString(c.HostID[:]), secret: c.SecretsVersion,
		ready: make(chan *volume, 1), standby: standby, standBy: sync.OnceFunc(func() { close(standby) })}
	a.address, _, _ = net.SplitHostPort(c.Remote.String())
	if id := e.machineOf(h); id != "" && id != a.id { // NV11
		e.noteTwin(a, time.Now())
		return nil, errTwin
	}
	e.attached = append(e.attached, a)
	delete(e.ends, c.Host)
	if v := m.Working(m.VDI(x.Vid).Name); v != nil { // snapshots count with their VDI
		b.counters.Store(c.Subsystem, b.cfg.Traffic.Counter(v))
	}
	entry := audit.Entry{Kind: audit.Opened}
	if c.Authenticated {
		entry.User = c.Host
	}
	a.audit = sync.OnceFunc(func() { b.record(entry, c.Remote, c.Subsystem, c.Host) })
	return a, nil
}

func (p *Portal) refused(remote net.Addr, subsystem, host string, err error) {
	p.record(audit.Entry{Kind: audit.Refusal, Error: err.Error()}, remote, subsystem, host)
}

// record completes an entry of the audit log. A name that was not proved is only a detail.
func (p *Portal) record(e audit.Entry, remote net.Addr, subsystem, host string) {
	e.Action, e.Via, e.From, e.Detail = "connect", "nvme", remote.String(), host
	if e.User == "" {
		e.User = "nobody"
	}
	m := p.cfg.Node.Map()
	if x := m.ExportByNQN(subsystem); x != nil {
		e.VDIs = []string{m.VDI(x.Vid).Address()}
	}
	p.cfg.Record(e)
}

var trafficOps = [...]traffic.Op{
	block.Read: traffic.Read, block.Write: traffic.Write, block.Flush: traffic.Flush,
	block.Trim: traffic.Discard, block.Zero: traffic.Discard,
}

func (p *Portal) observe(subsystem string, op block.Op, length uint64, took time.Duration, failed bool) {
	if c, ok := p.counters.Load(subsystem); ok {
		c.(*traffic.Counter).Observe(trafficOps[op], length, took, failed)
	}
}

// attachment is one controller. Portal.mu guards secret, waiting and volume.
type attachment struct {
	e               *export
	subsystem, host string
	inc             uint64 // of the grant
	id, address     string // of the machine
	secret          uint64 // the version that it has proven

	standby chan struct{}
	standBy func()       // closes standby
	audit   func()       // records the connection, which waits for the drive
	waiting bool         // for a volume
	volume  *volume      // nil: it has none
	ready   chan *volume // from give to Acquire
}

func (a *attachment) Standby() <-chan struct{} { return a.standby }

func (a *attachment) Reauthenticated(version uint64) {
	p := a.e.p
	p.mu.Lock()
	a.secret = version
	p.mu.Unlock()
	p.poke()
}

func (a *attachment) give(s *session) {
	v := &volume{a: a, s: s}
	v.ctx, v.end = context.WithCancel(s.ctx)
	s.volumes.Add(1)
	a.waiting, a.volume = false, v
	a.ready <- v
}

func (a *attachment) Acquire(ctx context.Context) (nvme.Volume, error) {
	a.audit()
	p := a.e.p
	p.mu.Lock()
	a.waiting = true
	p.mu.Unlock()
	p.poke()
	select {
	case v := <-a.ready:
		return v, nil
	case <-ctx.Done():
	}
	p.mu.Lock()
	given := !a.waiting
	a.waiting = false
	p.mu.Unlock()
	if given {
		(<-a.ready).Close()
	}
	return nil, context.Cause(ctx)
}

func (a *attachment) Detach(shutDown bool) {
	p := a.e.p
	p.mu.Lock()
	a.e.attached = slices.DeleteFunc(a.e.attached, func(o *attachment) bool { return o == a })
	if _, h := p.cfg.Node.Map().GrantOf(a.subsystem, a.host); a.isOf(h) {
		a.e.noteEnd(a, shutDown)
	}
	if !slices.ContainsFunc(a.e.attached, func(o *attachment) bool { return o.subsystem == a.subsystem }) {
		p.counters.Delete(a.subsystem)
	}
	p.mu.Unlock()
	p.poke()
}
