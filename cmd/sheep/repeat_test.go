package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/urfave/cli/v2"
)

const testHost = "nqn.2026-12.test:a"

// vdiChanges are the routes that change a VDI, each with its command. They start from the cluster
// of startWays and the VDIs of makeDB. TAGS in a body stands for the precondition.
var vdiChanges = []struct {
	id, route string
	line      string // after "sheep"; "": the command needs keys or data
	prepare   func(*waysCluster)
}{
	{"deleteVDI", `DELETE /v1/vdis/db`, "vdi delete db -f", nil},
	{"deleteVDI", `DELETE /v1/vdis/db?withSnapshots=1&purge=1&force=1`, "vdi delete db --with-snapshots --purge -f", nil},
	{"deleteSnapshot", `DELETE /v1/vdis/db/snapshots/one`, "vdi delete db:one -f", nil},
	{"rollBack", `POST /v1/vdis/db/snapshots/one/rollback`, "vdi rollback db:one -f", nil},
	{"rollBackGroup", `POST /v1/rollback {"vdis":["db","log"],"snapshot":"one"}`, "vdi rollback db log -s one -f", nil},
	{"undoRollback", `POST /v1/vdis/db/undo-rollback`, "vdi rollback db --undo -f", applies(state.Command{Rollback: &state.Rollback{Name: "db", Snap: "one"}})},
	{"takeSnapshot", `POST /v1/vdis/db/snapshots`, "vdi snapshot db", nil},
	{"takeGroupSnapshot", `POST /v1/snapshots {"vdis":["db","log"]}`, "vdi snapshot db log", nil},
	{"createVDI", `POST /v1/vdis {"name":"new","from":"db:one"}`, "vdi clone db:one new", nil},
	{"resizeVDI", `POST /v1/vdis/db/resize {"size":2097152}`, "vdi resize db +1M", nil},
	{"shrinkVDI", `POST /v1/vdis/db/shrink?force=1 {"size":512}`, "", nil},
	{"renameVDI", `POST /v1/vdis/db/rename {"to":"new"}`, "vdi rename db new", nil},
	{"renameVDI", `POST /v1/vdis/db/rename {"to":"mirrored"}`, "vdi rename db mirrored", applies(settingOfDB("mirror", "shop"))},
	{"configureVDI", `POST /v1/vdis/db/settings {"settings":{"iops":"500"}}`, "vdi set db iops=500", nil},
	{"configureVDI", `POST /v1/vdis/db/settings {"settings":{"snapshots":"2 daily"}}`, "vdi set db snapshots=2_daily", nil},
	{"configureSnapshot", `POST /v1/vdis/db/snapshots/one/settings {"settings":{"protected":"true"}}`, "vdi set db:one protected=true", nil},
	{"setAttribute", `PUT /v1/vdis/db/attributes/k {"value":"new"}`, "vdi setattr db k new", nil},
	{"deleteAttribute", `DELETE /v1/vdis/db/attributes/k`, "vdi setattr db k -d", nil},
	{"shareVDI", `PUT /v1/vdis/db/shared`, "vdi share db", nil},
	{"unshareVDI", `DELETE /v1/vdis/db/shared`, "vdi unshare db", applies(state.Command{SetShared: &state.SetShared{Name: "db", Shared: true}})},
	{"changeCopies", `POST /v1/vdis/db/copies?force=1 {"copies":2}`, "vdi alter-copy db -c 2 -f --no-wait", nil},
	{"changeKey", `POST /v1/vdis/db/key {"encryption":{"cipher":"a","dataKey":"a","wrap":"a","key":"b","wrapped":"b","serial":1}}`, "", encryptDB},
	{"giveUpFill", `POST /v1/vdis/db/give-up-fill?force=1 {"zeros":true}`, "vdi fill db --give-up --zeros -f", fillDB},
	{"unlockVDI", `DELETE /v1/vdis/db/lock?force=1`, "vdi lock unlock db -f", applies(openDB)},
	{"handOver", `POST /v1/vdis/db/handover`, "vdi handover db", applies(openDB)},
	{"cancelHandover", `DELETE /v1/vdis/db/handover`, "vdi handover db --cancel", applies(openDB, state.Command{HandoverVDI: &state.HandoverVDI{Name: "db", For: 1e9}})},
	{"grantHost", `POST /v1/vdis/db/nvme/hosts {"host":"` + testHost + `"}`, "nvme grant db " + testHost, servePortals},
	{"revokeHost", `DELETE /v1/vdis/db/nvme/hosts/` + testHost, "nvme revoke db " + testHost, exportDB},
	{"moveExport", `POST /v1/vdis/db/nvme/move {"node":"1"}`, "nvme move db 1", connectDB},
	{"propose", `POST /v1/propose {"deleteVDI":{"Name":"db"},"if":{"vdis":[{"Name":"db","Match":"TAGS"}]}}`, "", nil},
}

