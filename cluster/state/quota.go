package state

import (
	"fmt"
	"math"
	"math/bits"
	"slices"
	"strconv"
	"strings"
)

// No counter is stored: what a tenant provisions is a function of the VDIs. So no rollback, restore
// or rescue can make it wrong.

// Quota bounds what a tenant's own commands may provision. A limit that is nil bounds nothing.
type Quota struct {
	Size      *uint64 `json:"size,omitempty" description:"bytes: the sum of the VDIs' sizes; absent: no limit"`
	VDIs      *uint64 `json:"vdis,omitempty" description:"absent: no limit"`
	Snapshots *uint64 `json:"snapshots,omitempty" description:"absent: no limit"`
	// Stored bounds what was measured, not what was provisioned (stored.go).
	Stored *uint64 `json:"stored,omitempty" level:"5" description:"bytes on all drives, with copies, snapshots and the trash; absent: no limit"`
}

// Use is what counts against a Quota.
type Use struct {
	Size      uint64 `json:"size" description:"bytes: the sum of the VDIs' sizes"`
	VDIs      uint64 `json:"vdis"`
	Snapshots uint64 `json:"snapshots"`
}

// The keys of a quota's limits.
const (
	SizeLimit      = "size"
	VDILimit       = "vdis"
	SnapshotsLimit = "snapshots"
)

// Figure is one limit of a quota, and what is in use of it.
type Figure struct {
	Key   string
	Limit *uint64
	Used  uint64
}

// Figures pairs the limits of what is provisioned with a use, always in the same order.
func (q Quota) Figures(u Use) [3]Figure {
	return [3]Figure{{SizeLimit, q.Size, u.Size}, {VDILimit, q.VDIs, u.VDIs}, {SnapshotsLimit, q.Snapshots, u.Snapshots}}
}

// Exceeded reports whether more is in use than the limit allows.
func (f Figure) Exceeded() bool { return f.Limit != nil && f.Used > *f.Limit }

// Near reports whether nine tenths of the limit are in use. A limit of 0 is near only if something
// is.
func (f Figure) Near() bool { return f.Limit != nil && f.Used > 0 && f.Used >= *f.Limit-*f.Limit/10 }

// Amount writes a number of what the figure counts, such as "1.5T" or "3 VDIs".
func (f Figure) Amount(n uint64) string {
	noun := "snapshot"
	switch f.Key {
	case SizeLimit, StoredLimit:
		return sizeText(n)
	case VDILimit:
		noun = "VDI"
	}
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprint(n, " ", noun)
}

// sizeText writes bytes as the command line takes them, with up to three decimals.
func sizeText(n uint64) string {
	power := min(max(bits.Len64(n)-1, 0)/10, 5)
	if power == 0 {
		return strconv.FormatUint(n, 10) + "B"
	}
	text := strconv.FormatFloat(float64(n)/float64(uint64(1)<<(10*power)), 'f', 3, 64)
	return strings.TrimSuffix(strings.TrimRight(text, "0"), ".") + "KMGTP"[power-1:power]
}

// String lists the limits that are set, for logs.
func (q Quota) String() string {
	var words []string
	for _, f := range q.Figures(Use{}) {
		if f.Limit != nil {
			words = append(words, f.Amount(*f.Limit))
		}
	}
	if q.Stored != nil {
		words = append(words, sizeText(*q.Stored)+" stored")
	}
	if words == nil {
		return "no limits"
	}
	return strings.Join(words, ", ")
}

func (q Quota) exceededBy(u Use) bool {
	figures := q.Figures(u)
	return slices.ContainsFunc(figures[:], Figure.Exceeded)
}

// change takes over the limits that are set in to, and removes those with these keys.
func (q *Quota) change(to Quota, unlimited []string, level int) *Error {
	own := map[string]**uint64{SizeLimit: &q.Size, VDILimit: &q.VDIs, SnapshotsLimit: &q.Snapshots}
	keys := "size, vdis and snapshots"
	if level >= 5 {
		own[StoredLimit], keys = &q.Stored, "stored, "+keys
	}
	for _, key := range unlimited {
		if own[key] == nil {
			return refuse(Invalid, "a quota has no limit %.40q: there are %s", key, keys)
		}
		*own[key] = nil
	}
	for _, f := range (TenantUse{Tenant: &Tenant{Quota: to}}).Figures() {
		switch {
		case f.Limit == nil, own[f.Key] == nil:
		case slices.Contains(unlimited, f.Key):
			return refuse(Invalid, "the limit %s cannot be set and removed at once", f.Key)
		case *f.Limit > countMax:
			return refuse(Invalid, "Invalid limit %d for %s: it is too large", *f.Limit, f.Key)
		default:
			*own[f.Key] = new(*f.Limit)
		}
	}
	return nil
}

// tally adds up VDIs. A name counts once, at the largest size of its VDI and its snapshots. Deleted
// VDIs can share a name with each other and with a living one, and then each of them counts. So a
// deletion never raises a figure, and one that frees nothing lowers none.
type tally struct {
	Use
	names map[string]nameTally
}

type nameTally struct {
	vdis, sum, largest uint64 // of those that are no snapshots
	snapshot           uint64 // the size of the largest
}

func (n nameTally) size() uint64 { return plus(n.sum, max(n.snapshot, n.largest)-n.largest) }

// plus saturates: 1,024 VDIs of the largest size overflow.
func plus(a, b uint64) uint64 { return a + min(b, math.MaxUint64-a) }

