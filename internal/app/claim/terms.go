package claim

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Terms say what a claim is on: one VDI, in one generation.
type Terms struct {
	Cluster  string `json:"cluster"`
	Index    uint64 `json:"index"` // of a map that has these terms; older ones say nothing
	Name     string `json:"name"`  // NAME or NAME:SNAPSHOT, as it was seen last
	Identity uint64 `json:"identity"`
	Disk     uint64 `json:"disk"` // state.VDI.Disk, by which a server follows it
	ReadOnly bool   `json:"readOnly,omitempty"`
	Shared   bool   `json:"shared,omitempty"`
	// Gen is the newest generation that is known to be the guest's. It is 0 for a reader, and for
	// the target of a migration until that has taken the VDI over.
	Gen      uint64 `json:"gen,omitempty"`
	Handover uint64 `json:"handover,omitempty"` // of such a target: state.Handover.Began
	// Clients are the last cluster clients that were asked to open the VDI for the guest.
	Clients []string `json:"clients"`
	// Trace is missing from the records of releases before 0.10.
	Trace state.Trace `json:"trace,omitzero"`

	ticket string // Config.Ticket
}

// clientsMax bounds Terms.Clients. Only the last two can have a request for a session under way.
const clientsMax = 4

// termsOf describes a disk that a client has just opened.
func termsOf(c *client.Client, d *client.Disk) Terms {
	gen, m := d.Generation(), c.Map()
	t := Terms{Cluster: m.Cluster, Index: m.Index, Name: d.Name(), Identity: d.Identity(), ReadOnly: d.ReadOnly(), Gen: gen,
		Clients: []string{c.ID()}, Trace: d.Ref().Trace}
	if v := t.Find(m); v != nil {
		if t.Disk, t.Shared = v.Disk, v.Shared; t.heir() && v.Handover != nil {
			t.Handover = v.Handover.Began
		}
	}
	return t
}

func (t Terms) heir() bool { return !t.ReadOnly && t.Gen == 0 }

// arrivesWriting says that the guest is the target of a migration, and writes the VDI (G6).
func (t Terms) arrivesWriting(m *state.Map) bool {
	v := t.Find(m)
	return t.heir() && v != nil && v.Handover != nil && !v.Handover.ReadOnly
}

// through returns the terms for a client that is about to open the VDI.
func (t Terms) through(client string) Terms {
	others := slices.DeleteFunc(slices.Clone(t.Clients), func(c string) bool { return c == client })
	t.Clients = append(others[max(0, len(others)+1-clientsMax):], client)
	return t
}

// Find returns the VDI, whatever its name is by now, or nil if it is gone.
func (t Terms) Find(m *state.Map) *state.VDI { return m.Find(t.ref()) }

func (t Terms) ref() state.Ref { return state.Ref{Name: t.Name, Identity: t.Identity, Trace: t.Trace} }

// loss says why a guest can never have its VDI again.
type loss string

func (l loss) Error() string { return string(l) }

// migrated is the loss of a migration's source, which is about to end.
const migrated loss = "the VDI was handed over to another host"

// displaced is the loss of a tool that has changed nothing (G9).
const displaced loss = "the VDI's earlier writer has returned"

var errBehind = errors.New("the cluster map is older than the claim")

// follow returns the terms as a map has them. Its error is a loss if the map shows that the guest
// would not find the disk that it left (G2).
func (t Terms) follow(m *state.Map) (Terms, error) {
	if state.BaseIdentity(m.Cluster) != state.BaseIdentity(t.Cluster) {
		return t, fmt.Errorf("the guest has a VDI of another cluster, %s: %w", t.Cluster, fs.ErrPermission)
	}
	if m.Cluster == t.Cluster && m.Index < t.Index { // a rescued cluster may count from an older map
		return t, errBehind
	}
	v := t.Find(m)
	if v == nil {
		return t, loss("the VDI was deleted, rolled back or replaced")
	}
	ours, gen := slices.Contains(t.Clients, v.SessFor), t.Gen
	isTicket := func(a state.Attribute) bool { return string(a.Value) == t.ticket }
	switch {
	case t.ReadOnly:
	case t.ticket != "" && !slices.ContainsFunc(v.Attributes, isTicket):
		return t, loss("its ticket was withdrawn")
	case t.heir() && ours && (v.Handover == nil || v.Handover.Began != t.Handover): // it has taken the VDI over
		gen = v.SessGen
	case t.heir():
		if v.Handover == nil || v.Handover.Began != t.Handover {
			return t, loss("the VDI is no longer being handed over to this guest")
		}
	case v.Continues(t.Gen), v.SessGen == t.Gen+1 && ours: // the latter is for a grant from below level 6
		gen = v.SessGen
	case v.MayReturn(t.Gen): // G9
	case v.Tenure.Given == t.Gen:
		return t, migrated
	case v.Tenure.Returned != 0 && v.Tenure.Returned < t.Gen:
		return t, displaced
	default:
		return t, loss(fmt.Sprintf("the VDI was unlocked, or opened by another client (generation %d, the guest's is %d)", v.SessGen, t.Gen))
	}
	if gen != t.Gen || v.Address() != t.Name {
		t.Cluster, t.Index, t.Gen, t.Name = m.Cluster, m.Index, gen, v.Address()
	}
	if t.Trace.Vid == 0 || t.Trace.MirrorID != v.MirrorID { // not for each snapshot: the record is saved
		t.Trace = v.Trace()
	}
	return t, nil
}

// LostIn says whether a map shows that the guest can never have its VDI again.
func (t Terms) LostIn(m *state.Map) bool {
	_, err := t.follow(m)
	return errors.As(err, new(loss))
}

// disinherited says that another client writes the VDI that the guest was to take over. An heir's
// session only reads, so the cluster does not end it.
func (t Terms) disinherited(m *state.Map) bool {
	v := t.Find(m)
	return t.heir() && v != nil && m.WriterOf(v.Vid) != nil && t.LostIn(m)
}

// options open the VDI only if it is exactly as the terms say.
func (t Terms) options(g Guest, keys client.Keys) client.OpenOptions {
	return client.OpenOptions{Identity: t.Identity, ReadOnly: t.ReadOnly, Resume: t.Gen, Heir: t.heir(), Keys: keys,
		Guest: g.Label, Tentative: g.program().IsTool()}
}

// blocks says that a session of an earlier server would keep the next one out.
func (t Terms) blocks(m *state.Map, s *state.Session) bool {
	switch v := t.Find(m); {
	case v == nil || s.Vid != v.Vid || t.ReadOnly:
		return false
	case t.heir() || t.Shared:
		return slices.Contains(t.Clients, s.Client)
	}
	return !s.Read && s.Gen == t.Gen
}