// noChanges are not GET, but change nothing that a repetition could harm.
var noChanges = strings.Fields(`
	login signIn signOut doubtDisk reportTraffic findWritten preview doctor examineNode bundle
	reportMirror offerRound confirmRound digestRound readRound`)

var (
	openDB  = state.Command{OpenSess: &state.OpenSess{Name: "db", Client: "guest", Holder: state.Member{Node: state.NoNode}, Owner: "host"}}
	keyOfDB = &state.Encryption{Cipher: "a", DataKey: "a", Wrap: "a", Key: "a", Wrapped: "a"}
)

func settingOfDB(key, value string) state.Command {
	return state.Command{SetVDI: &state.SetVDI{Name: "db", Settings: map[string]string{key: value}}}
}

func applies(list ...state.Command) func(*waysCluster) {
	return func(w *waysCluster) { w.apply(list...) }
}

func (w *waysCluster) apply(list ...state.Command) (last state.Result) {
	for _, cmd := range list {
		last, _ = w.node.Propose(w.t.Context(), &cmd)
		if last.Err() != nil {
			w.t.Errorf("%v", last.Err())
		}
	}
	return last
}

// removeDB frees the name. An exported VDI cannot be deleted, and is renamed.
func (w *waysCluster) removeDB() {
	switch m := w.node.Map(); {
	case m.Working("db") == nil:
	case m.ExportOf(m.Working("db")) != nil:
		w.apply(state.Command{RenameVDI: &state.RenameVDI{Name: "db", New: "former"}})
	default:
		w.apply(state.Command{DeleteVDI: &state.DeleteVDI{Name: "db", Force: true, Purge: true}})
	}
}

// makeDB replaces db by a new VDI, with the snapshot one and the attribute k. log has such a
// snapshot too.
func (w *waysCluster) makeDB(prepare func(*waysCluster)) {
	w.removeDB()
	for _, name := range []string{"db", "log"} {
		if w.node.Map().Working(name) == nil {
			w.apply(state.Command{CreateVDI: &state.CreateVDI{Name: name, Size: 1 << 20}}, state.Command{CloseVDI: &state.CloseVDI{Name: name, Tag: "one"}},
				state.Command{SetVDI: &state.SetVDI{Name: name, Attributes: []state.Attribute{{Key: []byte("k")}}}})
		}
	}
	if prepare != nil {
		prepare(w)
	}
}

func encryptDB(w *waysCluster) {
	w.removeDB()
	w.apply(state.Command{CreateVDI: &state.CreateVDI{Name: "db", Size: 1 << 20, Encryption: keyOfDB}})
}

func compressDB(w *waysCluster) {
	w.removeDB()
	w.apply(state.Command{CreateVDI: &state.CreateVDI{Name: "db", Size: 1 << 20, Code: &state.Coding{Compress: true}}})
}

func fillDB(w *waysCluster) {
	w.removeDB()
	staged := w.apply(state.Command{CreateVDI: &state.CreateVDI{Name: state.RestoringName("db"), Size: 1 << 20}})
	fill := state.Fill{Source: "disk.raw", Identity: "1"}
	fill.Pending.Add(0, 1)
	w.apply(state.Command{BeginFill: &state.BeginFill{Name: "db", Staged: staged.Index, Fill: fill}})
}

