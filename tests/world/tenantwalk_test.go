package world

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// The tables say what a tenant gets when it aims each command, route and message at the VDI of
// another. Something new fails the test until it has a row.
//
// In a row, THEIRS is that VDI, GONE another in the trash, ITEM its id there, and SESSION that of
// the writer of THEIRS. The tenant has acme.own with the snapshot s, and acme.old in the trash.
// HOST is the other tenant's NVMe host, and OURS the tenant's own.

// tenantCommands are those that a tenant may propose for its own VDIs. All must be refused.
var tenantCommands = map[string][]string{
	"createVDI":  {`"Name":"THEIRS","Size":512`, `"Name":"restoring/THEIRS","Size":512`},
	"cloneVDI":   {`"Name":"THEIRS","Snap":"s","New":"acme.new"`, `"Name":"THEIRS","Snap":"1","New":"acme.new"`, `"Name":"acme.own","Snap":"s","New":"THEIRS"`},
	"deleteVDI":  {`"Name":"THEIRS","Force":true`, `"Name":"THEIRS","Snap":"s"`},
	"resizeVDI":  {`"Name":"THEIRS","Size":99999744`, `"Name":"THEIRS","Size":512,"Sess":SESSION`},
	"renameVDI":  {`"Name":"THEIRS","New":"acme.new"`, `"Name":"acme.own","New":"THEIRS"`},
	"rollback":   {`"Name":"THEIRS","Snap":"s"`, `"Name":"THEIRS","Undo":true`},
	"undelete":   {`"Name":"GONE","As":"acme.new"`, `"Name":"acme.old","Item":ITEM`, `"Name":"acme.old","As":"THEIRS"`},
	"purgeTrash": {`"Items":[ITEM]`, `"Items":[ITEM],"Name":"acme.old"`, `"Items":[ITEM],"Name":"GONE"`},
	"setShared":  {`"Name":"THEIRS","Shared":true`},
	"changeKey":  {`"Name":"THEIRS"`},
	"setVDI": {`"Name":"THEIRS","Settings":{"iops":"10"}`, `"Name":"THEIRS","Attributes":[{"key":"aw=="}]`, `"Name":"acme.own","Settings":{"guest":"g"}`,
		`"Name":"acme.own","Settings":{"guest":"THEIRS"}`, `"Name":"THEIRS","Settings":{"guest":"acme.g"}`},
	"closeVDI":    {`"Name":"THEIRS"`, `"Name":"acme.own","Also":["THEIRS"]`},
	"openSess":    {`"Name":"THEIRS","Client":"acme-user/1","Holder":{"node":4294967295}`},
	"openRead":    {`"Name":"THEIRS","Snap":"s","Client":"acme-user/1","Holder":{"node":4294967295}`},
	"closeSess":   {`"ID":SESSION`},
	"replayed":    {`"Sess":SESSION,"Index":1`},
	"confirmSess": {`"Sess":SESSION`},
	"offerHook":   {`"Sess":SESSION`},
	"quiesced":    {`"Sess":SESSION`},
	"thawed":      {`"Sess":SESSION`},
	"unlock":      {`"Name":"THEIRS"`},
	"handoverVDI": {`"Name":"THEIRS","For":60000000000`},
	"endHandover": {`"Name":"THEIRS"`},

	"beginFill":   {`"Name":"THEIRS"`, `"Name":"acme.new","Restore":{"Name":"acme.new","Origin":"x"}`},
	"openFill":    {`"Name":"THEIRS","Client":"acme-user/1"`, `"Name":"acme.own","Client":"acme-user/1"`},
	"advanceFill": {`"Sess":SESSION`},
	"giveUpFill":  {`"Name":"THEIRS"`},

	"prepareRollback": {`"Name":"THEIRS"`},
	"groupRollback":   {`"VDIs":[{"Name":"acme.own","Snap":"s"},{"Name":"THEIRS","Snap":"s"}]`},

	"grantHost": {`"Name":"THEIRS","Snap":"s","Host":"OURS"`, `"Name":"acme.own","Host":"HOST"`, `"Name":"acme.own","Host":"OURS","NoAuth":true`,
		`"Name":"debian","Snap":"s","Host":"OURS"`},
	"revokeHost":      {`"Name":"THEIRS","Snap":"s","Host":"HOST"`, `"Name":"acme.own","Host":"HOST"`},
	"renewHostSecret": {`"Host":"HOST"`, `"Host":""`},
	"endOldSecrets":   {`"Host":"HOST"`, `"Host":""`},
}

