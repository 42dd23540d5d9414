package state

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
)

// A snapshot is quiesced if its guest had frozen its file systems while it was taken. The code says
// "quiesce" for that, because "freeze" is the second step of every snapshot (R22). The rules Q1 to
// Q4 are in docs/design/quiesce.md.
//
//	CloseVDI.Quiesce           Quiesced           AdvanceQuiesce            FreezeVDI, AbortClose
//	────────────────▶ Asked ────────────▶ Ready ────────────────▶ Closing ───────────────────▶ Over
//	                    │                                            ▲                          │
//	                    └── AdvanceQuiesce: no hook, or no answer ───┘   Thawed, AdvanceQuiesce ▼
//
// The VDIs stay Working until the step Closing, since a guest has to write in order to freeze.

// GuestSetting is the key of the setting that names the guest of a VDI.
const GuestSetting = "guest"

// A hook gets the name as an argument, so it must not look like an option.
var guestName = lazyPattern(`^[A-Za-z0-9_][A-Za-z0-9_.+:@-]{0,127}$`)

func parseGuest(value string) (string, error) {
	if !guestName().MatchString(value) {
		return "", fmt.Errorf("a guest's name has up to 128 letters, digits and characters of _.+:@-, and begins with a letter or a digit: %.60q does not", value)
	}
	return value, nil
}

// QuiesceStep is how far a request has come.
type QuiesceStep uint8

const (
	QuiesceAsked   QuiesceStep = iota // the hook is to freeze the guest
	QuiesceReady                      // the guest is frozen
	QuiesceClosing                    // the snapshot is being taken
	QuiesceOver                       // the snapshot is complete or given up: the hook is to thaw
)

// Quiesce is a request for quiesced snapshots. Each of its working VDIs has a copy, which differs
// only in Snapshot. Other snapshots may be taken meanwhile: the request stays with the working VDI.
type Quiesce struct {
	ID     uint64      `json:"id"` // map index
	Guest  string      `json:"guest"`
	Tag    string      `json:"tag,omitempty"`
	ByRule bool        `json:"byRule,omitempty"`
	Step   QuiesceStep `json:"step,omitempty"`
	// ByTenant says that a tenant has asked.
	ByTenant bool `json:"byTenant,omitempty" level:"5"`
	// Sess is the session whose client runs the hook; 0: there is none, or it has ended.
	Sess uint64 `json:"sess,omitempty"`
	// Why says why the snapshots will not count as quiesced; "": they still may.
	Why      string `json:"why,omitempty"`
	Closing  uint64 `json:"closing,omitempty"`  // the snapshots' closing id
	Snapshot uint32 `json:"snapshot,omitempty"` // vid of this VDI's, once it is complete
}

// Unquiesced says that the last request for a quiesced snapshot of a VDI got an ordinary one.
type Unquiesced struct {
	Request uint64    `json:"request"`
	Time    time.Time `json:"time"`
	Why     string    `json:"why"`
	// Stuck is the session whose hook could not confirm the thaw; 0: none.
	Stuck uint64 `json:"stuck,omitempty"`
}

// OfferHook says that the client of a session can freeze guests (Session.Hook).
type OfferHook struct{ Sess uint64 }

// Quiesced says that the guest of a request is frozen.
type Quiesced struct{ Sess, Request uint64 }

// Thawed says that the hook of a request has ended, or should have.
type Thawed struct {
	Sess, Request uint64
	// Closing is the snapshot that the client saw complete before it let the guest thaw (Q3).
	Closing uint64 `json:",omitempty"`
	Why     string `json:",omitempty"` // what went wrong
	// Stuck says that the guest may still be frozen. Another report can take that back.
	Stuck bool `json:",omitempty"`
}

// AdvanceQuiesce is the leader's command to continue with a request, without waiting for its hook.
type AdvanceQuiesce struct {
	Request uint64
	From    QuiesceStep // Stale if the request has moved on
}

