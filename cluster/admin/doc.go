// Package admin is a node's administration: HTTP and JSON on the node's own port, beside frames and
// raft.
//
// Each area has a table of routes, and Server.routes joins them. A running node lists all routes at
// /v1.
//
// An error is a JSON object {"code", "error"} with a fitting HTTP status; Client turns it back into
// an error that wraps fs.ErrExist, fs.ErrNotExist and so on. Programs need only map and propose
// to manage VDIs; the routes in routes_vdi.go wrap these two for people and scripts.
//
// Requests that a browser sends for a foreign page are refused. In a secure cluster each route
// needs a role, which guard.go checks. In any other, whoever reaches the port may do everything.
//
// Goroutines: one that accepts, until the node's port is closed. Those of package monitor and the
// sampler of traffic, from Server.Serve until Shutdown. One for each request, of net/http, and one
// for each other node that a request asks.
package admin