// closedCommands are refused for the tenant's role, whatever they hold.
var closedCommands = strings.Fields(`
	format register ended inService resume sync recovered nodeOut disks set shutdown addPool freezeVDI abortClose
	restoreVDI collected force setUser setGrants setPublic setTenant alterCopy defaultCopies transferred ageTrash
	expireMinutely yieldHistory
	removePool recordSpace recordHoldings backedUp backupEnded nameNode startMaintenance endMaintenance setClass rebalance
	replaceHolders countWrites setPeerAddrs advanceQuiesce trust raise setTenantHost moveExport setPortal reportPaths
	acknowledge endAcknowledgement
	mirrorSnapshot mirrorConfirm mirrorThin mirrorDiverged mirrorFollow mirrorUpdate mirrorDemote mirrorPromote
	mirrorYield mirrorEnd mirrorSeed mirrorKeep mirrorRemember mirrorVerified mirrorRepair`)

// tenantRoutes are those that a tenant may call. A row has the status, then what follows the
// route's path: a query, or a space and the body. The path's {name} is THEIRS, unless the row
// begins with another.
var tenantRoutes = map[string][]string{
	"getStatus": {"200"}, "getSpace": {"200", "200?copies=1"}, "getNode": {"200"}, "getAccess": {"200"}, "listTenants": {"200"},
	"listRoutes": {"200"}, "getOpenAPI": {"200"}, "getPageFile": {"200"}, "login": {"400 {}"}, "signOut": {"400"},
	"getPage": {"200", "200?q=hidden"}, "signIn": {"400"},
	"listVDIs": {"200"}, "listLocks": {"200"}, "listMirrors": {"200"}, "listTrash": {"200", "200?vdi=GONE"},
	"listFills": {"200"}, "getTop": {"200", "404?vdi=THEIRS"},
	"getEventLog": {"403", "403?self=1", "403?vdi=THEIRS", "403?vdi=GONE", "200?vdi=acme.own"},
	"getUsage":    {"200?all=1"}, "getFootprints": {"200?all=1"}, "getVDIHealth": {"200", "200?vdi=THEIRS"},
	"getMap":  {"200", "200?after=1", "200?vdi=acme.own", "403?vdi=THEIRS", "403?vdi=THEIRS&after=1"},
	"propose": {`403 {"by":"root","tenant":"rival","deleteVDI":{"Name":"THEIRS","Force":true}}`},

	"createVDI": {`403 {"name":"THEIRS","size":512}`, `403 {"name":"acme.new","from":"THEIRS:s"}`, `403 {"name":"acme.new","from":"THEIRS:s","fullCopy":true}`,
		`403 {"name":"acme.new","from":"acme.own:s","fullCopy":true}`, `403 {"name":"acme.new","size":512,"prealloc":true}`},
	"getVDI": {"403"}, "awaitCopies": {"403"}, "deleteVDI": {"403", "403?purge=1&force=1", "GONE 403?purge=1&force=1"},
	"renameVDI": {`403 {"to":"acme.new"}`, `acme.own 403 {"to":"THEIRS"}`}, "resizeVDI": {`403 {"size":99999744}`},
	"configureVDI": {`403 {"settings":{"iops":"10"}}`, `acme.own 403 {"settings":{"mirror":"rivalset"}}`},
	"shareVDI":     {"403"}, "unshareVDI": {"403"},
	"changeKey":    {`403 {"encryption":{"cipher":"a","dataKey":"a","wrap":"a","key":"a","wrapped":"a"}}`},
	"getAttribute": {"403"}, "setAttribute": {`403 {"value":"1"}`}, "deleteAttribute": {"403"},
	"unlockVDI": {"403?force=1"}, "handOver": {"403"}, "cancelHandover": {"403"},
	"takeSnapshot": {"403"}, "takeGroupSnapshot": {`403 {"vdis":["acme.own","THEIRS"]}`},
	"configureSnapshot": {`403 {"settings":{"protected":"true"}}`, `acme.own 403 {"settings":{"protected":"true"}}`},
	"deleteSnapshot":    {"403"}, "rollBack": {"403"}, "undoRollback": {"403"},
	"getHistory": {"403", "acme.own 200"}, "getSnapshotAt": {"403"}, "rollBackGroup": {`403 {"vdis":["acme.own","THEIRS"],"snapshot":"s"}`},
	"undelete":      {`GONE 403?force=1 {"as":"acme.new"}`, `acme.old 404?force=1 {"id":ITEM}`, `acme.old 403?force=1 {"as":"THEIRS"}`},
	"purgeTrash":    {"404", "404?vdi=GONE"},
	"reportTraffic": {`403 {"vdi":"THEIRS"}`},

	"listExports":   {"200", "403?vdi=THEIRS"},
	"grantHost":     {`403 {"host":"OURS","snapshot":"s"}`, `acme.own 403 {"host":"HOST"}`, `acme.own 403 {"host":"OURS","noAuth":true}`},
	"revokeHost":    {"403?snapshot=s&force=1"},
	"getHostSecret": {"403"}, "renewHostSecret": {"403"}, "endOldSecretsOf": {"403?force=1"},

	"reportMirror": {"403 {}"}, "offerRound": {"403 {}"}, "streamRound": {"403"}, "confirmRound": {"403 {}"}, "digestRound": {"403 {}"}, "readRound": {"403 {}"},
}

