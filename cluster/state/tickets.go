package state

import "slices"

// An orchestrator that moves a VDI away from a machine must fence that machine alone, whether it
// has a session at that moment or not. An unlock would also fence the other writers of a shared
// VDI. So the orchestrator stores a ticket for each machine as an attribute, and the machine's
// client presents it with every open. Removing the attribute ends the session permanently.
//
// Late writes need no new generation: those to a shared VDI name their session (R15), and the next
// writer of any other VDI raises the generation itself (R14).

// honours reports whether a client with this ticket may write the VDI. A client needs none.
func (v *VDI) honours(ticket string) bool {
	return ticket == "" || slices.ContainsFunc(v.Attributes, func(a Attribute) bool { return string(a.Value) == ticket })
}

// withdrawTickets ends the sessions whose tickets the VDI no longer has.
func (e *edit) withdrawTickets(v *VDI) {
	e.releaseSessions(func(s *Session) bool { return s.Vid == v.Vid && !v.honours(s.Ticket) })
}
