package admin_test

import (
	"crypto/tls"
	"errors"
	"io/fs"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// mirrored makes the VDI vm in the set shop, and takes a round for the site b.
func mirrored(t *testing.T, w *world.World) routes {
	r := routes{t, w.Ctx, w.Machine(0).Admin()}
	w.Create("vm", 1<<20)
	r.send("POST /v1/vdis/vm/settings", `{"settings":{"mirror":"shop"}}`, "", nil)
	if _, err := r.c.MirrorSnapshot(w.Ctx, "shop", "b"); err != nil {
		t.Fatal(err)
	}
	return r
}

func (r routes) mirror() (st manage.MirrorStatus) {
	r.t.Helper()
	r.send("GET /v1/mirrors/shop", "", "", &st)
	return st
}

func TestAMirrorsLagIsNeverBetterThanKnown(t *testing.T) {
	world.Run(t, world.Options{Groups: 4}, func(t *testing.T, w *world.World) {
		r := mirrored(t, w)
		other := routes{t, w.Ctx, w.Machine(1).Admin()}
		expect := func(is manage.MirrorCondition, lag time.Duration) {
			t.Helper()
			if st := other.mirror(); st.Condition != is || st.Lag == nil || *st.Lag < lag.Seconds() || *st.Lag > lag.Seconds()+2 {
				t.Fatalf("got %s, want %s with a lag of %v", st.Text(), is, lag)
			}
		}
		report := func(change func(*manage.MirrorReport)) {
			t.Helper()
			q := manage.MirrorReport{Set: "shop", Site: "b", Since: r.mirror().Since, Equal: time.Now(), Every: 30}
			if change(&q); r.c.ReportMirror(w.Ctx, q) != nil {
				t.Fatal("the report failed")
			}
		}
		if st := r.mirror(); st.Condition != manage.MirrorNoCopy || st.Lag != nil {
			t.Fatal(st.Text())
		}
		w.Pass(10 * time.Second)
		w.Propose(&state.Command{MirrorConfirm: &state.MirrorConfirm{Set: "shop", Peer: "b", Round: r.mirror().Round}})
		expect(manage.MirrorOK, 10*time.Second)
		report(func(q *manage.MirrorReport) { q.Equal = q.Equal.Add(time.Hour) })
		report(func(q *manage.MirrorReport) { q.Since-- })
		expect(manage.MirrorOK, 10*time.Second)

		version := r.mirror().Version
		report(func(*manage.MirrorReport) { w.Pass(3 * time.Second) }) // a slow line
		expect(manage.MirrorOK, 3*time.Second)
		report(func(q *manage.MirrorReport) { q.Equal, q.Error = time.Time{}, "full\x1b[2J" })
		report(func(q *manage.MirrorReport) { q.Equal, q.Site = time.Time{}, "" }) // this site's own service
		expect(manage.MirrorFailing, 3*time.Second)
		if st, _ := other.c.Status(w.Ctx); st.Mirrors[0].Error != "full [2J" || st.Mirrors[0].Version != version {
			t.Errorf("the status has %+v", st.Mirrors)
		}
		report(func(q *manage.MirrorReport) { q.Equal = time.Time{} })
		w.Pass(6 * time.Minute)
		expect(manage.MirrorLagging, 6*time.Minute+3*time.Second)
	})
}

// The leader's clock was an hour ahead at the last round, and that hour has passed.
func TestAFastClockDoesNotHideAMirrorsLag(t *testing.T) {
	now := time.Now()
	set := &state.MirrorSet{Name: "shop", Role: state.MirrorPrimary, Equal: now}
	m := state.New()
	m.VDIs = []*state.VDI{{Vid: 1, Name: "db", MirrorID: "0123456789abcdef", Settings: map[string]string{state.MirrorSetting: "shop"}}}
	st := manage.MirrorStatusOf(m, set, manage.MirrorNews{Equal: now.Add(-time.Hour)}, now)
	if st.Condition != manage.MirrorLagging || st.LagText() != "1h0m0s" {
		t.Error(st.Text())
	}
}

func TestMirrorRolesByHTTP(t *testing.T) {
	world.Run(t, world.Options{Groups: 4}, func(t *testing.T, w *world.World) {
		r := mirrored(t, w)
		round := "DELETE /v1/vdis/vm/snapshots/" + r.mirror().Round
		r.send(round, "", "busy", nil)
		r.send(round+"?resend=1", "", "", nil)

		// A user's command waits for a round instead of failing.
		w.Propose(&state.Command{MirrorSnapshot: &state.MirrorSnapshot{Set: "shop", Peer: "b"}})
		r.send("POST /v1/vdis/vm/snapshots", `{"tag":"mine"}`, "", nil)

		disk := w.Program("guest").Disk("vm")
		if _, err := disk.WriteAt([]byte("last"), 0); err != nil {
			t.Fatal(err)
		}
		r.send("POST /v1/mirrors/shop/demote", "", "unconfirmed", nil)
		r.send("POST /v1/mirrors/shop/demote?force=1", "", "", nil)
		if _, err := disk.WriteAt([]byte("late"), 0); err == nil {
			t.Error("the guest still writes")
		}
		disk.Close()
		if st := r.mirror(); st.Role != state.MirrorDemoted || st.Heir != "b" {
			t.Errorf("after demote: %+v", st)
		}
		for _, request := range [][2]string{
			{"POST /v1/vdis/vm/resize", `{"size":4194304}`}, {"POST /v1/vdis/vm/shrink?force=1", `{"size":512}`}, {"DELETE /v1/vdis/vm"},
			{"POST /v1/vdis/vm/rename", `{"to":"x"}`}, {"POST /v1/vdis/vm/snapshots/mine/rollback"}, {"PUT /v1/vdis/vm/shared"},
			{"PUT /v1/vdis/vm/attributes/k", `{"value":""}`}, {"POST /v1/vdis/vm/settings", `{"settings":{"mirror":""}}`},
		} {
			if e := r.send(request[0], request[1], "invalid", nil); !strings.Contains(e.Text, "read-only") {
				t.Errorf("%s: %v", request[0], e)
			}
		}
		if e := r.send("POST /v1/mirrors/shop/promote", `{"wait":2}`, "stale", nil); e.Reason != manage.NotHandedOver {
			t.Errorf("a plain promotion: %+v", e)
		}
		r.send("POST /v1/mirrors/shop/yield", "", "unconfirmed", nil)
		r.send("POST /v1/mirrors/shop/yield?force=1", "", "", nil)
		var vm manage.VDI
		r.send("GET /v1/vdis/vm", "", "", &vm)
		if last := vm.Snapshots[len(vm.Snapshots)-1]; !vm.Standby || !strings.HasPrefix(last.Tag, "diverged-") {
			t.Errorf("after yield: %+v", vm)
		}
		r.send("POST /v1/mirrors/shop/promote", `{"force":true}`, "", nil)
		r.send("POST /v1/mirrors/shop/unpair?force=1", "", "", nil)
		r.send("DELETE /v1/mirrors/shop", "", "unconfirmed", nil)
		r.send("DELETE /v1/mirrors/shop?force=1", "", "", nil)
		r.send("GET /v1/mirrors/shop", "", "missing", nil)
		got := make([]byte, 4)
		if _, err := w.Program("reader").Disk("vm").ReadAt(got, 0); err != nil || string(got) != "last" {
			t.Errorf("the VDI has %q: %v", got, err)
		}
	})
}

// peerClient is a client of the user b, whose only grant is for the set shop.
func peerClient(t *testing.T, w *world.World, r routes) *manage.Client {
	var made manage.UserToken
	r.send("POST /v1/users", `{"user":"b"}`, "", &made)
	r.send("POST /v1/users/b/grant", `{"right":"mirror","patterns":["shop"]}`, "", nil)
	token, err := access.ParseToken(made.Token)
	if err != nil {
		t.Fatal(err)
	}
	signed, err := r.c.Login(w.Ctx, token)
	if err != nil {
		t.Fatal(err)
	}
	cert := &tls.Certificate{Certificate: [][]byte{signed.Certificate}, PrivateKey: token.Key}
	dialer := trust.NewDialer(trust.DialerConfig{Authority: w.Machine(0).Node().Trust().Authority(), Certificate: cert, Net: w.Net.Host("b")})
	return manage.NewClientOn(dialer, r.c.Addr())
}

func TestTheOtherSiteCanChangeNothingByAnyRoute(t *testing.T) {
	world.Run(t, world.Options{Groups: 4, Secure: true, NVMe: true}, func(t *testing.T, w *world.World) {
		r := mirrored(t, w)
		w.Snapshot("vm", "mine")
		w.Create("secret", 1<<20)
		r.send("POST /v1/vdis/secret/settings", `{"settings":{"mirror":"other"}}`, "", nil)
		peer := peerClient(t, w, r)
		defer peer.Close()
		var api struct {
			Paths map[string]map[string]struct{ OperationID string }
		}
		r.send("GET /v1/openapi.json", "", "", &api)
		// These show the user only its own part, or need no right.
		harmless := strings.Fields("listRoutes getOpenAPI getPageFile getNode getMap getUsage getFootprints getVDIHealth getAccess listVDIs listFills listLocks listMirrors listTenants listExports login signOut")
		valid := map[string]any{"propose": state.Command{MirrorEnd: &state.MirrorEnd{Set: "shop"}}, "takeGroupSnapshot": manage.GroupSnapshotRequest{VDIs: []string{"vm"}},
			"setAttribute": map[string]string{"value": ""}, "reportTraffic": struct{}{}}
		for path, methods := range api.Paths {
			set := "shop"
			if strings.HasPrefix(path, "/v1/pull/") || strings.HasSuffix(path, "/report") {
				set = "other" // for its own set, these are what the grant is for
			}
			path = strings.NewReplacer("{name}", "vm", "{snapshot}", "mine", "{set}", set, "{", "", "}", "").Replace(path)
			for method, op := range methods {
				body := valid[op.OperationID]
				if method = strings.ToUpper(method); body == nil && method != http.MethodGet {
					body = struct{}{}
				}
				if err := peer.Call(w.Ctx, method, path, body, nil); !errors.Is(err, fs.ErrPermission) && !slices.Contains(harmless, op.OperationID) {
					t.Errorf("%s %s: %v", method, path, err)
				}
			}
		}
		sets, err := peer.Mirrors(w.Ctx)
		if err != nil || len(sets.Sets) != 1 || peer.ReportMirror(w.Ctx, manage.MirrorReport{Set: "shop"}) != nil {
			t.Errorf("its own set: %+v, %v", sets, err)
		}
		r.send("POST /v1/tenants", `{"name":"acme"}`, "", nil)
		r.send("POST /v1/vdis/secret/nvme/hosts", `{"host":"nqn.2026-12.test:a"}`, "", nil)
		for _, path := range []string{"/v1/tenants", "/v1/nvme/exports"} {
			var list []any
			if err := peer.Call(w.Ctx, http.MethodGet, path, nil, &list); err != nil || len(list) > 0 {
				t.Errorf("%s shows it %v, %v", path, list, err)
			}
		}
		if m, err := peer.Map(w.Ctx); err != nil || len(m.VDIs)+len(m.Mirrors) > 0 {
			t.Errorf("its view of the map has VDIs or sets: %v", err)
		}
	})
}
