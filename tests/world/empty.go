package world

// Empty removes all files from one drive of a stopped machine, as if a new one were mounted there.
func (m *Machine) Empty(dir string) {
	m.w.T.Helper()
	fsys := m.FS().Clone() // which no Disturb reaches
	if err := removeAllIn(fsys, dir); err != nil {
		m.w.T.Errorf("empty %s on %s: %v", dir, m.Host, err)
	}
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	m.use(fsys.Clone())
}