// closedRoutes are refused for the tenant's role.
var closedRoutes = strings.Fields(`
	acknowledge endAcknowledgement
	addDisk awaitDrain awaitDriveRemoval awaitRecovery awaitStatus bundle cancelDrain cancelRescue changeCopies
	check compactGroups compactVDI configure createJoinToken createTenant createToken createUser deleteJoinToken
	deleteTenant deleteToken deleteUser demoteMirror doctor doubtDisk drainNode endMaintenance endMirror
	examineNode findWritten forceRecovery format getAudit getCondition getFindings getHealth getLog
	getMetrics getMirror getMirrorHistory getOptions getProfile getRecovery getSecurity getTraffic
	getZeros giveUpFill grant importCertificate join joinRescue keepMirror listEvents listJoinTokens listNodes okToStop ping
	preview previewForce previewRescue previewUndoRescue promoteMirror removeDisk removeNode rescue revoke rotateAuthority
	setDefaultCopies setDriveClass setPublicMetrics setQuota setRole setSecurity setVNodes shrinkVDI shutdown
	signServer startMaintenance stopNode undoRescue unpairMirror upgrade verify yieldMirror
	addTenantHost removeTenantHost moveExport renewHostSecrets endOldSecrets`)

// The messages that a tenant may send. Those with data are aimed at THEIRS, and those that name a
// client at its writer. The others have no subject, or are walked elsewhere: the tenant's program
// watches the map, and the commands are proposed.
var (
	dataKinds   = []wire.Kind{wire.KindRead, wire.KindWrite, wire.KindZero, wire.KindTrim, wire.KindFlush, wire.KindExtents, wire.KindVacant}
	clientKinds = []wire.Kind{wire.KindHello, wire.KindKeep, wire.KindWanted, wire.KindRelay}
	openKinds   = []wire.Kind{wire.KindPing, wire.KindWho}
	walkedKinds = []wire.Kind{wire.KindWatch, wire.KindPropose}
)

// closedKinds are for nodes.
var closedKinds = strings.Fields(`
	append acks commits sync activate map-check preload sync-start unit-list unit-get copy-data copy-end copy-drop
	sync-end verify once digests ages flaws offer fetch rotten transfer shard-read shard-put shard-list shard-delete shard-verify
	shard-notice renew map command view exited closed join rescue report drives`)

// walk is the tenant acme beside the tenant rival.
type walk struct {
	*testing.T
	w    *World
	acme *tenant
	// Each row is sent twice: for what exists, and for what does not.
	real, absent *strings.Replacer
}

