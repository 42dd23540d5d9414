package libvirt

import (
	"context"
	"errors"
	"net"
)

// A handover looks up its host's name. The tests must ask no name server, and the first lookup must
// happen outside a bubble: package net then makes channels that all later lookups use.
func init() {
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return nil, errors.New("the tests have no name server")
	}}
	_, _ = net.LookupHost("first.invalid")
}