// Quiescing returns the working VDIs of a request.
func (m *Map) Quiescing(request uint64) (list []*VDI) {
	for _, v := range m.VDIs {
		if v.Quiesce != nil && v.Quiesce.ID == request {
			list = append(list, v)
		}
	}
	return list
}

// MayBeFrozen reports whether the guest of a working VDI may have been left frozen.
func (m *Map) MayBeFrozen(v *VDI) bool {
	return v.Unquiesced != nil && v.Unquiesced.Stuck != 0 && m.Session(v.Unquiesced.Stuck) != nil
}

// idle refuses a command that would rename, replace or delete a VDI while a snapshot of it is being
// taken. A request counts from its beginning, so that all its VDIs get their snapshots.
func (v *VDI) idle() *Error {
	switch {
	case v.Quiesce != nil:
		return v.Quiesce.busy()
	case v.State == Closing:
		return snapshotUnderWay("a", v.Name)
	}
	return nil
}

// busy is the refusal of a command that has to wait for the request.
func (q *Quiesce) busy() *Error { return blocked(BlockerQuiesce, "guest %s%s", q.Guest, textQuiescing) }

// byTenant is the value of VDI.ByTenant for the request's snapshot of v.
func (q *Quiesce) byTenant(v *VDI) bool { return q.ByTenant || q.ByRule && v.OwnRule }

// reserves reports whether the request is still to take a snapshot with this tag. q may be nil.
func (q *Quiesce) reserves(tag string) bool {
	return q != nil && q.Step < QuiesceClosing && tag != "" && tag == q.Tag
}

// requestQuiesce carries out CloseVDI.Quiesce. If no hook can freeze the guest, it begins the
// snapshots at once (Q2).
func (e *edit) requestQuiesce(c *CloseVDI) *Error {
	q := Quiesce{ID: e.index, Tag: c.Tag, ByRule: c.ByRule != 0, ByTenant: e.byTenant()}
	var all []*VDI
	for i, name := range append([]string{c.Name}, c.Also...) {
		v := e.m.Working(name)
		if v == nil {
			return refuse(Missing, textNoVDI)
		}
		guest := v.Settings[GuestSetting]
		q.Guest = cmp.Or(q.Guest, guest)
		switch {
		case guest == "":
			return refuse(Invalid, "%s has no setting guest, which names the guest to freeze", name)
		case guest != q.Guest:
			return refuse(Invalid, "%s belongs to guest %s and %s to %s: one snapshot freezes one guest", c.Name, q.Guest, name, guest)
		case q.ByRule && (i == 0 && v.Gen != c.ByRule || v.Settings[SnapshotsSetting] == ""):
			return refuse(Stale, "%s has another snapshot since, or no rule any more", name)
		}
		switch _, err := e.close(name, &CloseVDI{Tag: c.Tag}); {
		case err == nil:
			all = append(all, v)
		case !q.ByRule || err.Code == Busy: // a rule leaves out what can have no snapshot
			return err
		}
	}
	if len(all) == 0 {
		return refuse(Invalid, "no VDI of guest %s can have another snapshot", q.Guest)
	}
	// A guest is frozen by one hook at a time.
	if slices.ContainsFunc(e.m.VDIs, func(v *VDI) bool {
		return v.Quiesce != nil && (v.Quiesce.Guest == q.Guest || slices.Contains(all, v))
	}) {
		return q.busy()
	}
	q.Sess, q.Why = e.m.hookFor(all)
	e.res.Vid = all[0].Vid
	if q.Sess == 0 {
		e.closeFor(q, all)
		return nil
	}
	for _, v := range all {
		v = e.vdi(v.Vid)
		v.Quiesce = &q
		e.putVDI(v)
	}
	return nil
}

