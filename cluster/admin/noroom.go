package admin

// noRoomOf is what the nodes say that answered.
func noRoomOf(nodes []Node) (list []NoRoom) {
	for i := range nodes {
		if self := nodes[i].Self; self != nil && self.NoRoom != nil {
			r := *self.NoRoom
			r.Node = nodes[i].Addr()
			list = append(list, r)
		}
	}
	return list
}
