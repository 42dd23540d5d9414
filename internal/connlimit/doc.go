// Package connlimit keeps clients from using up a node's open files and memory.
//
// One [Table] covers all ports of a node. Each accepted connection gets an [Entry]:
//
//	accept ─▶ handshake ─Admit─┬─▶ client: counted in the account of its user
//	                           └─▶ another node: forgotten
//
// A connection is in its handshake until its server knows who has connected. The number of those is
// bounded, and one more closes another, normally from the address that has the most. So a flood
// from one address keeps no other address out.
//
// An account may hold as many connections as are still free. One user therefore gets half of them
// at most, and whatever it does, some remain for the next. A reserve is left to operators. The
// memory of requests is shared by the same rule.
//
// Connections are not wrapped, because the data paths need bare sockets. The table finds out by
// itself which ones were closed, so no server can leak a count. It starts no goroutine.
//
// A nil Table has nil entries and nil accounts, and limits nothing.
package connlimit
