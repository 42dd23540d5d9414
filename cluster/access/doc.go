// Package access decides what a caller may do in a secure cluster. Package trust says who the
// caller is, and [state.Access] is the table of users.
//
//	HTTP request ─▶ Gate.Require, by the route's Need ─┐
//	frame        ─▶ Gate.Frame, by its kind ───────────┼─▶ handler, or a refusal in the audit log
//	command      ─▶ Gate.Command, by its order ────────┤
//	NBD export   ─▶ Gate.Export, by its name ──────────┘
//
// Everything that no table names is for nodes alone. Each decision looks at the newest map, so a
// change of rights reaches open connections too. Frames of nodes, and of clusters that are not
// secure, do not pass the gate.
package access
