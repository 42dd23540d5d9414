package state

import (
	"reflect"
	"strings"
	"time"
)

// Command is one raft entry. Exactly one of the pointers is set. It has all that Apply needs: the
// time, the proposer's random choices, and what the leader knew of leases (R6).
//
// A field that the first release does not know has a `level` tag: the cluster's level from which on
// it may be set.
type Command struct {
	// Lineage is the number of the leadership that wrote it (Map.Sign). It must be the first field.
	Lineage uint64 `json:"lineage,omitempty" level:"4"`

	ID   string    `json:"id"`   // unique: a repeated command gets its first outcome
	Time time.Time `json:"time"` // the proposer's wall clock, for people and for join tokens

	// By is the user who ordered it, or in an open cluster the caller's host.
	By string `json:"by,omitempty" level:"4"`
	// Tenant is the tenant of that user. The gate sets it, and Apply then enforces its limits.
	Tenant string `json:"tenant,omitempty" level:"4"`

	// If has the command refused as Changed, unless all its preconditions hold.
	If Preconditions `json:"if,omitzero" level:"12"`

	// Proposer is the highest level that the proposer's program can do; 0: that of this program. It
	// goes as far as the leader, in the header of KindPropose.
	Proposer int `json:"-"`

	Format     *Format     `json:"format,omitempty"`
	Register   *Register   `json:"register,omitempty"`
	Ended      *Ended      `json:"ended,omitempty"`
	InService  *InService  `json:"inService,omitempty"`
	Resume     *Resume     `json:"resume,omitempty"`
	Sync       *SyncChange `json:"sync,omitempty"`
	Recovered  *Recovered  `json:"recovered,omitempty"`
	NodeOut    *NodeOut    `json:"nodeOut,omitempty"`
	Disks      *Disks      `json:"disks,omitempty"`
	Set        *Set        `json:"set,omitempty"`
	Shutdown   *Shutdown   `json:"shutdown,omitempty"`
	AddPool    *AddPool    `json:"addPool,omitempty"`
	CreateVDI  *CreateVDI  `json:"createVDI,omitempty"`
	DeleteVDI  *DeleteVDI  `json:"deleteVDI,omitempty"`
	CloseVDI   *CloseVDI   `json:"closeVDI,omitempty"`
	FreezeVDI  *FreezeVDI  `json:"freezeVDI,omitempty"`
	AbortClose *AbortClose `json:"abortClose,omitempty"`
	CloneVDI   *CloneVDI   `json:"cloneVDI,omitempty"`
	Rollback   *Rollback   `json:"rollback,omitempty"`
	ResizeVDI  *ResizeVDI  `json:"resizeVDI,omitempty"`
	RestoreVDI *RestoreVDI `json:"restoreVDI,omitempty" level:"2"`
	RenameVDI  *RenameVDI  `json:"renameVDI,omitempty" level:"2"`
	SetVDI     *SetVDI     `json:"setVDI,omitempty" level:"2"`
	SetShared  *SetShared  `json:"setShared,omitempty" level:"3"`
	ChangeKey  *ChangeKey  `json:"changeKey,omitempty" level:"2"`
	Collected  *Collected  `json:"collected,omitempty"`
	OpenSess   *OpenSess   `json:"openSess,omitempty"`
	OpenRead   *OpenRead   `json:"openRead,omitempty" level:"2"`
	CloseSess  *CloseSess  `json:"closeSess,omitempty"`
	Replayed   *Replayed   `json:"replayed,omitempty"`
	Unlock     *Unlock     `json:"unlock,omitempty"`
	Force      *Force      `json:"force,omitempty"`

	ConfirmSess *ConfirmSess `json:"confirmSess,omitempty" level:"7"`

	SetUser   *SetUser   `json:"setUser,omitempty" level:"2"`
	SetGrants *SetGrants `json:"setGrants,omitempty" level:"2"`
	SetPublic *SetPublic `json:"setPublic,omitempty" level:"2"`

	SetTenant     *SetTenant     `json:"setTenant,omitempty" level:"4"`
	SetTenantHost *SetTenantHost `json:"setTenantHost,omitempty" level:"4"`

	RecordHoldings *RecordHoldings `json:"recordHoldings,omitempty" level:"5"`

	HandoverVDI *HandoverVDI `json:"handoverVDI,omitempty" level:"2"`
	EndHandover *EndHandover `json:"endHandover,omitempty" level:"2"`

	AlterCopy     *AlterCopy     `json:"alterCopy,omitempty" level:"2"`
	DefaultCopies *DefaultCopies `json:"defaultCopies,omitempty" level:"2"`
	Transferred   *Transferred   `json:"transferred,omitempty" level:"2"`

	Undelete   *Undelete   `json:"undelete,omitempty" level:"3"`
	PurgeTrash *PurgeTrash `json:"purgeTrash,omitempty" level:"3"`
	AgeTrash   *AgeTrash   `json:"ageTrash,omitempty" level:"3"`

	PrepareRollback *PrepareRollback `json:"prepareRollback,omitempty" level:"5"`
	GroupRollback   *GroupRollback   `json:"groupRollback,omitempty" level:"5"`
	ExpireMinutely  *ExpireMinutely  `json:"expireMinutely,omitempty" level:"5"`
	YieldHistory    *YieldHistory    `json:"yieldHistory,omitempty" level:"5"`

	RemovePool  *RemovePool  `json:"removePool,omitempty" level:"3"`
	RecordSpace *RecordSpace `json:"recordSpace,omitempty" level:"3"`

	BackedUp *BackedUp `json:"backedUp,omitempty" level:"3"`

	BeginFill   *BeginFill   `json:"beginFill,omitempty" level:"5"`
	OpenFill    *OpenFill    `json:"openFill,omitempty" level:"5"`
	AdvanceFill *AdvanceFill `json:"advanceFill,omitempty" level:"5"`
	GiveUpFill  *GiveUpFill  `json:"giveUpFill,omitempty" level:"5"`

	MirrorSnapshot *MirrorSnapshot `json:"mirrorSnapshot,omitempty" level:"3"`
	MirrorConfirm  *MirrorConfirm  `json:"mirrorConfirm,omitempty" level:"3"`
	MirrorThin     *MirrorThin     `json:"mirrorThin,omitempty" level:"3"`
	MirrorDiverged *MirrorDiverged `json:"mirrorDiverged,omitempty" level:"3"`
	MirrorFollow   *MirrorFollow   `json:"mirrorFollow,omitempty" level:"3"`
	MirrorUpdate   *MirrorUpdate   `json:"mirrorUpdate,omitempty" level:"3"`
	MirrorDemote   *MirrorDemote   `json:"mirrorDemote,omitempty" level:"3"`
	MirrorPromote  *MirrorPromote  `json:"mirrorPromote,omitempty" level:"3"`
	MirrorYield    *MirrorYield    `json:"mirrorYield,omitempty" level:"3"`
	MirrorEnd      *MirrorEnd      `json:"mirrorEnd,omitempty" level:"3"`
	MirrorSeed     *MirrorSeed     `json:"mirrorSeed,omitempty" level:"4"`
	MirrorKeep     *MirrorKeep     `json:"mirrorKeep,omitempty" level:"4"`
	MirrorRemember *MirrorRemember `json:"mirrorRemember,omitempty" level:"4"`
	MirrorVerified *MirrorVerified `json:"mirrorVerified,omitempty" level:"4"`
	MirrorRepair   *MirrorRepair   `json:"mirrorRepair,omitempty" level:"4"`

	NameNode         *NameNode         `json:"nameNode,omitempty" level:"3"`
	StartMaintenance *StartMaintenance `json:"startMaintenance,omitempty" level:"3"`
	EndMaintenance   *EndMaintenance   `json:"endMaintenance,omitempty" level:"3"`

	Acknowledge        *Acknowledge        `json:"acknowledge,omitempty" level:"5"`
	EndAcknowledgement *EndAcknowledgement `json:"endAcknowledgement,omitempty" level:"5"`

	SetClass  *SetClass  `json:"setClass,omitempty" level:"3"`
	Rebalance *Rebalance `json:"rebalance,omitempty" level:"3"`

	ReplaceHolders *ReplaceHolders `json:"replaceHolders,omitempty" level:"3"`

	CountWrites *CountWrites `json:"countWrites,omitempty" level:"4"`

	SetPeerAddrs *SetPeerAddrs `json:"setPeerAddrs,omitempty" level:"4"`

	BackupEnded *BackupEnded `json:"backupEnded,omitempty" level:"4"`

	OfferHook      *OfferHook      `json:"offerHook,omitempty" level:"4"`
	Quiesced       *Quiesced       `json:"quiesced,omitempty" level:"4"`
	Thawed         *Thawed         `json:"thawed,omitempty" level:"4"`
	AdvanceQuiesce *AdvanceQuiesce `json:"advanceQuiesce,omitempty" level:"4"`

	GrantHost       *GrantHost       `json:"grantHost,omitempty" level:"4"`
	RevokeHost      *RevokeHost      `json:"revokeHost,omitempty" level:"4"`
	MoveExport      *MoveExport      `json:"moveExport,omitempty" level:"4"`
	RenewHostSecret *RenewHostSecret `json:"renewHostSecret,omitempty" level:"4"`
	EndOldSecrets   *EndOldSecrets   `json:"endOldSecrets,omitempty" level:"5"`
	SetPortal       *SetPortal       `json:"setPortal,omitempty" level:"4"`
	ReportPaths     *ReportPaths     `json:"reportPaths,omitempty" level:"4"`

	Trust *TrustChange `json:"trust,omitempty" level:"2"`

	Raise *Raise `json:"raise,omitempty" level:"2"`
}