func TestATenantGetsNothingOfAnother(t *testing.T) {
	Run(t, Options{Secure: true, Nodes: 1, Groups: 4, Trash: true}, func(t *testing.T, w *World) {
		k := startWalk(t, w)
		before := k.contents()
		k.acme.program()
		k.commands()
		k.routes()
		k.messages()
		if after := k.contents(); after != before {
			t.Errorf("the cluster has changed:\n%s\n%s", before, after)
		}
		// No row has these names, so no answer may.
		for _, word := range []string{"rival.hidden", "rival-user", "rivalguest", "rivalmirror"} {
			if where := k.acme.heard(word); where != "" {
				t.Errorf("the tenant has received %s: %q", word, where)
			}
		}
		if k.acme.heard("acme.old") == "" {
			t.Error("the test does not see what the tenant receives")
		}
	})
}

const ownHost, realHost, absentHost = "nqn.2026-12.test:acme", "nqn.2026-12.test:real", "nqn.2026-12.test:none"

func startWalk(t *testing.T, w *World) *walk {
	k, root := &walk{T: t, w: w, acme: w.addTenant("acme", state.Quota{})}, w.Machine(0).Admin()
	rival := w.addTenant("rival", state.Quota{VDIs: new(uint64(1))}) // it has a finding
	must(root.SetQuota(w.Ctx, manage.QuotaRequest{Name: "acme", Terms: &manage.Terms{MaySet: &[]string{"guest", "mirror"}}}))
	must(root.SetQuota(w.Ctx, manage.QuotaRequest{Name: "rival", Terms: &manage.Terms{Defaults: map[string]string{"backup": "false"}}}))
	for _, name := range []string{"rival.real", "rival.hidden", "rival.lost", "rival.hidden2", "acme.old", "debian"} {
		w.Create(name, 1<<20)
		w.Snapshot(name, "s")
	}
	// Both tenants have a clone of one image, and the rival reads it.
	for _, u := range []*tenant{k.acme, rival} {
		must(root.Grant(w.Ctx, manage.GrantRequest{User: u.user, Right: "read", Patterns: []string{"debian:s"}}))
	}
	must(root.CreateVDI(w.Ctx, manage.CreateRequest{Name: "acme.own", From: "debian:s"}))
	must(root.CreateVDI(w.Ctx, manage.CreateRequest{Name: "rival.hidden3", From: "debian:s"}))
	must(root.ConfigureVDI(w.Ctx, manage.SettingsRequest{Name: "rival.hidden", Settings: map[string]string{"guest": "rivalguest", "mirror": "rivalmirror"}}))
	w.Snapshot("acme.own", "s")
	for _, name := range []string{"rival.lost", "rival.hidden2", "acme.old"} {
		must(root.DeleteVDI(w.Ctx, manage.DeleteRequest{Name: name}))
	}
	w.Propose(&state.Command{SetPortal: &state.SetPortal{By: w.Map().Current(0), Addr: "10.0.0.1:4420"}})
	for host, name := range map[string]string{ownHost: "acme", realHost: "rival", "nqn.2026-12.test:rival.hidden": "rival"} {
		must(root.AddTenantHost(w.Ctx, manage.AddTenantHostRequest{Name: name, Host: host}))
		if name == "rival" {
			must(rival.admin(w.Machine(0)).GrantHost(w.Ctx, manage.GrantHostRequest{Name: "rival.real", Snapshot: "s", Host: host}))
		}
	}
	must(root.GrantHost(w.Ctx, manage.GrantHostRequest{Name: "debian", Snapshot: "s", Host: "nqn.2026-12.test:rivalguest"}))
	p := rival.program()
	p.Disk("debian:s")
	must(p.Disk("rival.hidden").WriteAt([]byte("data"), 0))
	session, item := fmt.Sprint(p.Disk("rival.real").Session()), fmt.Sprint(w.Map().TrashOf("rival.lost")[0].ID)
	k.real = strings.NewReplacer("THEIRS", "rival.real", "GONE", "rival.lost", "ITEM", item, "SESSION", session, "HOST", realHost, "OURS", ownHost)
	k.absent = strings.NewReplacer("THEIRS", "rival.none", "GONE", "rival.void", "ITEM", "987654", "SESSION", session, "HOST", absentHost, "OURS", ownHost)
	return k
}

// contents is the map without what changes by itself.
func (k *walk) contents() string {
	m := *k.w.Map()
	vdis := slices.Clone(m.VDIs)
	for i, v := range vdis {
		if v.Trash != nil {
			vdis[i] = &state.VDI{Vid: v.Vid, Name: v.Trash.Home}
		}
	}
	var tenants []state.Tenant
	for _, t := range m.Tenants {
		tenants = append(tenants, *t)
		tenants[len(tenants)-1].Holds = nil
	}
	return string(must(json.Marshal([]any{vdis, m.Sessions, m.Access, tenants, m.Exports, m.HostSerials, m.Mirrors, m.Pools, m.Settings})))
}