// hookFor returns the session whose client is to freeze the guest of some VDIs, or why there is
// none. VDIs without writers need neither.
func (m *Map) hookFor(all []*VDI) (sess uint64, why string) {
	for _, v := range all {
		writers := m.SessionsOf(v.Vid)
		switch {
		case v.Handover != nil:
			return 0, "the guest was migrating"
		case len(writers) > 1:
			return 0, "several clients write " + v.Name
		case len(writers) == 1 && writers[0].Hook:
			sess = cmp.Or(sess, writers[0].ID)
		case len(writers) == 1:
			why = cmp.Or(why, "its writer, "+writers[0].Owner+", has no freeze hook")
		}
	}
	if sess != 0 {
		why = ""
	}
	return sess, why
}

// closeFor begins the snapshots of a request. A VDI that can no longer have one, for instance
// because its family is full, leaves the request.
func (e *edit) closeFor(q Quiesce, all []*VDI) {
	q.Step, q.Closing = QuiesceClosing, e.index
	var closed []*VDI
	for _, was := range all {
		v, err := e.close(was.Name, &CloseVDI{Tag: q.Tag})
		if err != nil {
			v = e.vdi(was.Vid)
			v.Quiesce = nil
			e.putVDI(v)
			continue
		}
		v.ByRule, v.ByTenant, v.Quiesce = q.ByRule, q.byTenant(v), &q
		closed = append(closed, v)
	}
	e.closeTogether(closed)
}

// past returns the request of a VDI after the snapshot with this closing id has ended, and notes
// the request in that snapshot. snap is nil if it was given up. q may be nil.
func (q *Quiesce) past(closing uint64, snap *VDI) *Quiesce {
	if q == nil || q.Step != QuiesceClosing || q.Closing != closing {
		return q
	}
	next := *q
	if next.Step = QuiesceOver; snap != nil {
		next.Snapshot, snap.QuiesceID = snap.Vid, q.ID
	}
	return &next
}

func (e *edit) offerHook(c *OfferHook) *Error {
	s := e.m.Session(c.Sess)
	if s == nil {
		return refuse(Missing, "no session %d", c.Sess)
	}
	now := *s
	now.Hook = true
	e.m.Sessions = slices.Clone(e.m.Sessions)
	e.m.Sessions[slices.Index(e.m.Sessions, s)] = &now
	return nil
}

// hasHook reports whether a client has offered a hook in one of its sessions.
func (m *Map) hasHook(client string) bool {
	return slices.ContainsFunc(m.Sessions, func(s *Session) bool { return s.Hook && s.Client == client })
}

func (e *edit) quiesced(c *Quiesced) *Error {
	all := e.m.Quiescing(c.Request)
	if len(all) == 0 || c.Sess == 0 || all[0].Quiesce.Sess != c.Sess || all[0].Quiesce.Step != QuiesceAsked {
		return refuse(Stale, "request %d does not wait for session %d to freeze its guest", c.Request, c.Sess)
	}
	e.editQuiesce(all, func(_ *VDI, q *Quiesce) { q.Step = QuiesceReady })
	return nil
}

// editQuiesce changes copies of the VDIs of a request, and of the request.
func (e *edit) editQuiesce(all []*VDI, change func(*VDI, *Quiesce)) {
	for _, v := range all {
		v = e.vdi(v.Vid)
		v.Quiesce = new(*v.Quiesce)
		change(v, v.Quiesce)
		e.putVDI(v)
	}
}

func (e *edit) thawed(c *Thawed) *Error {
	if c.Sess == 0 {
		return refuse(Missing, "no session 0")
	}
	stuck := uint64(0)
	if c.Stuck {
		stuck = c.Sess
	}
	all := e.m.Quiescing(c.Request)
	if len(all) == 0 || all[0].Quiesce.Sess != c.Sess {
		e.correctStuck(c, stuck)
		return nil
	}
	e.editQuiesce(all, func(v *VDI, q *Quiesce) {
		q.Sess, q.Why = 0, cmp.Or(OneLine(c.Why), q.Why)
		if c.Stuck || q.Step != QuiesceOver || c.Closing != q.Closing {
			q.Why = cmp.Or(q.Why, "the guest was thawed before the snapshot was complete")
		}
		if q.Step == QuiesceOver {
			e.finish(v, q, q.Why == "", stuck)
		} else if c.Stuck {
			e.noteOutcome(v, q, stuck)
		}
	})
	return nil
}

