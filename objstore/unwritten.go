package objstore

// MayHoldLayer is false if surely no object of the group has a table of this vid (rule 18). It does
// not access the drive.
func (g *Group) MayHoldLayer(vid Vid) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	u := g.usage[vid]
	return g.dropped || g.suspects > 0 || g.miscounted || u != nil && u.Objects != 0
}
