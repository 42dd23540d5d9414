package simulation

// split cuts the network between two groups of nodes, in both directions or in one. Some clients
// are on one side, and the others reach both.
func (d *driver) split() {
	var sides [2][]string
	list := d.present()
	for n, i := range d.r.Perm(len(list)) {
		side := n % 2
		if n >= 4 {
			side = d.r.IntN(2)
		}
		sides[side] = append(sides[side], list[i].Host)
	}
	for range 3 {
		if host, side := d.client(), d.r.IntN(2); host != "" {
			sides[side] = append(sides[side], host)
		}
	}
	both := d.r.IntN(3) > 0
	d.w.event("cut %v to %v, both ways: %v", sides[0], sides[1], both)
	each := func(f func(from, to string)) {
		for _, a := range sides[0] {
			for _, b := range sides[1] {
				if f(a, b); both {
					f(b, a)
				}
			}
		}
	}
	each(d.w.Net.Cut)
	d.undo = append(d.undo, func() { d.w.event("heal %v to %v", sides[0], sides[1]); each(d.w.Net.Heal) })
}