func servePortals(w *waysCluster) {
	w.apply(state.Command{SetPortal: &state.SetPortal{By: w.node.Map().Current(0), Addr: "192.0.2.1:4420"}})
}

func exportDB(w *waysCluster) {
	servePortals(w)
	uuid := fmt.Sprintf("%08d-0000-4000-8000-000000000000", w.node.Map().Index)
	w.apply(state.Command{GrantHost: &state.GrantHost{Name: "db", Host: testHost, UUID: uuid}})
}

// connectDB exports db to a host that has a path through node 1.
func connectDB(w *waysCluster) {
	portal := w.node.Map().Current(1)
	w.apply(state.Command{SetPortal: &state.SetPortal{By: portal, Addr: "192.0.2.2:4420"}})
	exportDB(w)
	paths := state.PathReport{UUID: w.node.Map().Working("db").ExportUUID, Hosts: []string{testHost}}
	w.apply(state.Command{ReportPaths: &state.ReportPaths{By: portal, Exports: []state.PathReport{paths}}})
}

// sizeMover shrinks VDIs that hold no data.
type sizeMover struct {
	manage.DataMover
	w *waysCluster
}

func (s sizeMover) Shrink(ctx context.Context, m *manage.Manager, r manage.ShrinkRequest) error {
	s.w.interrupt() // its session keeps all others out
	sess := s.w.apply(openDB).Sess.ID
	defer s.w.node.Propose(ctx, &state.Command{CloseSess: &state.CloseSess{ID: sess}})
	_, err := m.Do(ctx, state.Command{ResizeVDI: &state.ResizeVDI{Name: r.Name, Size: r.Size, Sess: sess}})
	return err
}

// outcome describes the cluster without the indexes and times that depend on refused commands.
func (w *waysCluster) outcome() string {
	m := w.node.Map()
	lines := []string{fmt.Sprint(len(m.Sessions), len(m.Transfers), len(m.Exports), m.Settings, m.Pool(m.DefaultPool).Copies,
		m.Level(), manage.HealthOf(m), len(w.node.Self().Disks))}
	for _, n := range m.Nodes {
		lines = append(lines, fmt.Sprint(n.Draining, n.Removed, n.Maintenance != nil))
	}
	for _, set := range m.Mirrors {
		lines = append(lines, fmt.Sprint(set.Name, set.Role, set.Peer, set.Keep, set.Heir, set.Offered))
	}
	for _, v := range m.VDIs {
		lines = append(lines, fmt.Sprint(v.Vid, v.Address(), v.State, v.Size, v.Trash != nil, v.Fill != nil, v.Handover != nil, v.Shared,
			v.Settings, v.Attributes, cmp.Or(v.Encryption, &state.Encryption{}).Serial))
	}
	return timedTags.ReplaceAllString(strings.Join(lines, "\n"), "$1")
}

var timedTags = regexp.MustCompile(`(:mirror-|:diverged-)\d{4}-\d\d-\d\dT\d{6}Z(-\w{8})?`)

// tags lists the UIDs or the ETags of db and log.
func (w *waysCluster) tags(of func(*state.Map, string) string) string {
	return of(w.node.Map(), "db") + "," + of(w.node.Map(), "log")
}

// send returns the code of a route's error, or for a command "failed" and its output. It returns ""
// for a success.
func (w *waysCluster) send(request, tags string) string {
	if !strings.Contains(request, " /v1/") {
		if tags != "" {
			request += " --if-match " + tags
		}
		if code, text := w.sheep(request); code != exitOK {
			return "failed: " + text
		}
		return ""
	}
	if strings.Contains(request, "TAGS") {
		first, _, _ := strings.Cut(tags, ",")
		var result state.Result
		failed := w.request(strings.ReplaceAll(request, "TAGS", first), &result)
		if err := result.Err(); err != nil {
			refused, _ := manage.Encode(err)
			return refused.Code
		}
		return failed.Code
	}
	if tags != "" {
		tags = `"` + strings.ReplaceAll(tags, ",", `", "`) + `"`
	}
	return w.requestIf(tags, request, new(any)).Code
}

