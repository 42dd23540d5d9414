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
	"time"
)

// resolveTimeout bounds one question to the system's resolver.
const resolveTimeout = 5 * time.Second

// Resolve says which addresses a host has: an address has itself, a name what it stands for at this
// moment, IPv4 first, as package net has it. Every name that a node listens on, or finds others by,
// is resolved here.
func Resolve(ctx context.Context, host string) ([]netip.Addr, error) {
	host = strings.Trim(host, "[]")
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip.Unmap()}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	found, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err == nil && len(found) == 0 {
		err = &net.DNSError{Err: "it has none", Name: host, IsNotFound: true}
	}
	if err != nil {
		return nil, fmt.Errorf("resolve %q: %w", host, err)
	}
	var list []netip.Addr
	for _, ip := range found {
		if ip = ip.Unmap(); !slices.Contains(list, ip) {
			list = append(list, ip)
		}
	}
	slices.SortStableFunc(list, func(a, b netip.Addr) int { return cmp.Compare(a.BitLen(), b.BitLen()) })
	return list, nil
}

// Unanswered says that a name was not resolved because nobody answered: while a machine boots, say.
// Another try may succeed.
func Unanswered(err error) bool {
	var dns *net.DNSError
	return errors.As(err, &dns) && !dns.IsNotFound
}
