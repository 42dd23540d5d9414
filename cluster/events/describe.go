package events

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// description collects the entries of one command.
type description struct {
	before, after *state.Map
	common        Entry
	routine       bool
	list          []Entry
}

// Describe returns the entries of a command that succeeded, and led from one map to the next.
func Describe(before, after *state.Map, c *state.Command) []Entry {
	kind, _ := c.Kind()
	d := description{before: before, after: after, common: Entry{Time: c.Time.UTC().Round(0), Index: after.Index, Operation: kind.Name, By: c.By},
		routine: kind.Routine || c.MirrorUpdate != nil || c.MirrorSeed != nil || c.DeleteVDI != nil && c.DeleteVDI.ByRule != 0 || c.CloseVDI != nil && c.CloseVDI.ByRule != 0}
	if c.Format != nil {
		d.add(Deletion, "", "The cluster was formatted")
	} else if after.Formatted() {
		d.command(c, kind)
		d.deletions(c)
		d.nodes(c)
	}
	return d.list
}

func (d *description) add(k Kind, subject, format string, v ...any) *Entry {
	e := d.common
	e.Kind, e.Subject, e.Text = k, subject, fmt.Sprintf(format, v...)
	if d.routine || strings.HasPrefix(subject, state.RestoringName("")) {
		e.Kind = Routine
	}
	d.list = append(d.list, e)
	return &d.list[len(d.list)-1]
}

func (d *description) vdi(name, format string, v ...any) {
	d.add(Change, name, "VDI %s %s", name, fmt.Sprintf(format, v...))
}

