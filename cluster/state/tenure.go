package state

import (
	"cmp"
	"fmt"
)

// Tools open a VDI for writing and only read it. From level 7 on, such an open costs no
// earlier writer its right to continue (G9).
//
//	          OpenSess.Tentative
//	settled ─────────────────────▶ tentative ◀─┐ another tentative open, or a
//	   ▲                             │  └──────┘ tentative generation is resumed
//	   └─────────────────────────────┘
//	     ConfirmSess, any other open, a fence: no earlier generation can return
//	     the last writer returns: no other generation can

// Tenure relates a VDI's newest sessions to earlier ones. Its numbers are generations.
type Tenure struct {
	// Kept is the last one that may have changed the VDI, while all later ones are tentative.
	Kept uint64 `json:"kept,omitempty"`
	// Began is where the last writer's sessions began, if tentative ones have interrupted them.
	Began uint64 `json:"began,omitempty"`
	// Returned is the one that VDI.SessFirst has resumed across tentative ones.
	Returned uint64 `json:"returned,omitempty"`
	// Given is the one from which the target of a migration has taken the VDI over.
	Given uint64 `json:"given,omitempty"`
	// Guest is Session.Guest of the newest generation. It outlasts that session, but not a fence.
	Guest string `json:"guest,omitempty"`
	// KeptGuest is the same for Kept.
	KeptGuest string `json:"keptGuest,omitempty"`
}

// Tentative says that the newest session must be confirmed before it changes the VDI.
func (v *VDI) Tentative() bool { return v.Tenure.Kept != 0 }

// MayReturn says that others have opened the VDI after a generation, but none has changed it.
func (v *VDI) MayReturn(gen uint64) bool {
	return v.Tentative() && v.Tenure.Kept <= gen && gen < cmp.Or(v.SessFirst, v.SessGen) && gen != v.Tenure.Returned
}

// Displacer is the session for whose end a generation must wait before it returns, or nil. That one
// has returned from an earlier generation. Without the wait, idle guests would take turns.
func (m *Map) Displacer(v *VDI, gen uint64) *Session {
	if v.MayReturn(gen) && v.Tenure.Returned != 0 && gen > v.Tenure.Returned {
		return m.WriterOf(v.Vid)
	}
	return nil
}

// LastWriter is Session.Guest of the writer that the VDI's stamp names, if that is known.
func (v *VDI) LastWriter() string {
	if v.Tentative() {
		return v.Tenure.KeptGuest
	}
	return v.Tenure.Guest
}

func (v *VDI) writerBegan() uint64 { return cmp.Or(v.Tenure.Began, v.SessFirst, v.SessGen) }

// Stamp names the last writer of a working VDI. It stays the same while that one writes or resumes.
// It changes when another client changes the VDI, and when the VDI is unlocked or replaced. Below
// level 7 every other open for writing changes it too. The writers of a shared VDI count as one.
func (m *Map) Stamp(v *VDI) string {
	return fmt.Sprintf("%.8s-%d-%d", BaseIdentity(m.Cluster), v.Identity(), v.writerBegan())
}

// opensTentatively says that an open leaves earlier writers their rights. A new VDI has none.
func (v *VDI) opensTentatively(c *OpenSess) bool {
	return c.Tentative && c.Resumes == 0 && !c.Take && !v.Shared && v.SessGen != 0
}

// raiseFor gives v, which is a copy, the generation of a new session.
func (e *edit) raiseFor(v *VDI, c *OpenSess) {
	var next Tenure
	var first uint64
	switch {
	case v.MayReturn(c.Resumes):
		next = Tenure{Began: v.Tenure.Began, Returned: c.Resumes}
		if c.Resumes != v.Tenure.Kept { // it is still tentative
			next.Kept, next.KeptGuest = v.Tenure.Kept, v.Tenure.KeptGuest
		}
	case c.Resumes != 0:
		next, first = v.Tenure, cmp.Or(v.SessFirst, c.Resumes)
	case v.opensTentatively(c):
		next = Tenure{Kept: cmp.Or(v.Tenure.Kept, v.SessGen), KeptGuest: v.LastWriter(), Began: v.writerBegan()}
	case c.Take && e.m.AtLevel(7):
		next.Given = v.SessGen
	}
	if e.m.AtLevel(7) {
		next.Guest = c.Guest
	}
	v.SessGen, v.SessFirst, v.Tenure = v.SessGen+1, first, next
}

// ConfirmSess makes a tentative session the VDI's writer. Its client proposes that before the first
// change, or when a guest joins the session.
type ConfirmSess struct{ Sess uint64 }

func (e *edit) confirmSess(c *ConfirmSess) *Error {
	s := e.m.Session(c.Sess)
	if s == nil || s.Read {
		return refuse(Missing, "no session %d that may write", c.Sess)
	}
	if !e.m.VDI(s.Vid).Tentative() {
		return nil
	}
	v := e.vdi(s.Vid)
	v.Tenure = Tenure{Guest: v.Tenure.Guest}
	e.putVDI(v)
	if v.Handover != nil && v.Handover.Bypassed != 0 {
		e.endHandover(v.Vid)
	}
	return nil
}
