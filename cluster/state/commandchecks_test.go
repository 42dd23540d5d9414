package state

import (
	"reflect"
	"strings"
	"testing"
)

// commandChecks says of every command whether CheckMirrors refuses it for a standby VDI, and
// whether CheckExports refuses it for an exported one. Both permit what they do not list, so a new
// command has to state its answers here.
var commandChecks = []struct {
	standby, exported bool
	why, commands     string
}{
	{true, true, "they change the data, or who may write it",
		"openSess rollback restoreVDI resizeVDI setShared deleteVDI"},
	{true, false, "they change what a mirror copies, and no host notices",
		"renameVDI changeKey setVDI"},
	{false, true, "it would admit a second writer; a standby gives out no session anyway",
		"handoverVDI"},

	{false, false, "they make these checks themselves",
		"prepareRollback groupRollback grantHost"},
	{false, false, "they make a new VDI, or bring one back",
		"createVDI cloneVDI undelete"},
	{false, false, "they concern a fill, which lies beneath a new VDI",
		"beginFill openFill advanceFill giveUpFill"},
	{false, false, "snapshots and backups leave the VDI's data as it is",
		`closeVDI freezeVDI abortClose expireMinutely yieldHistory offerHook quiesced thawed
		advanceQuiesce backedUp backupEnded`},
	{false, false, "they concern deleted data",
		"purgeTrash ageTrash collected"},
	{false, false, "they give nobody the right to write",
		"openRead confirmSess closeSess replayed unlock endHandover"},
	{false, false, "they are the mirror's own, and keepExports follows them",
		`mirrorSnapshot mirrorConfirm mirrorThin mirrorDiverged mirrorFollow mirrorUpdate mirrorDemote
		mirrorPromote mirrorYield mirrorEnd mirrorSeed mirrorKeep mirrorRemember mirrorVerified mirrorRepair`},
	{false, false, "they are the exports' own",
		"revokeHost moveExport renewHostSecret endOldSecrets setPortal reportPaths"},
	{false, false, "they concern where data is stored",
		`resume sync recovered transferred rebalance replaceHolders setClass force addPool removePool
		recordSpace defaultCopies alterCopy`},
	{false, false, "they name no VDI",
		`format register ended inService disks shutdown nodeOut set raise nameNode setPeerAddrs countWrites
		startMaintenance endMaintenance acknowledge endAcknowledgement trust setUser setPublic setGrants
		setTenant setTenantHost recordHoldings`},
}

// commandOnDB returns a command of this kind that changes the VDI db as much as it can.
func commandOnDB(row commandRow) *Command {
	c := new(Command)
	field := reflect.ValueOf(c).Elem().Field(row.field)
	field.Set(reflect.New(field.Type().Elem()))
	if name := field.Elem().FieldByName("Name"); name.Kind() == reflect.String {
		name.SetString("db")
	}
	switch {
	case c.ResizeVDI != nil:
		c.ResizeVDI.Size = 512
	case c.SetShared != nil:
		c.SetShared.Shared = true
	case c.SetVDI != nil:
		*c = set("db", "iops=500")
	}
	return c
}

func TestEveryCommandMeetsMirrorsAndExports(t *testing.T) {
	_, standby := mirrorPair(t)
	exported := newPortalCluster(t, "", "", "")
	exported.do(exported.grant("db", hostA))
	rows := map[string]commandRow{}
	for _, row := range commandTable {
		rows[row.Name] = row
	}
	for _, x := range commandChecks {
		for name := range strings.FieldsSeq(x.commands) {
			row, ok := rows[name]
			if delete(rows, name); !ok {
				t.Errorf("%s is listed twice, or is no command", name)
				continue
			}
			c := commandOnDB(row)
			if err := standby.m.CheckMirrors(c); (err != nil) != x.standby {
				t.Errorf("%s (%s): CheckMirrors returns %v", name, x.why, err)
			}
			if err := exported.m.CheckExports(c); (err != nil) != x.exported {
				t.Errorf("%s (%s): CheckExports returns %v", name, x.why, err)
			}
		}
	}
	for name := range rows {
		t.Errorf("add %s to commandChecks: may it change a mirror's standby, or a VDI under an NVMe host?", name)
	}
}
