package state

// A VDI of the map is two things in one struct: a layer of blocks, and the disk that a user names.
//
//	           snapshot         snapshot          working VDI
//	layers     vm:1 ◀────────── vm:2 ◀─────────── vm   ◀── the disk's parts are here,
//	             ▲                                 ┊
//	             └───────────────────────────────  vm   ◀── and move here with a rollback to vm:1
//
// The fields of the disk stand in its working VDI, and must move whenever another layer takes that
// place. They form parts, which move together:
//
//	part      rollback, undo,  mirror round       the snapshot  delete, undelete
//	          restore                             that is taken
//	sharing   kept             from the peer      kept          kept
//	settings  kept             see keepOwnSetting cleared       kept in Trash
//	history   kept             kept               cleared       kept
//	mirror    kept             from the peer      cleared       see rejoin
//	terms     kept             kept               cleared       kept
//	export    kept             kept (level 6)     cleared       kept (level 6)
//	uid       kept             kept               cleared       kept
//
// A transition names the parts that it leaves out, so a new field is kept unless somebody decides
// otherwise. TestEveryFieldHasALifetime asks for the part of each new field.

// part is a set of the disk's parts.
type part uint8

const (
	partSharing  part = 1 << iota // whether several clients may write it
	partSettings                  // settings and attributes
	partHistory                   // how far its snapshots and backups have come
	partMirror                    // what the other site knows it by
	partTerms                     // what an operator or a tenant has decided for it
	partExport                    // what NVMe hosts know it by (NV10)
	partUID                       // what preconditions know it by

	wholeDisk = partUID<<1 - 1
)

// inherit gives v these parts of the disk whose working VDI old is, or was.
func (v *VDI) inherit(old *VDI, parts part) {
	if parts&partSharing != 0 {
		v.Shared = old.Shared
	}
	if parts&partSettings != 0 {
		v.Settings, v.Attributes = old.Settings, old.Attributes
	}
	if parts&partHistory != 0 {
		v.LastSnap, v.LastBackup, v.Former = old.LastSnap, old.LastBackup, old.Former
	}
	if parts&partMirror != 0 {
		v.MirrorID = old.MirrorID
	}
	if parts&partTerms != 0 {
		v.OwnRule, v.Ceilings = old.OwnRule, old.Ceilings
	}
	if parts&partExport != 0 {
		v.ExportUUID, v.Grants, v.Physical4K = old.ExportUUID, old.Grants, old.Physical4K
	}
	if parts&partUID != 0 {
		v.UID = old.UID
	}
}

// shed clears these parts of v.
func (v *VDI) shed(parts part) { v.inherit(&VDI{}, parts) }

// lasting are the parts that can outlast a mirror round and the trash at the cluster's level.
func (m *Map) lasting() part {
	if m.AtLevel(6) {
		return wholeDisk
	}
	return wholeDisk &^ partExport
}
