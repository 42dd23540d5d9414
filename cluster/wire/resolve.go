package wire

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
)

// A process remembers the last addresses of each name, and uses them while the name servers are
// slow or gone. A lookup outlives its caller, so a caller that repeats short attempts finds the
// result. docs/design/networks.md has the rules.

const (
	// lookupMax bounds a lookup. The system's resolver gives each name server 5 s.
	lookupMax = 30 * time.Second
	// lookupPatience is how long Resolve prefers a lookup to the addresses that it remembers.
	lookupPatience = 250 * time.Millisecond
	// freshPatience is the same for ResolveFresh. It outlasts two dead name servers.
	freshPatience = 12 * time.Second
)

// names is what this process remembers.
var names = newNameTable(func(ctx context.Context, host string) ([]netip.Addr, error) {
	return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
})

type nameTable struct {
	ask func(ctx context.Context, host string) ([]netip.Addr, error)

	mu    sync.Mutex // guards hosts and its values
	hosts map[string]*name
}

func newNameTable(ask func(context.Context, string) ([]netip.Addr, error)) *nameTable {
	return &nameTable{ask: ask, hosts: map[string]*name{}}
}

type name struct {
	addrs    []netip.Addr // never changed in place
	own      bool         // addrs are from a lookup of this process, and not from Remember
	slow     bool         // the last lookup took longer than lookupPatience
	answered netip.Addr   // where a dial last found a sign of life
	lookup   *lookup      // nil: none is running
}

// lookup is one question to the system's resolver, which all callers share.
type lookup struct {
	began time.Time
	done  chan struct{}
	err   error // set before done is closed
}

// unfinished is the error of a caller that gave up before the lookup ended.
type unfinished struct {
	error
	lookup *lookup
}

func (e unfinished) Unwrap() error { return e.error }

// Resolve says which addresses a host has, IPv4 first. An address has itself. If the lookup of a
// name is slow or fails, Resolve returns the addresses that the name had before.
func Resolve(ctx context.Context, host string) ([]netip.Addr, error) {
	return names.resolve(ctx, host, lookupPatience)
}

// ResolveFresh is Resolve for a caller that would rather wait than use an old address.
func ResolveFresh(ctx context.Context, host string) ([]netip.Addr, error) {
	return names.resolve(ctx, host, freshPatience)
}

// Unanswered says that a name was not resolved because nobody answered: while a machine boots, say.
// Another try may succeed.
func Unanswered(err error) bool {
	var dns *net.DNSError
	return errors.As(err, &dns) && !dns.IsNotFound
}

// NameOf returns the host of host:port if that is a name, and "" if it is an IP address.
func NameOf(addr string) string {
	host, _, _ := net.SplitHostPort(addr)
	if _, err := netip.ParseAddr(host); err == nil {
		return ""
	}
	return host
}

// entry holds mu.
func (t *nameTable) entry(host string) *name {
	if t.hosts[host] == nil {
		t.hosts[host] = new(name)
	}
	return t.hosts[host]
}

func (t *nameTable) resolve(ctx context.Context, host string, patience time.Duration) ([]netip.Addr, error) {
	host = strings.Trim(host, "[]")
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip.Unmap()}, nil
	}
	t.mu.Lock()
	n := t.entry(host)
	if n.lookup == nil {
		n.lookup = &lookup{began: time.Now(), done: make(chan struct{})}
		go t.look(host, n, n.lookup)
	}
	l := n.lookup
	if n.slow {
		patience = 0
	}
	var enough <-chan time.Time
	if len(n.addrs) > 0 {
		enough = time.After(time.Until(l.began.Add(patience)))
	}
	t.mu.Unlock()

	var err error = unfinished{&net.DNSError{Err: "no name server has answered yet", Name: host, IsTimeout: true}, l}
	select {
	case <-l.done:
		err = l.err
	case <-enough:
	case <-ctx.Done():
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(n.addrs) == 0 {
		return nil, fmt.Errorf("resolve %q: %w", host, err)
	}
	return slices.Clone(n.addrs), nil
}

// look keeps the old addresses after any failure. While the site's own name server is away, another
// one may well answer that there is no such name.
func (t *nameTable) look(host string, n *name, l *lookup) {
	defer close(l.done)
	ctx, cancel := context.WithTimeout(context.Background(), lookupMax)
	defer cancel()
	found, err := t.ask(ctx, host)
	if err == nil && len(found) == 0 {
		err = &net.DNSError{Err: "it has none", Name: host, IsNotFound: true}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	l.err, n.lookup, n.slow = err, nil, time.Since(l.began) > lookupPatience
	if err == nil {
		n.addrs, n.own = ordered(found), true
	}
}

// ordered puts IPv4 first, as package net does, and drops duplicates and zero values.
func ordered(addrs []netip.Addr) (list []netip.Addr) {
	for _, ip := range addrs {
		ip = ip.Unmap()
		if ip.IsValid() && !slices.Contains(list, ip) {
			list = append(list, ip)
		}
	}
	slices.SortStableFunc(list, func(a, b netip.Addr) int { return cmp.Compare(a.BitLen(), b.BitLen()) })
	return list
}

// FlagNames in a KindWho asks for the Names of the cluster's nodes. Release 0.11 ignores it, and
// answers with a Who, which decodes as no names.
const FlagNames = 1

// Names are host names with their last addresses, as one process passes them on to another.
type Names struct {
	Hosts map[string][]netip.Addr `json:"hosts,omitempty"`
}

// Remembered returns the last addresses of all names that this process knows, sorted.
func Remembered() Names {
	names.mu.Lock()
	defer names.mu.Unlock()
	all := Names{Hosts: map[string][]netip.Addr{}}
	for host, n := range names.hosts {
		if len(n.addrs) > 0 {
			all.Hosts[host] = slices.SortedFunc(slices.Values(n.addrs), netip.Addr.Compare)
		}
	}
	return all
}

// Remember takes addresses that another process has found. Those of this process's own lookups
// prevail, since a name may stand for other addresses here.
func Remember(found Names) {
	names.mu.Lock()
	defer names.mu.Unlock()
	for host, addrs := range found.Hosts {
		n, addrs := names.entry(host), ordered(addrs)
		if !n.own && len(addrs) > 0 {
			n.addrs = addrs
		}
	}
}

// Machines returns an address (host:port) for each machine behind a name that was resolved before.
// It returns nil unless there are several. One IPv4 and one IPv6 address count as one machine.
func Machines(addr string) (list []string) {
	host, port, _ := net.SplitHostPort(addr)
	names.mu.Lock()
	defer names.mu.Unlock()
	if n := names.hosts[host]; n != nil {
		for _, ip := range n.addrs {
			if ip.Is4() == n.addrs[0].Is4() {
				list = append(list, net.JoinHostPort(ip.String(), port))
			}
		}
	}
	if len(list) < 2 {
		return nil
	}
	return list
}