func (d *description) command(c *state.Command, kind state.CommandKind) {
	switch {
	case c.CreateVDI != nil:
		d.vdi(c.CreateVDI.Name, "was created")
	case c.CloneVDI != nil:
		d.vdi(c.CloneVDI.New, "was cloned from %s:%s", c.CloneVDI.Name, c.CloneVDI.Snap)
	case c.Rollback != nil:
		d.rollbacks(*c.Rollback)
	case c.GroupRollback != nil:
		d.rollbacks(c.GroupRollback.VDIs...)
	case c.ResizeVDI != nil:
		d.vdi(c.ResizeVDI.Name, "was resized to %s", units.Human(c.ResizeVDI.Size))
	case c.RenameVDI != nil && c.RenameVDI.Filled != 0: // it had a temporary name until it was complete
		d.vdi(c.RenameVDI.New, "was created")
	case c.RenameVDI != nil:
		d.add(Change, c.RenameVDI.New, "VDI %s was renamed to %s", c.RenameVDI.Name, c.RenameVDI.New)
	case c.RestoreVDI != nil:
		d.vdi(c.RestoreVDI.Name, "was restored")
	case c.BeginFill != nil:
		d.vdi(c.BeginFill.Name, "can be used while its data is copied from %s", c.BeginFill.Fill.Source)
	case c.GiveUpFill != nil:
		d.vdi(c.GiveUpFill.Name, "was given up as incomplete")
	case c.Undelete != nil:
		d.vdi(strings.TrimSuffix(c.Undelete.Name+":"+c.Undelete.Snap, ":"), "was brought back from the trash")
	case c.Unlock != nil:
		d.vdi(c.Unlock.Name, "was unlocked")
	case c.ChangeKey != nil:
		d.vdi(c.ChangeKey.Name, "got another key")
	case c.AlterCopy != nil:
		d.vdi(c.AlterCopy.Name, "began to change its layout")
	case c.SetShared != nil:
		d.vdi(c.SetShared.Name, "changed whether several clients may write it")
	case c.SetVDI != nil && c.SetVDI.Snap != "":
		word := "no longer protected"
		if c.SetVDI.Settings[state.ProtectedSetting] == "true" {
			word = "protected"
		}
		d.add(Change, c.SetVDI.Name, "Snapshot %s:%s is %s", c.SetVDI.Name, c.SetVDI.Snap, word)
	case c.SetVDI != nil && len(c.SetVDI.Settings) > 0: // attributes may be private
		d.vdi(c.SetVDI.Name, "changed its settings: %s", strings.Join(slices.Sorted(maps.Keys(c.SetVDI.Settings)), ", "))
	case c.CloseVDI != nil && c.CloseVDI.ByRule == 0:
		d.routine = true // the completed snapshot has an entry of its own
		for _, name := range append([]string{c.CloseVDI.Name}, c.CloseVDI.Also...) {
			d.add(Routine, name, "A snapshot of %s was requested", name)
		}
	case c.FreezeVDI != nil:
		if v := d.before.VDI(c.FreezeVDI.Vid); v != nil {
			for _, vid := range append([]uint32{v.Vid}, v.CloseWith...) {
				if s := d.after.VDI(vid); s != nil && s.State == state.Frozen && !s.Minutely {
					d.routine = s.ByRule || s.Mirror != ""
					d.add(Change, s.Name, "Snapshot %s was taken", s.Address())
				}
			}
		}
	case c.Quiesced != nil:
		for _, v := range d.after.Quiescing(c.Quiesced.Request) {
			d.add(Routine, v.Name, "Guest %s was frozen for a snapshot of %s", v.Quiesce.Guest, v.Name)
		}
	case c.MirrorKeep != nil:
		d.add(Change, "", "The rule for the history of mirror set %s was set to %s", c.MirrorKeep.Set, cmp.Or(c.MirrorKeep.Rule, "none"))
	case c.MirrorPromote != nil && c.MirrorPromote.To != "":
		d.add(Change, "", "Mirror set %s was promoted to the moment %s", c.MirrorPromote.Set, c.MirrorPromote.To)
	case c.MirrorPromote != nil:
		d.add(Change, "", "This site became the primary site of mirror set %s", c.MirrorPromote.Set)
	case c.MirrorDemote != nil:
		d.add(Change, "", "Mirror set %s was made read-only, for a move to the other site", c.MirrorDemote.Set)
	case c.MirrorYield != nil:
		d.add(Change, "", "This site began to yield mirror set %s to the other site", c.MirrorYield.Set)
	case c.MirrorEnd != nil && c.MirrorEnd.Unpair:
		d.add(Change, "", "Mirror set %s forgot its standby", c.MirrorEnd.Set)
	case c.MirrorEnd != nil:
		d.add(Change, "", "Mirror set %s was ended at this site", c.MirrorEnd.Set)
	case c.GrantHost != nil:
		d.vdi(strings.TrimSuffix(c.GrantHost.Name+":"+c.GrantHost.Snap, ":"), "was granted to the NVMe host %s", c.GrantHost.Host)
	case c.RevokeHost != nil:
		d.vdi(strings.TrimSuffix(c.RevokeHost.Name+":"+c.RevokeHost.Snap, ":"), "was taken from the NVMe host %s", c.RevokeHost.Host)
	case c.MoveExport != nil:
		d.vdi(c.MoveExport.Name, "began to move its NVMe export to another node")
	case c.RenewHostSecret != nil && c.RenewHostSecret.Host == "":
		d.add(Change, "", "All NVMe hosts got new secrets")
	case c.RenewHostSecret != nil:
		d.add(Change, "", "The NVMe host %s got new secrets", c.RenewHostSecret.Host)
	case c.EndOldSecrets != nil:
		d.add(Change, "", "The old NVMe secrets of %s were ended", cmp.Or(c.EndOldSecrets.Host, "all hosts"))
	case c.AddPool != nil:
		d.add(Change, "", "A pool with %s was added", units.Count(c.AddPool.Copies, "copy", "copies"))
	case c.DefaultCopies != nil:
		d.add(Change, "", "The layout of new VDIs was set to %s", health.PoolName(d.after.Pool(d.after.DefaultPool).Layout()))
	case c.SetPublic != nil && c.SetPublic.Metrics:
		d.add(Change, "", "The metrics were opened to everybody")
	case c.SetPublic != nil:
		d.add(Change, "", "The metrics were restricted to users")
	case c.MirrorRepair != nil:
		d.vdi(d.after.Member(c.MirrorRepair.Set, c.MirrorRepair.ID).Name, "was repaired from the primary site")
	case c.Force != nil:
		d.add(Deletion, "", "Recovery was forced, which gave up the data of lost nodes and drives").Warning = true
	case c.Set != nil:
		d.add(Change, "", "The setting %s was set to %s", c.Set.Key, c.Set.Value)
	case c.SetClass != nil:
		d.add(Change, "", "The class of drive %s was set to %s", c.SetClass.Disk, cmp.Or(c.SetClass.Class, "the detected one"))
	case c.Acknowledge != nil:
		a := c.Acknowledge
		d.add(Change, "", "%s was acknowledged for %s: %s", findingTitle(a.Code, state.OneLine(cmp.Or(a.About, a.Subject))), units.Duration(a.For), state.OneLine(a.Reason))
	case c.EndAcknowledgement != nil:
		if a := d.before.Acknowledged(c.EndAcknowledgement.Code, c.EndAcknowledgement.Subject); a != nil {
			d.add(Change, "", "%s is no longer acknowledged: %s", findingTitle(a.Code, cmp.Or(a.About, a.Subject)),
				cmp.Or(state.OneLine(c.EndAcknowledgement.Why), "an operator has ended that"))
		}
	case c.Raise != nil:
		d.add(Change, "", "The cluster was raised to level %d", c.Raise.Level)
	case c.SetUser != nil && c.SetUser.Create:
		d.add(Change, "", "User %s was created", c.SetUser.Name).Private = true
	case c.SetUser != nil && c.SetUser.Delete:
		d.add(Change, "", "User %s was deleted", c.SetUser.Name).Private = true
	case c.SetUser != nil:
		d.add(Change, "", "The role or the tokens of user %s were changed", c.SetUser.Name).Private = true
	case c.SetTenant != nil && c.SetTenant.Delete:
		d.add(Change, "", "Tenant %s was deleted", c.SetTenant.Tenant)
	case c.SetTenant != nil && c.SetTenant.Create:
		d.add(Change, "", "Tenant %s was created with %s", c.SetTenant.Tenant, d.after.Tenant(c.SetTenant.Tenant).Quota)
	case c.SetTenant != nil && c.SetTenant.Quota == (state.Quota{}) && len(c.SetTenant.Unlimited) == 0:
		d.add(Change, "", "The ceilings, defaults or rights of tenant %s were changed", c.SetTenant.Tenant)
	case c.SetTenant != nil:
		d.add(Change, "", "The quota of tenant %s was set to %s", c.SetTenant.Tenant, d.after.Tenant(c.SetTenant.Tenant).Quota)
	case c.SetTenantHost != nil && c.SetTenantHost.Remove:
		d.add(Change, "", "Host %s was taken from tenant %s", c.SetTenantHost.Host, c.SetTenantHost.Tenant)
	case c.SetTenantHost != nil:
		d.add(Change, "", "Host %s was given to tenant %s", c.SetTenantHost.Host, c.SetTenantHost.Tenant)
	case c.SetGrants != nil:
		d.add(Change, "", "The grants of user %s were changed", c.SetGrants.User).Private = true
	case c.DeleteVDI != nil, c.PurgeTrash != nil, c.NodeOut != nil, c.StartMaintenance != nil, c.EndMaintenance != nil:
		// The difference between the maps describes these.
	case kind.HTTP && !kind.Routine && kind.Role != state.Client:
		d.add(Change, "", "The command %s was applied", kind.Name)
	}
}

