package client

// reconnectHook is a Disk whose user wants to know when it should be opened anew
// (state.VDI.Reconnect).
type reconnectHook struct {
	since uint64 // index of the map that the session went by when the Disk was opened
	tell  func()
}

// OnReconnect has f called, once and soon, when users of the VDI shall open it anew, since it was
// resized. nil: nobody is told. Size is no older than that if it is asked afterwards. f must not
// block.
func (d *Disk) OnReconnect(f func()) {
	s := d.s
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.onReconnect, d)
	if f == nil {
		return
	}
	if s.onReconnect == nil {
		s.onReconnect = make(map[*Disk]reconnectHook)
	}
	s.onReconnect[d] = reconnectHook{s.ident.Load().index, f}
}

// tellReconnect tells the users of those Disks that were opened before a map index.
func (s *session) tellReconnect(before uint64) {
	if before == 0 {
		return
	}
	var tell []func()
	s.mu.Lock()
	for d, a := range s.onReconnect {
		if a.since < before {
			tell = append(tell, a.tell)
			delete(s.onReconnect, d)
		}
	}
	s.mu.Unlock()
	for _, f := range tell {
		f()
	}
}
