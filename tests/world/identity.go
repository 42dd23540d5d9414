package world

import (
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// ShareIdentity gives VDIs one identity, as a mirror set does that returns to its last round. They
// keep their data, and stay in the set "twins", of which this cluster is the primary site.
func (w *World) ShareIdentity(names ...string) {
	w.T.Helper()
	const set, peer = "twins", "elsewhere"
	for _, name := range names {
		w.Propose(&state.Command{SetVDI: &state.SetVDI{Name: name, Settings: map[string]string{state.MirrorSetting: set}}})
	}
	for _, cmd := range []*state.Command{{MirrorSnapshot: &state.MirrorSnapshot{Set: set, Peer: peer}}, {MirrorDemote: &state.MirrorDemote{Set: set}}} {
		index := w.Propose(cmd).Index
		w.Until(time.Minute, "the round", func() bool { m := w.Map(); return m.Index >= index && m.MirrorSet(set).Closing == 0 })
	}
	m := w.Map()
	s := m.MirrorSet(set)
	update := &state.MirrorUpdate{Set: set, Peer: peer, Version: s.Version, Round: s.Round, Taken: s.Taken, From: s.Round}
	for _, v := range m.Members(set) {
		update.VDIs = append(update.VDIs, state.MirrorVDI{ID: v.MirrorID, Name: v.Name, Origin: m.OriginOf(m.VDI(v.Parent))})
	}
	w.Propose(&state.Command{MirrorUpdate: update})
	w.Propose(&state.Command{MirrorPromote: &state.MirrorPromote{Set: set, Force: true}})
	w.Pass(time.Second)
	if m := w.Map(); m.Working(names[0]).Identity() != m.Working(names[1]).Identity() {
		w.T.Fatal("the VDIs have identities of their own")
	}
}