func (d *description) rollbacks(list ...state.Rollback) {
	for _, r := range list {
		switch {
		case r.Undo:
			d.vdi(r.Name, "returned to its state before the rollback")
		case r.InPlace != nil:
			d.vdi(r.Name, "was restored in place")
		default:
			d.vdi(r.Name, "was rolled back to %s:%s", r.Name, r.Snap)
		}
	}
}

// deletions compares the maps, so it also finds what a command deletes as a side effect.
func (d *description) deletions(c *state.Command) {
	type loss struct{ name, fate string }
	var losses []loss
	parts := map[loss][]*state.VDI{}
	for i, was := range d.before.VDIs {
		if i < len(d.after.VDIs) && d.after.VDIs[i] == was || was.State == state.Deleted && was.Trash == nil {
			continue
		}
		is, fate := d.after.VDI(was.Vid), ""
		switch {
		case is != nil && (is.State != state.Deleted || is.Trash != nil && was.Trash != nil):
			continue
		case is != nil && is.Trash != nil:
			fate = "was deleted, and is in the trash"
		case c.YieldHistory != nil:
			fate = "was deleted early, to free space"
		case was.Trash == nil:
			fate = "was deleted permanently"
		case c.AgeTrash != nil:
			fate = "was purged from the trash, because trash-time had passed"
		case c.PurgeTrash != nil && c.By == "":
			fate = "was purged from the trash early, to free space"
		default:
			fate = "was purged from the trash"
		}
		l := loss{was.Name, fate}
		if was.Trash != nil {
			l.name = was.Trash.Home
		}
		if parts[l] == nil {
			losses = append(losses, l)
		}
		parts[l] = append(parts[l], was)
	}
	for _, l := range losses {
		list := parts[l]
		what := "Snapshot " + l.name + ":" + cmp.Or(list[0].Tag, fmt.Sprint(list[0].SnapID))
		switch i := slices.IndexFunc(list, func(v *state.VDI) bool { return v.SnapID == 0 }); {
		case i < 0 && len(list) > 1:
			what = fmt.Sprintf("A set of %d snapshots of %s", len(list), l.name)
		case i < 0:
		case d.after.Working(l.name) != nil && list[i].Trash == nil || list[i].Trash != nil && list[i].Trash.RolledBack:
			what = "The replaced content of VDI " + l.name
		case len(list) > 1:
			what = fmt.Sprintf("VDI %s with %s", l.name, units.Count(len(list)-1, "snapshot", "snapshots"))
		default:
			what = "VDI " + l.name
		}
		d.add(Deletion, l.name, "%s %s", what, l.fate)
	}
}

func (d *description) nodes(c *state.Command) {
	left := "left maintenance"
	if c.EndMaintenance != nil && c.EndMaintenance.Expired != 0 {
		left += ", whose time has run out"
	}
	for _, is := range d.after.Nodes {
		was := d.before.Node(is.ID)
		if was == is {
			continue
		}
		say := func(k Kind, what string) *Entry {
			return d.add(k, is.Addr, "Node %s %s", d.after.NodeTitle(is.ID), what)
		}
		flip := func(before, after bool, on, off string) {
			if after && !before {
				say(Change, on)
			} else if before && !after {
				say(Change, off)
			}
		}
		switch {
		case was == nil:
			say(Change, "joined the cluster")
			continue
		case is.Removed && !was.Removed:
			say(Deletion, "was removed")
			continue
		case was.Up && !is.Up:
			say(Service, "went out of service").Warning = was.Maintenance == nil && !d.after.ShutDown
		case is.Up && !was.Up:
			say(Service, "came into service")
		}
		flip(was.Draining, is.Draining, "began to drain", "stopped draining")
		flip(was.Out, is.Out, "gave up its share of the data", "took its share of the data again")
		flip(was.Maintenance != nil, is.Maintenance != nil, "went into maintenance", left)
	}
}