// commandTable has a row for each pointer field of Command, which gives the row its name and level.
var commandTable = []commandRow{
	// Nodes and the cluster.
	row((*edit).format, CommandKind{beforeFormat: true}),
	row((*edit).register, CommandKind{beforeFormat: true}),
	row((*edit).ended, CommandKind{beforeFormat: true}),
	row((*edit).inService, CommandKind{beforeFormat: true}),
	row((*edit).setDisks, CommandKind{beforeFormat: true}),
	row((*edit).shutdown, CommandKind{beforeFormat: true}),
	row((*edit).nodeOut, CommandKind{Role: Operator, HTTP: true, beforeFormat: true}),
	row((*edit).set, CommandKind{Role: Operator, HTTP: true, beforeFormat: true}),
	row((*edit).raise, CommandKind{}),
	row((*edit).nameNode, CommandKind{}),
	row((*edit).setPeerAddrs, CommandKind{}),
	row((*edit).countWrites, CommandKind{}),
	row((*edit).startMaintenance, CommandKind{Role: Operator, HTTP: true}),
	row((*edit).endMaintenance, CommandKind{Role: Operator, HTTP: true}),
	row((*edit).acknowledge, CommandKind{Role: Operator, HTTP: true}),
	row((*edit).endAcknowledgement, CommandKind{Role: Operator, HTTP: true}),

	// Placement groups and pools.
	row((*edit).resume, CommandKind{}),
	row((*edit).syncChange, CommandKind{}),
	row((*edit).recovered, CommandKind{}),
	row((*edit).transferred, CommandKind{}),
	row((*edit).rebalance, CommandKind{}),
	row((*edit).replaceHolders, CommandKind{}),
	row((*edit).setClass, CommandKind{Role: Operator, HTTP: true}),
	row((*edit).force, CommandKind{Role: Administrator, HTTP: true}),
	row((*edit).addPool, CommandKind{Role: Operator, HTTP: true}),
	row((*edit).removePool, CommandKind{}),
	row((*edit).recordSpace, CommandKind{}),
	row((*edit).defaultCopies, CommandKind{Role: Operator, HTTP: true}),
	row((*edit).alterCopy, CommandKind{Role: Operator, HTTP: true}),

	// Trust and access.
	row((*edit).changeTrust, CommandKind{}),
	row((*edit).setUser, CommandKind{Role: Administrator, HTTP: true, ChangesRights: true}),
	row((*edit).setPublic, CommandKind{Role: Administrator, HTTP: true, ChangesRights: true}),
	row((*edit).setGrants, CommandKind{Role: Operator, HTTP: true, ChangesRights: true}),
	row((*edit).setTenant, CommandKind{Role: Operator, HTTP: true, ChangesRights: true}),
	row((*edit).setTenantHost, CommandKind{Role: Operator, HTTP: true, ChangesRights: true}),
	row((*edit).recordHoldings, CommandKind{}),

	// VDIs.
	row((*edit).createVDI, CommandKind{Role: Operator, HTTP: true, Tenants: true}),
	row((*edit).deleteVDI, CommandKind{Role: Operator, HTTP: true, Tenants: true}),
	row((*edit).resizeVDI, CommandKind{Role: Operator, HTTP: true, Tenants: true}),
	row((*edit).renameVDI, CommandKind{Role: Operator, HTTP: true, Tenants: true}),
	row((*edit).setShared, CommandKind{Role: Operator, HTTP: true, Tenants: true}),
	row((*edit).changeKey, CommandKind{Role: Operator, HTTP: true, Tenants: true}),
	row((*edit).setVDI, CommandKind{Role: Client, HTTP: true, Tenants: true}),
	row((*edit).restoreVDI, CommandKind{Role: Operator}),
	row((*edit).backedUp, CommandKind{Role: Operator}),
	row((*edit).backupEnded, CommandKind{Role: Operator}),
	row((*edit).collected, CommandKind{}),

	// Fills.
	row((*edit).beginFill, CommandKind{Role: Operator, Tenants: true}),
	row((*edit).openFill, CommandKind{Role: Operator, Tenants: true}),
	row((*edit).advanceFill, CommandKind{Role: Client, Routine: true}),
	row((*edit).giveUpFill, CommandKind{Role: Operator, HTTP: true, Tenants: true}),

	// Snapshots and the trash.
	row((*edit).closeVDI, CommandKind{Role: Client, HTTP: true, AuditAction: "snapshot"}),
	row((*edit).freezeVDI, CommandKind{}),
	row((*edit).abortClose, CommandKind{}),
	row((*edit).cloneVDI, CommandKind{Role: Operator, HTTP: true, Tenants: true}),
	row((*edit).rollback, CommandKind{Role: Operator, HTTP: true, Tenants: true}),
	row((*edit).undelete, CommandKind{Role: Operator, HTTP: true, Tenants: true}),
	row((*edit).purgeTrash, CommandKind{Role: Operator, HTTP: true, Tenants: true}),
	row((*edit).ageTrash, CommandKind{}),
	row((*edit).prepareRollback, CommandKind{Role: Operator, HTTP: true, Tenants: true, Routine: true}),
	row((*edit).groupRollback, CommandKind{Role: Operator, HTTP: true, Tenants: true, AuditAction: "rollback"}),
	row((*edit).expireMinutely, CommandKind{Routine: true}),
	row((*edit).yieldHistory, CommandKind{}),

	// Quiesced snapshots.
	row((*edit).offerHook, CommandKind{Role: Client, Routine: true}),
	row((*edit).quiesced, CommandKind{Role: Client}),
	row((*edit).thawed, CommandKind{Role: Client}),
	row((*edit).advanceQuiesce, CommandKind{}),

	// Mirror sets.
	row((*edit).mirrorSnapshot, CommandKind{Role: Operator, HTTP: true, Routine: true}),
	row((*edit).mirrorConfirm, CommandKind{Role: Operator, Routine: true}),
	row((*edit).mirrorThin, CommandKind{Role: Operator, Routine: true}),
	row((*edit).mirrorDiverged, CommandKind{Role: Operator}),
	row((*edit).mirrorFollow, CommandKind{Role: Operator}),
	row((*edit).mirrorUpdate, CommandKind{Role: Operator}),
	row((*edit).mirrorDemote, CommandKind{Role: Operator, HTTP: true}),
	row((*edit).mirrorPromote, CommandKind{Role: Operator, HTTP: true}),
	row((*edit).mirrorYield, CommandKind{Role: Operator, HTTP: true}),
	row((*edit).mirrorEnd, CommandKind{Role: Operator, HTTP: true}),
	row((*edit).mirrorSeed, CommandKind{Role: Operator}),
	row((*edit).mirrorKeep, CommandKind{Role: Operator, HTTP: true}),
	row((*edit).mirrorRemember, CommandKind{Role: Operator, Routine: true}),
	row((*edit).mirrorVerified, CommandKind{Role: Operator}),
	row((*edit).mirrorRepair, CommandKind{Role: Operator}),

	// NVMe exports.
	row((*edit).grantHost, CommandKind{Role: Operator, HTTP: true, Tenants: true, ChangesRights: true}),
	row((*edit).revokeHost, CommandKind{Role: Operator, HTTP: true, Tenants: true}),
	row((*edit).moveExport, CommandKind{Role: Operator, HTTP: true}),
	row((*edit).renewHostSecret, CommandKind{Role: Operator, HTTP: true, Tenants: true, ChangesRights: true}),
	row((*edit).endOldSecrets, CommandKind{Role: Operator, HTTP: true, Tenants: true, ChangesRights: true}),
	row((*edit).setPortal, CommandKind{}),
	row((*edit).reportPaths, CommandKind{}),

	// Sessions.
	row((*edit).openSess, CommandKind{Role: Client, AuditAction: "openWrite"}),
	row((*edit).openRead, CommandKind{Role: Client}),
	row((*edit).closeSess, CommandKind{Role: Client, Routine: true}),
	row((*edit).confirmSess, CommandKind{Role: Client, HTTP: true, Routine: true}),
	row((*edit).replayed, CommandKind{Role: Client, Routine: true}),
	row((*edit).unlock, CommandKind{Role: Client, HTTP: true}),
	row((*edit).handoverVDI, CommandKind{Role: Client, HTTP: true}),
	row((*edit).giveUpHandover, CommandKind{Role: Client, HTTP: true}),
}

