// Package trust says who is at the other end of a connection, and encrypts what goes over it.
// docs/design/trust.md has the reasons. What an identity may do is not decided here.
//
// A [Member] is a node's part, and a [Dialer] is a client's. Both are a wire.Network. Both judge by
// state.Trust, the agreed list of the nodes' public keys.
//
//	authority.go  the certificate authority, and what its certificates say
//	identity.go   the verdict on a certificate
//	local.go      whether a caller on this machine is root; sockdiag.go: who owns a TCP socket
//	container.go  whether a process or a socket belongs to a container
//	ownnode.go    whether the listener on the port of this machine's node is that node
//	member.go     what a node keeps: its key, the authority's key, the cluster's secrets
//	saved.go      checking saved keys that have no checksum
//	stopped.go    root's use of a stopped node's keys
//	gate.go       a node's connections, in and out; localsocket.go: those from its own machine
//	conns.go      open connections, which end when their identity does
//	exchange.go   the protocol by which nodes get secrets, and root gets a certificate
//	join.go       join tokens
//	upkeep.go     renewal, catching up, and new secrets
//	steps.go      founding an authority, and the switch-over of an open cluster
//	rotate.go     replacing the authority
//	clients.go    NBD clients: their certificates, and the port on loopback
//	hosts.go      the secrets of NVMe hosts
//	apicert.go    the operator's certificate for HTTP clients
//	dialer.go     a client's connections
//	follow.go     how a client follows a rotation
//
// Goroutines: the node runs Member.Run. An exchange is served by the goroutine that accepted it.
package trust