// alike sends a row for a VDI that exists and for one that does not, and returns the first answer.
// They may differ only in what the row itself says.
func (k *walk) alike(row string, send func(string) string) string {
	answer := send(k.real.Replace(row))
	if strings.HasPrefix(answer, "200") && k.real.Replace(row) == row {
		return answer
	}
	back := strings.NewReplacer("rival.none", "rival.real", "rival.void", "rival.lost", absentHost, realHost, "987654", k.real.Replace("ITEM"))
	if other := back.Replace(send(k.absent.Replace(row))); other != answer {
		k.Errorf("%s tells what exists:\n%s\n%s", row, answer, other)
	}
	return answer
}

func (k *walk) send(h wire.Header, meta []byte) (wire.Status, []byte) {
	conn := must(wire.DialCaller(k.acme, k.w.Machine(0).Host+Port, time.Minute))
	defer conn.Close()
	ctx, cancel := context.WithTimeout(k.w.Ctx, time.Minute)
	defer cancel()
	h, answer, _, err := conn.Do(ctx, h.WithLevel(state.NewestLevel), meta, nil)
	return must(h, err).Status, answer
}

const forTheRole = "has the role client"

func refusedForTheRole(answer string) bool {
	return strings.Contains(answer, forTheRole) || strings.Contains(answer, "only nodes may do this")
}

func (k *walk) commands() {
	propose := func(text string) string {
		status, answer := k.send(wire.Header{Kind: wire.KindPropose}, append([]byte{state.NewestLevel}, text...))
		var res state.Result
		if status == wire.StatusOK && json.Unmarshal(answer, &res) == nil {
			return cmp.Or(res.Error, "done")
		} else if status != wire.StatusDenied {
			k.Errorf("%s: %s %s", text, status, answer)
		}
		return string(answer)
	}
	left := slices.Concat(slices.Collect(maps.Keys(tenantCommands)), closedCommands)
	for f := range reflect.TypeFor[state.Command]().Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.Type.Kind() != reflect.Pointer {
			continue
		}
		left = k.tick(left, "the command", name)
		if answer := propose(fmt.Sprintf(`{%q:{}}`, name)); slices.Contains(closedCommands, name) && !refusedForTheRole(answer) {
			k.Errorf("%s: %s", name, answer)
		}
		for _, fields := range tenantCommands[name] {
			row := fmt.Sprintf(`{"by":"root","tenant":"rival",%q:{%s}}`, name, fields)
			answer := k.alike(row, propose)
			if !strings.HasPrefix(answer, "access denied") && !strings.Contains(answer, "the trash") {
				k.Errorf("%s: %s", row, answer)
			}
		}
	}
	k.noneLeft(left)
}

func (k *walk) tick(left []string, what, name string) []string {
	i := slices.Index(left, name)
	if i < 0 {
		k.Errorf("%s %s needs a row in this test's tables", what, name)
		return left
	}
	return slices.Delete(left, i, i+1)
}

func (k *walk) noneLeft(left []string) {
	if len(left) > 0 {
		k.Errorf("the tables have rows twice, or for what does not exist: %v", left)
	}
}