// CommandKind describes one kind of Command. The zero value is the most restrictive one.
type CommandKind struct {
	Name          string   // of the field in JSON
	Role          UserRole // the least role that may propose it; "": only nodes
	Tenants       bool     // a tenant's user may propose it too, if Map.CheckTenant agrees
	HTTP          bool     // the route /v1/propose accepts it
	ChangesRights bool     // its proposer waits until all nodes have applied it
	AuditAction   string   // its name in the audit log; "": Name
	Routine       bool     // the audit log records it only if it is refused

	beforeFormat bool // it is valid in an unformatted cluster
}

type commandRow struct {
	CommandKind
	field int // in Command
	apply func(e *edit, args any) *Error
}

// row binds apply to the field of Command that has the type of its argument.
func row[T any](apply func(*edit, *T) *Error, kind CommandKind) commandRow {
	for f := range reflect.TypeFor[Command]().Fields() {
		if f.Type == reflect.TypeFor[*T]() {
			kind.Name, _, _ = strings.Cut(f.Tag.Get("json"), ",")
			return commandRow{kind, f.Index[0], func(e *edit, args any) *Error { return apply(e, args.(*T)) }}
		}
	}
	panic("Command has no field of type " + reflect.TypeFor[*T]().String())
}

// lookup returns the row and the value of a field that is set, and the number of such fields.
func (c *Command) lookup() (r *commandRow, args any, count int) {
	fields := reflect.ValueOf(c).Elem()
	for i := range commandTable {
		if f := fields.Field(commandTable[i].field); !f.IsNil() {
			r, args = &commandTable[i], f.Interface()
			count++
		}
	}
	return r, args, count
}

// Kind returns the command's kind and its one field that is set, such as a *CreateVDI. If none or
// several are set, the kind is named "command" and is only for nodes.
func (c *Command) Kind() (kind CommandKind, args any) {
	r, args, count := c.lookup()
	if count != 1 {
		return CommandKind{Name: "command"}, &struct{}{}
	}
	return r.CommandKind, args
}
