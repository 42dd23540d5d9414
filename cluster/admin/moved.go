package admin

// movedFrom is the address that the other nodes of a secure cluster have for this node, if it now
// has another and has met none of them; otherwise "".
func (s *Server) movedFrom() string {
	if s.can.Trust == nil || s.can.Trust.Trust() == nil {
		return ""
	}
	known, met := s.can.Trust.Trust().Key(s.node.UUID()), s.node.Met()
	if known != nil && len(met) == 1 && met[0].Addr != known.Addr {
		return known.Addr
	}
	return ""
}

// afterMove corrects the advice of a node that has a new address and finds no quorum. The nodes of
// a secure cluster run without --join, and look for each other only at their old addresses.
func (f *facts) afterMove(d diagnosis) diagnosis {
	if f.movedFrom != "" && (d.Condition == Joining || d.Condition == NoMajority) {
		d.text += "; this node has moved from " + f.movedFrom
		d.next = "if the other nodes have moved too, restart each with --join and the new hosts of the others; otherwise " + d.next
	}
	return d
}
