package trust

import (
	"crypto/tls"
	"net"
	"slices"
	"time"
)

// apiCertificate returns the operator's certificate if it is valid for the name that an HTTP client
// has asked for; otherwise nil. Nodes and Sheepdog's own clients send neither a name nor HTTP's
// protocol id, so they always get the cluster's certificate.
func (m *Member) apiCertificate(hello *tls.ClientHelloInfo) *tls.Certificate {
	if m.cfg.APICertificate == nil {
		return nil
	}
	name := hello.ServerName
	if name == "" && slices.Contains(hello.SupportedProtos, protocolHTTP) { // the URL has an address
		name, _, _ = net.SplitHostPort(hello.Conn.LocalAddr().String())
	}
	if name == "" {
		return nil
	}
	if cert := m.cfg.APICertificate(); cert.Leaf.VerifyHostname(name) == nil {
		return cert
	}
	return nil
}

// APINotAfter is when the operator's certificate expires; zero: the node has none.
func (m *Member) APINotAfter() time.Time {
	if m.cfg.APICertificate == nil {
		return time.Time{}
	}
	return m.cfg.APICertificate().Leaf.NotAfter
}