// wantRefusal requires that a precondition has stopped a request.
func (w *waysCluster) wantRefusal(when, got string) {
	w.t.Helper()
	words := []string{"changed", "missing", "another VDI", "No VDI found"}
	if !slices.ContainsFunc(words, func(word string) bool { return strings.Contains(got, word) }) {
		w.t.Errorf("%s, the answer is %q", when, got)
	}
}

func (w *waysCluster) wantOutcome(when, want string) {
	w.t.Helper()
	if got := w.outcome(); got != want {
		w.t.Errorf("%s, the cluster has\n%s\nwant\n%s", when, got, want)
	}
}

// A request that is sent "at once" with another has read the cluster before the other one, and
// proposes after it. That is the order in which an update would be lost.
func TestChangesOfVDIsMayBeRepeated(t *testing.T) {
	tier.Slow(t)
	for _, x := range vdiChanges {
		for _, request := range slices.DeleteFunc([]string{x.route, x.line}, func(s string) bool { return s == "" }) {
			t.Run(request, func(t *testing.T) {
				w := startWays(t)
				w.makeDB(x.prepare)
				before, etags := w.outcome(), w.tags((*state.Map).ETag)
				if got := w.send(request, etags); got != "" || w.outcome() == before {
					t.Fatalf("the first request changes nothing: %s", got)
				}
				once := w.outcome()
				w.wantRefusal("twice in a row", w.send(request, etags))
				w.wantOutcome("twice in a row", once)

				w = startWays(t)
				w.makeDB(x.prepare)
				etags = w.tags((*state.Map).ETag)
				w.meanwhile.Store(new(func() {
					if got := w.send(request, etags); got != "" {
						t.Errorf("twice at once, the faster one fails: %s", got)
					}
				}))
				w.wantRefusal("twice at once", w.send(request, etags))
				w.wantOutcome("twice at once", once)

				w = startWays(t)
				w.makeDB(x.prepare)
				uids, again := w.tags((*state.Map).UID), make(chan string, 1)
				w.meanwhile.Store(new(func() {
					w.makeDB(x.prepare)
					again <- w.outcome()
				}))
				w.wantRefusal("replaced meanwhile", w.send(request, uids))
				if len(again) == 0 {
					t.Fatal("it has proposed nothing")
				}
				replaced := <-again
				w.wantOutcome("replaced meanwhile", replaced)
				w.wantRefusal("late", w.send(request, uids))
				w.wantOutcome("late", replaced)
			})
		}
	}
}