func (k *walk) routes() {
	var api struct {
		Paths map[string]map[string]struct{ OperationID string }
	}
	if _, text := k.w.requestOn(k.acme, "GET /v1/openapi.json"); json.Unmarshal([]byte(text), &api) != nil {
		k.Fatal(text)
	}
	request := func(line string) string {
		status, answer := k.w.requestOn(k.acme, line)
		return fmt.Sprint(status, " ", answer)
	}
	left := slices.Concat(slices.Collect(maps.Keys(tenantRoutes)), closedRoutes)
	for path, methods := range api.Paths {
		for method, op := range methods {
			line := func(name, rest string) string {
				fill := strings.NewReplacer("{name}", name, "{snapshot}", "s", "{id}", "ITEM", "{set}", "rivalset", "{tenant}", "acme", "{host}", "HOST", "{file}", "page.css", "{", "", "}", "")
				return strings.ToUpper(method) + " " + fill.Replace(path) + rest
			}
			left = k.tick(left, "the route", op.OperationID)
			if slices.Contains(closedRoutes, op.OperationID) {
				answer := request(k.real.Replace(line("acme.own", " {}")))
				if !strings.HasPrefix(answer, fmt.Sprint(http.StatusForbidden)) || !refusedForTheRole(answer) {
					k.Errorf("%s: %.300s", op.OperationID, answer)
				}
			}
			for _, row := range tenantRoutes[op.OperationID] {
				name := "THEIRS"
				if row[0] > '9' {
					name, row, _ = strings.Cut(row, " ")
				}
				sent := line(name, row[3:])
				answer := k.alike(sent, request)
				if answer[:3] != row[:3] || refusedForTheRole(answer) || row[:3] == "200" && strings.Contains(answer, "rival") {
					k.Errorf("%s: %.600s; want %s", sent, answer, row[:3])
				}
			}
		}
	}
	k.noneLeft(left)
}

func (k *walk) messages() {
	m := k.w.Map()
	left := slices.Clone(closedKinds)
	for _, kind := range slices.Concat(dataKinds, clientKinds, openKinds, walkedKinds) {
		left = append(left, kind.String())
	}
	expect := func(want wire.Status, kind wire.Kind, v *state.VDI, meta []byte) string {
		g := m.Group(m.GroupFor(v, 0))
		status, answer := k.send(wire.Header{Kind: kind, Group: uint32(g.ID), Term: g.Term}, meta)
		if status != want || strings.Contains(string(answer), "rival") {
			k.Errorf("%s: %s %q, want %s", kind, status, answer, want)
		}
		return string(answer)
	}
	io := func(v *state.VDI) []byte {
		return (&wire.IO{Key: uint64(v.Root) << 32, Vid: v.Vid, Gen: v.Gen, SessGen: v.SessGen, Len: 512}).Append(nil)
	}
	relay := func(kind wire.Kind, client string, v *state.VDI) []byte {
		return (&wire.Relay{Kind: kind, Client: client, Meta: io(v)}).Append(nil)
	}
	own, theirs := m.Working("acme.own"), m.Working("rival.hidden")
	writer := m.SessionsOf(theirs.Vid)[0].Client
	for kind := range wire.KindAnswer {
		if strings.HasPrefix(kind.String(), "kind ") {
			continue
		}
		left = k.tick(left, "the message", kind.String())
		switch {
		case slices.Contains(closedKinds, kind.String()):
			if answer := expect(wire.StatusDenied, kind, theirs, io(theirs)); !refusedForTheRole(answer) {
				k.Errorf("%s: %s", kind, answer)
			}
		case slices.Contains(dataKinds, kind):
			for _, v := range []*state.VDI{theirs, m.VDI(theirs.Parent), m.Working("debian")} {
				expect(wire.StatusDenied, kind, v, io(v))
				expect(wire.StatusDenied, wire.KindRelay, v, relay(kind, "acme-user/1", v))
			}
		case slices.Contains(openKinds, kind):
			expect(wire.StatusOK, kind, theirs, nil)
		}
	}
	expect(wire.StatusDenied, wire.KindHello, own, (&wire.ClientHello{Client: writer}).Append(nil))
	expect(wire.StatusDenied, wire.KindKeep, own, []byte(writer))
	expect(wire.StatusDenied, wire.KindWanted, own, []byte(writer))
	expect(wire.StatusDenied, wire.KindRelay, own, relay(wire.KindRead, writer, own))
	k.noneLeft(left)

	// The tenant's own VDI passes the gate. Its primary must refuse the key of another family.
	g := m.Group(m.GroupFor(theirs, 0))
	mixed := &wire.IO{Key: uint64(theirs.Root) << 32, Vid: own.Vid, Gen: own.Gen, Len: 4096}
	if status, _ := k.send(wire.Header{Kind: wire.KindRelay, Group: uint32(g.ID), Term: g.Term},
		(&wire.Relay{Kind: wire.KindRead, Client: "acme-user/2", Meta: mixed.Append(nil)}).Append(nil)); status == wire.StatusOK {
		k.Error("the tenant has read an object of another family")
	}
}
