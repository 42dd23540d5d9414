package state

// Check refuses a format that a cluster with so many storing nodes would refuse. A node asks before
// it founds a cluster, because it cannot undo that.
func (c *Format) Check(nodes int) error {
	p, err := c.pool()
	if err == nil {
		err = p.enoughNodes(nodes, c.Secure != nil)
	}
	if err != nil {
		return err
	}
	return nil
}

// pool is the first pool of the cluster.
func (c *Format) pool() (*Pool, *Error) {
	l := Layout{}.With(c.Copies, c.Code, "")
	p, err := newPool(0, l.Copies, c.MinCopies, c.PGs)
	if err != nil {
		return nil, err
	}
	p.Code = l.Code
	return p, asError(l.Check())
}

// enoughNodes lets the founder of a secure cluster begin alone. Writes wait for the others (R10).
func (p *Pool) enoughNodes(nodes int, founder bool) *Error {
	if founder && nodes == 0 {
		return refuse(Invalid, "a gateway cannot begin a secure cluster: format it on a node that stores")
	}
	if !founder && nodes < p.MinCopies {
		return refuse(Invalid, "%d copies with min-copies %d need at least %d nodes that store; there are %d", p.Copies, p.MinCopies, p.MinCopies, nodes)
	}
	return nil
}