func TestEveryChangeHasARow(t *testing.T) {
	var description struct {
		Paths map[string]map[string]struct {
			OperationID string
			Parameters  []struct{ Name string }
			Responses   map[string]struct{ Headers, Content map[string]any }
		}
	}
	w := startWays(t)
	w.request("GET /v1/openapi.json", &description)
	conditional, lines := map[string]bool{}, ""
	for _, x := range vdiChanges {
		conditional[x.id], lines = x.id != "propose", lines+"\n"+x.line // which has its own field
	}
	conditional["compactVDI"] = true // its row is among the others, because it spends no ETag
	other, otherLines := rowsOfOtherChanges()
	for path, methods := range description.Paths {
		for method, op := range methods {
			id, request := op.OperationID, strings.ToUpper(method)+" "+path
			if method == "get" || slices.Contains(noChanges, id) {
				continue
			}
			_, listed := conditional[id]
			if !listed && !other[id] {
				t.Errorf("%s has no row: show in vdiChanges or in repeat_cluster_test.go that it is safe to send twice", request)
			}
			_, has412 := op.Responses["412"]
			if takes := slices.Contains(op.Parameters, struct{ Name string }{"If-Match"}); takes != conditional[id] || has412 != takes {
				t.Errorf("%s: If-Match %v, status 412 %v, want %v", request, takes, has412, conditional[id])
			}
			if !conditional[id] && w.requestIf("*", request, new(any)).Code != "invalid" {
				t.Errorf("%s ignores If-Match", request)
			}
		}
	}
	if ok := description.Paths["/v1/vdis/{name}"]["get"].Responses["200"]; ok.Headers["ETag"] == nil || ok.Content == nil {
		t.Errorf("the answer of getVDI is described as %v", ok)
	}
	for path, c := range cmdline.Commands(new(shell).app("sheep")) {
		changes := slices.ContainsFunc(strings.Fields(routeOf[path]), func(id string) bool { return conditional[id] })
		exempt := path == "vdi create" || path == "vdi compact"
		hasRow := strings.Contains(lines, "\n"+path+" ") || path == "vdi change-key"
		if changes && !exempt && (!hasRow || !slices.Contains(c.Flags, cli.Flag(ifMatchFlag))) {
			t.Errorf("sheep %s needs --if-match, and a row in vdiChanges", path)
		}
		changesOther := slices.ContainsFunc(strings.Fields(routeOf[path]), func(id string) bool { return other[id] })
		if changesOther && !changes && path != "cluster rescue" && !strings.Contains(otherLines, "\n"+path+" ") {
			t.Errorf("sheep %s needs a row in repeat_cluster_test.go", path)
		}
	}
}

func TestETagHeader(t *testing.T) {
	w := startWays(t)
	answer, err := http.Get("http://" + w.addr + "/v1/vdis/vm")
	if err != nil {
		t.Fatal(err)
	}
	io.Copy(io.Discard, answer.Body)
	answer.Body.Close()
	etag, uid := answer.Header.Get("ETag"), w.node.Map().UID("vm")
	for _, x := range [][2]string{
		{"W/" + etag, "changed"}, {`"null"`, "changed"}, {`""`, "invalid"}, {`"other", ` + etag, ""}, {etag, "changed"},
		{`"` + uid + `"`, ""}, {uid, ""}, {"*", ""},
	} {
		if got := w.requestIf(x[0], `PUT /v1/vdis/vm/attributes/k {"value":""}`, new(any)); got.Code != x[1] {
			t.Errorf("If-Match: %s gives %+v, want %q", x[0], got, x[1])
		}
	}
	if _, status := manage.Encode(state.ErrChanged); status != http.StatusPreconditionFailed {
		t.Errorf("the status is %d", status)
	}
}

func TestParallelGrowthAddsUp(t *testing.T) {
	w := startWays(t)
	w.meanwhile.Store(new(func() { w.send("vdi resize vm +2M", "") }))
	if got := w.send("vdi resize vm +1M", ""); got != "" || w.node.Map().Working("vm").Size != 4<<20 {
		t.Errorf("the VDI has %d bytes: %s", w.node.Map().Working("vm").Size, got)
	}
}

// Commands without --if-match still mean what they have read, or have asked a person about.
func TestCommandsChangeOnlyWhatTheyHaveSeen(t *testing.T) {
	replace := func(w *waysCluster) { w.makeDB(nil) }
	retake := applies(state.Command{DeleteVDI: &state.DeleteVDI{Name: "db", Snap: "one"}}, state.Command{CloseVDI: &state.CloseVDI{Name: "db", Tag: "one"}})
	for _, x := range []struct {
		line      string
		meanwhile func(*waysCluster)
	}{
		{"vdi delete db -f", replace}, {"vdi delete db:one -f", replace}, {"vdi delete db:one -f", retake},
		{"vdi rollback db:one -f", replace}, {"vdi rollback db log -s one -f", replace}, {"vdi resize db +1M", replace},
		{"vdi rename db new", replace}, {"vdi alter-copy db -c 2 -f --no-wait", replace}, {"vdi set db snapshots=2_daily", replace},
	} {
		w, again := startWays(t), make(chan string, 1)
		w.makeDB(nil)
		w.meanwhile.Store(new(func() {
			x.meanwhile(w)
			again <- w.outcome()
		}))
		if got := w.send(x.line, ""); !strings.Contains(got, "than the one that was meant") {
			t.Fatalf("sheep %s: %q", x.line, got)
		}
		w.wantOutcome(x.line, <-again)
	}
}

