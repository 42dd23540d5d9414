package objstore

// BytesIn is one group's part of DataBytes, without its shards. held is false if the store does not
// have the group.
func (s *Store) BytesIn(id GroupID) (bytes int64, held bool) {
	g := s.groupIfAny(id)
	if g == nil {
		return 0, false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, u := range g.usage {
		bytes += (u.Present - u.Encoded) * BlockSize
	}
	return bytes, true
}