// correctStuck takes a report that comes after its request has stopped waiting for it.
func (e *edit) correctStuck(c *Thawed, stuck uint64) {
	s := e.m.Session(c.Sess)
	for _, v := range e.old.VDIs {
		if u := v.Unquiesced; u != nil && (u.Stuck == c.Sess || u.Request == c.Request && s != nil && s.Vid == v.Vid) && u.Request <= c.Request {
			v = e.vdi(v.Vid)
			v.Unquiesced = new(*u)
			v.Unquiesced.Stuck = stuck
			e.putVDI(v)
		}
	}
}

// finish ends a request for one of its VDIs, which the caller puts.
func (e *edit) finish(v *VDI, q *Quiesce, quiesced bool, stuck uint64) {
	v.Quiesce = nil
	snap := e.m.VDI(q.Snapshot)
	taken := snap != nil && snap.QuiesceID == q.ID
	if taken && quiesced {
		snap = e.vdi(snap.Vid)
		snap.Quiesced = true
		e.putVDI(snap)
	}
	if taken || stuck != 0 {
		e.noteOutcome(v, q, stuck)
	}
}

// noteOutcome records on a VDI, which the caller puts, what became of a request. Only a quiesced
// snapshot shows that a guest whose thaw was in doubt runs again.
func (e *edit) noteOutcome(v *VDI, q *Quiesce, stuck uint64) {
	switch {
	case q.Why == "" || v.Settings[GuestSetting] != q.Guest:
		v.Unquiesced = nil
	case stuck != 0 || !e.m.MayBeFrozen(v):
		v.Unquiesced = &Unquiesced{Request: q.ID, Time: e.now, Why: q.Why, Stuck: stuck}
	}
}

func (e *edit) advanceQuiesce(c *AdvanceQuiesce) *Error {
	all := e.m.Quiescing(c.Request)
	if len(all) == 0 || all[0].Quiesce.Step != c.From || c.From == QuiesceClosing {
		return refuse(Stale, "request %d has moved on", c.Request)
	}
	q := *all[0].Quiesce
	silence := "the freeze hook did not answer in time"
	if e.m.Session(q.Sess) == nil {
		silence = "the session of the sheep-nbd with the freeze hook ended"
	}
	if c.From == QuiesceOver {
		e.editQuiesce(all, func(v *VDI, q *Quiesce) {
			if q.Sess != 0 {
				q.Why = cmp.Or(q.Why, silence)
			}
			e.finish(v, q, false, 0)
		})
		return nil
	}
	if i := slices.IndexFunc(all, func(v *VDI) bool { return v.State == Closing }); i >= 0 {
		return snapshotUnderWay("another", all[i].Name)
	}
	if c.From == QuiesceAsked {
		q.Why = cmp.Or(q.Why, silence)
	}
	e.closeFor(q, all)
	return nil
}

// lineBytesMax bounds a text that a program reports and the map keeps.
const lineBytesMax = 300

// OneLine returns a reported text as the map keeps it: short, and without control characters.
func OneLine(text string) string {
	if len(text) > lineBytesMax {
		text = text[:lineBytesMax-len("...")] + "..."
	}
	words := strings.FieldsFunc(strings.ToValidUTF8(text, ""), func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) })
	return strings.Join(words, " ")
}

// checkQuiesce refuses requests that Apply could not continue.
func (m *Map) checkQuiesce() error {
	for _, v := range m.VDIs {
		q := v.Quiesce
		if q == nil {
			continue
		}
		possible := v.State <= Closing && q.Step <= QuiesceOver && q.Snapshot != v.Vid
		if !possible || !guestName().MatchString(q.Guest) {
			return fmt.Errorf("VDI %06x has an invalid request to freeze guest %.60q", v.Vid, q.Guest)
		}
	}
	return nil
}