func TestUnlockAsksAgainAboutAnotherWriter(t *testing.T) {
	w, questions := startWays(t), 0
	w.makeDB(applies(openDB))
	client := manage.NewClient(w.addr)
	defer client.Close()
	_, err := client.Observed(manage.Observer{Confirm: func(manage.Notice) error {
		if questions++; questions > 1 {
			return manage.ErrUnconfirmed
		}
		w.apply(state.Command{Unlock: &state.Unlock{Name: "db"}}, openDB)
		return nil
	}}).UnlockVDI(t.Context(), manage.VDIRequest{Name: "db"})
	if m := w.node.Map(); err == nil || len(m.SessionsOf(m.Working("db").Vid)) != 1 {
		t.Errorf("the new writer was unlocked: %v", err)
	}
}

func TestLevel11RefusesPreconditions(t *testing.T) {
	w := startWaysAt(t, 11)
	before := w.outcome()
	if got := w.requestIf("*", "DELETE /v1/vdis/vm", new(any)); got.Reason != manage.NeedsUpgrade {
		t.Errorf("the route answers %+v", got)
	}
	for _, line := range []string{"vdi delete vm -f --if-match 0123456789abcdef", "vdi set vm:one protected=true"} {
		if got := w.send(line, ""); !strings.Contains(got, "`sheep cluster upgrade`") {
			t.Errorf("sheep %s: %q", line, got)
		}
	}
	w.wantOutcome("after refusals", before)
	for _, line := range []string{"vdi resize vm +1M", "vdi rollback vm:one -f", "vdi delete vm -f"} {
		if got := w.send(line, ""); got != "" {
			t.Errorf("sheep %s: %q", line, got)
		}
	}
}

func TestPurgeByUID(t *testing.T) {
	w := startWays(t)
	var uids []string
	for range 3 {
		w.apply(state.Command{CreateVDI: &state.CreateVDI{Name: "db", Size: 512}}, state.Command{CloseVDI: &state.CloseVDI{Name: "db", Tag: "one"}})
		uids = append(uids, w.node.Map().UID("db"))
		w.apply(state.Command{DeleteVDI: &state.DeleteVDI{Name: "db", Snap: "one"}}, state.Command{DeleteVDI: &state.DeleteVDI{Name: "db"}})
	}
	before := w.outcome()
	w.wantRefusal("with an ETag", w.send("vdi delete db --purge -f", uids[0]+".1"))
	w.wantRefusal("another change", w.send("vdi resize db 1M", uids[0]))
	w.wantOutcome("after refusals", before)
	for i, request := range []string{"vdi delete db --purge -f", "DELETE /v1/vdis/db?purge=1&force=1"} {
		if got := w.send(request, uids[2*i]); got != "" {
			t.Errorf("%s: %s", request, got)
		}
		w.wantRefusal("twice in a row", w.send(request, uids[2*i]))
	}
	if left := w.node.Map().TrashOf("db"); len(left) != 2 || left[1].Last().UID != uids[1] {
		t.Errorf("the trash has %+v", left)
	}
}

func TestLateCompactionIsRefused(t *testing.T) {
	w := startWays(t)
	w.makeDB(compressDB)
	client := manage.NewClient(w.addr)
	defer client.Close()
	conditional, err := client.IfMatch(t.Context(), []string{"db"}, w.node.Map().UID("db"))
	if err != nil {
		t.Fatal(err)
	}
	w.makeDB(compressDB)
	if _, err := conditional.CompactVDI(t.Context(), manage.VDIRequest{Name: "db"}); !errors.Is(err, state.ErrChanged) {
		t.Errorf("the answer is %v", err)
	}
}