// forOperator reports whether a snapshot with this tag is one that an operator's rule, a backup or
// a mirror takes.
func forOperator(byTenant, byRule bool, tag string) bool {
	return !byTenant && (byRule || strings.HasPrefix(tag, MirrorTagPrefix) || strings.HasPrefix(tag, historyTagPrefix) ||
		strings.HasPrefix(tag, "backup-") && runTag().MatchString(tag))
}

// add counts v. From level 5 on, snapshots for the operator count only with their size, unless
// the tenant keeps them by a protection.
func (t *tally) add(name string, v *VDI, level int) {
	snapshot := func(byTenant, byRule bool, tag string) {
		if level < 5 || !forOperator(byTenant, byRule, tag) {
			t.Snapshots++
		}
	}
	if t.names == nil {
		t.names = map[string]nameTally{}
	}
	was, known := t.names[name]
	n := was
	if v.SnapID != 0 {
		n.snapshot = max(n.snapshot, v.Size)
		snapshot(v.ByTenant || v.OwnProtection, v.ByRule, v.Tag)
	} else {
		n.vdis, n.sum, n.largest = n.vdis+1, plus(n.sum, v.Size), max(n.largest, v.Size)
	}
	if !known || n.vdis > max(was.vdis, 1) {
		t.VDIs++
	}
	// A snapshot counts from its request on, because nothing may refuse its completion.
	if v.State == Closing {
		snapshot(v.ByTenant, v.ByRule, v.CloseTag)
	}
	if q := v.Quiesce; q != nil && q.Step < QuiesceClosing {
		snapshot(q.byTenant(v), q.ByRule, q.Tag)
	}
	t.Size, t.names[name] = plus(t.Size, n.size()-was.size()), n
}

// counts reports whether v counts against the quota of its name's tenant.
func (v *VDI) counts() bool { return v.State != Deleted || v.Held }

// UseOf returns what counts against a tenant's quota.
func (m *Map) UseOf(tenant string) Use {
	var t tally
	for _, v := range m.VDIs {
		if ownedBy(tenant, v.Name) && v.counts() {
			t.add(v.Name, v, m.Level())
		}
	}
	return t.Use
}

// TenantUse is what a tenant uses, and what it has in the trash.
type TenantUse struct {
	*Tenant
	Used, Trash Use
}

// Figures returns those of Quota.Figures, and then the stored bytes.
func (t TenantUse) Figures() []Figure {
	provisioned := t.Quota.Figures(t.Used)
	return append(provisioned[:], t.StoredFigure())
}

// TenantUses returns the use of all tenants, ordered by name, in one pass over the VDIs.
func (m *Map) TenantUses() []TenantUse {
	if len(m.Tenants) == 0 {
		return nil
	}
	used, trash := make([]tally, len(m.Tenants)), make([]tally, len(m.Tenants))
	add := func(to []tally, name string, v *VDI) {
		if i, ok := m.tenantAt(TenantOf(name)); ok {
			to[i].add(name, v, m.Level())
		}
	}
	for _, v := range m.VDIs {
		if v.counts() {
			add(used, v.Name, v)
		}
		if v.Trash != nil {
			add(trash, v.Trash.Home, v)
		}
	}
	list := make([]TenantUse, len(m.Tenants))
	for i, t := range m.Tenants {
		list[i] = TenantUse{t, used[i].Use, trash[i].Use}
	}
	return list
}

// checkQuota refuses a command that has raised a figure above its limit (T2). A tenant that is
// beyond a limit may still do what does not raise that figure.
func (e *edit) checkQuota(t *Tenant) *Error {
	after := e.m.UseOf(t.Name)
	if !t.Quota.exceededBy(after) {
		return nil
	}
	before := t.Quota.Figures(e.old.UseOf(t.Name))
	for i, f := range t.Quota.Figures(after) {
		if was := before[i].Used; f.Exceeded() && f.Used > was {
			return refuse(OverQuota, "tenant %s has a limit of %s and uses %s, so it cannot have %s more: delete some, or ask an operator for a larger quota",
				t.Name, f.Amount(*f.Limit), f.Amount(was), f.Amount(f.Used-was))
		}
	}
	return nil
}

// boundTrash purges a tenant's oldest items, if its command has added one with which the trash
// exceeds the quota (T3). The new item always stays: its user was told that it can be brought back.
func (e *edit) boundTrash(t *Tenant) {
	items := trashItems(e.m.trashed(func(in *Trash) bool { return ownedBy(t.Name, in.Home) }))
	isNew := func(it TrashItem) bool { return e.old.VDI(it.Last().Vid).Trash == nil }
	if !slices.ContainsFunc(items, isNew) {
		return
	}
	var kept tally
	for _, it := range slices.Backward(items) {
		for _, v := range it.VDIs {
			kept.add(v.Trash.Home, v, e.m.Level())
		}
		if !isNew(it) && t.Quota.exceededBy(kept.Use) {
			e.purge(it.VDIs)
		}
	}
}

// CrowdedOut predicts which items a deletion or a rollback pushes out of the trash of the tenant
// whose view m is, oldest first.
func (m *Map) CrowdedOut(c Command) []TrashItem {
	c.By, c.Tenant = m.Access.Viewer, m.ViewerTenant()
	next, _ := m.Apply(m.Index+1, &c)
	kept := map[uint64]bool{}
	for _, it := range next.Trash() {
		kept[it.ID] = true
	}
	for _, r := range c.rollbacks() {
		if back := m.LastRollback(r.Name); r.Undo && back != nil { // it leaves the trash, but is not purged
			kept[back.Trash.ID] = true
		}
	}
	if !kept[next.Index] && c.GroupRollback == nil { // only a new item needs room
		return nil
	}
	return slices.DeleteFunc(m.Trash(), func(it TrashItem) bool { return kept[it.ID] })
}
