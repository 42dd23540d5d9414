package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/admin/admintest"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// sameWays are requests that must have one outcome by the command line, by their route, and as a
// raw command. Each starts from the cluster of startWays.
var sameWays = []struct {
	outcome string // the code of the error, or "ok"
	line    string // after "sheep"; _ stands for a space
	route   string // method, path and body
	command string
}{
	{"ok", "vdi create new 1M", `POST /v1/vdis {"name":"new","size":1048576}`, `"createVDI":{"Name":"new","Size":1048576}`},
	{"ok", "vdi create new 1000 -c 2 --shared", `POST /v1/vdis {"name":"new","size":1000,"copies":2,"multiWriter":true}`, `"createVDI":{"Name":"new","Size":1000,"Copies":2,"Shared":true}`},
	{"exists", "vdi create vm 512", `POST /v1/vdis {"name":"vm","size":512}`, `"createVDI":{"Name":"vm","Size":512}`},
	{"invalid", "vdi create new 512 -c 9", `POST /v1/vdis {"name":"new","size":512,"copies":9}`, `"createVDI":{"Name":"new","Size":512,"Copies":9}`},
	{"invalid", "vdi create new 512 -c -1", `POST /v1/vdis {"name":"new","size":512,"copies":-1}`, `"createVDI":{"Name":"new","Size":512,"Copies":-1}`},
	{"ok", "vdi create new 512 -c 2:1", `POST /v1/vdis {"name":"new","size":512,"code":"2:1"}`, `"createVDI":{"Name":"new","Size":512,"Code":{"data":2,"parity":1,"compress":true}}`},
	{"ok", "vdi create new 512 -c 2:1 --compress=false", `POST /v1/vdis {"name":"new","size":512,"code":"2:1","compress":false}`, `"createVDI":{"Name":"new","Size":512,"Code":{"data":2,"parity":1}}`},
	{"ok", "vdi create new 512 --compress", `POST /v1/vdis {"name":"new","size":512,"compress":true}`, `"createVDI":{"Name":"new","Size":512,"Code":{"compress":true}}`},
	{"invalid", "vdi create new 512 -c 4:2", `POST /v1/vdis {"name":"new","size":512,"code":"4:2"}`, `"createVDI":{"Name":"new","Size":512,"Code":{"data":4,"parity":2}}`},
	{"invalid", "vdi create new 512 -c 2:0", `POST /v1/vdis {"name":"new","size":512,"code":"2:0"}`, `"createVDI":{"Name":"new","Size":512,"Code":{"data":2}}`},
	{"invalid", "vdi create a_b 512", `POST /v1/vdis {"name":"a b","size":512}`, `"createVDI":{"Name":"a b","Size":512}`},
	{"invalid", "vdi create a:b 512", `POST /v1/vdis {"name":"a:b","size":512}`, `"createVDI":{"Name":"a:b","Size":512}`},
	{"invalid", "vdi create new 0", `POST /v1/vdis {"name":"new","size":0}`, `"createVDI":{"Name":"new"}`},

	{"ok", "vdi clone vm -s one new", `POST /v1/vdis {"name":"new","from":"vm:one"}`, `"cloneVDI":{"Name":"vm","Snap":"one","New":"new"}`},
	{"missing", "vdi clone vm -s two new", `POST /v1/vdis {"name":"new","from":"vm:two"}`, `"cloneVDI":{"Name":"vm","Snap":"two","New":"new"}`},
	{"invalid", "vdi clone vm new", `POST /v1/vdis {"name":"new","from":"vm"}`, `"cloneVDI":{"Name":"vm","New":"new"}`},
	{"invalid", "vdi clone vm -s one a_b", `POST /v1/vdis {"name":"a b","from":"vm:one"}`, `"cloneVDI":{"Name":"vm","Snap":"one","New":"a b"}`},

	{"ok", "vdi snapshot vm -s two", `POST /v1/vdis/vm/snapshots {"tag":"two"}`, `"closeVDI":{"Name":"vm","Tag":"two"}`},
	{"exists", "vdi snapshot vm -s one", `POST /v1/vdis/vm/snapshots {"tag":"one"}`, `"closeVDI":{"Name":"vm","Tag":"one"}`},
	{"invalid", "vdi snapshot vm -s 7", `POST /v1/vdis/vm/snapshots {"tag":"7"}`, `"closeVDI":{"Name":"vm","Tag":"7"}`},
	{"ok", "vdi snapshot vm open -s two", `POST /v1/snapshots {"vdis":["vm","open"],"tag":"two"}`, `"closeVDI":{"Name":"vm","Also":["open"],"Tag":"two"}`},
	{"missing", "vdi snapshot vm none", `POST /v1/snapshots {"vdis":["vm","none"]}`, `"closeVDI":{"Name":"vm","Also":["none"]}`},
	{"invalid", "vdi snapshot vm vm", `POST /v1/snapshots {"vdis":["vm","vm"]}`, `"closeVDI":{"Name":"vm","Also":["vm"]}`},

	{"ok", "vdi rollback vm -s one -f", `POST /v1/vdis/vm/snapshots/one/rollback`, `"rollback":{"Name":"vm","Snap":"one"}`},
	{"missing", "vdi rollback vm -s two -f", `POST /v1/vdis/vm/snapshots/two/rollback`, `"rollback":{"Name":"vm","Snap":"two"}`},
	{"ok", "vdi rollback vm --at 2999-01-01 -f", `POST /v1/rollback {"vdis":["vm"],"at":"2999-01-01T00:00:00Z"}`, `"rollback":{"Name":"vm","Snap":"1"}`},
	{"invalid", "vdi rollback vm vm -s one -f", `POST /v1/rollback {"vdis":["vm","vm"],"snapshot":"one"}`, `"groupRollback":{}`},
	{"missing", "vdi rollback vm --undo -f", `POST /v1/vdis/vm/undo-rollback`, `"rollback":{"Name":"vm","Undo":true}`},

	{"ok", "vdi resize open 2M --reconnect", `POST /v1/vdis/open/resize {"size":2097152,"reconnect":true}`, `"resizeVDI":{"Name":"open","Size":2097152,"Reconnect":true}`},
	{"invalid", "vdi resize vm 17P", `POST /v1/vdis/vm/resize {"size":19140298416324608}`, `"resizeVDI":{"Name":"vm","Size":19140298416324608}`},
	{"missing", "vdi resize none 512", `POST /v1/vdis/none/resize {"size":512}`, `"resizeVDI":{"Name":"none","Size":512}`},

	{"ok", "vdi clone vm -s one new --shared", `POST /v1/vdis {"name":"new","from":"vm:one","multiWriter":true}`, `"cloneVDI":{"Name":"vm","Snap":"one","New":"new","Shared":true}`},
	{"missing", "vdi fill vm --give-up -f", `POST /v1/vdis/vm/give-up-fill?force=1`, `"giveUpFill":{"Name":"vm"}`},
	{"ok", "vdi share vm", `PUT /v1/vdis/vm/shared`, `"setShared":{"Name":"vm","Shared":true}`},
	{"busy", "vdi share open", `PUT /v1/vdis/open/shared`, `"setShared":{"Name":"open","Shared":true}`},
	{"missing", "vdi unshare none", `DELETE /v1/vdis/none/shared`, `"setShared":{"Name":"none"}`},

	{"ok", "vdi rename vm new", `POST /v1/vdis/vm/rename {"to":"new"}`, `"renameVDI":{"Name":"vm","New":"new"}`},
	{"exists", "vdi rename vm open", `POST /v1/vdis/vm/rename {"to":"open"}`, `"renameVDI":{"Name":"vm","New":"open"}`},
	{"invalid", "vdi rename vm a_b", `POST /v1/vdis/vm/rename {"to":"a b"}`, `"renameVDI":{"Name":"vm","New":"a b"}`},

	{"ok", "vdi set vm bandwidth=1.5G", `POST /v1/vdis/vm/settings {"settings":{"bandwidth":"1.5G"}}`, `"setVDI":{"Name":"vm","Settings":{"bandwidth":"1.5G"}}`},
	{"invalid", "vdi set vm iops=1", `POST /v1/vdis/vm/settings {"settings":{"iops":"1"}}`, `"setVDI":{"Name":"vm","Settings":{"iops":"1"}}`},
	{"invalid", "vdi set vm color=red", `POST /v1/vdis/vm/settings {"settings":{"color":"red"}}`, `"setVDI":{"Name":"vm","Settings":{"color":"red"}}`},
	{"ok", "vdi set vm:one protected=true", `POST /v1/vdis/vm/snapshots/one/settings {"settings":{"protected":"true"}}`, `"setVDI":{"Name":"vm","Snap":"one","Settings":{"protected":"true"}}`},
	{"invalid", "vdi set vm:one iops=500", `POST /v1/vdis/vm/snapshots/one/settings {"settings":{"iops":"500"}}`, `"setVDI":{"Name":"vm","Snap":"one","Settings":{"iops":"500"}}`},
	{"ok", "vdi setattr vm a/b c", `PUT /v1/vdis/vm/attributes/a%2Fb {"value":"c"}`, `"setVDI":{"Name":"vm","Attributes":[{"key":"YS9i","value":"Yw=="}]}`},
	{"exists", "vdi setattr vm k c -x", `PUT /v1/vdis/vm/attributes/k {"base64":"Yw==","exclusive":true}`, `"setVDI":{"Name":"vm","Attributes":[{"key":"aw=="}],"Create":true}`},
	{"ok", "vdi setattr vm k -d", `DELETE /v1/vdis/vm/attributes/k`, `"setVDI":{"Name":"vm","Remove":["aw=="]}`},
	{"missing", "vdi setattr vm c -d", `DELETE /v1/vdis/vm/attributes/c`, `"setVDI":{"Name":"vm","Remove":["Yw=="]}`},

	{"ok", "vdi handover open --to 192.0.2.1", `POST /v1/vdis/open/handover {"to":"192.0.2.1"}`, `"handoverVDI":{"Name":"open","To":["192.0.2.1"],"For":600000000000}`},
	{"stale", "vdi handover vm", `POST /v1/vdis/vm/handover`, `"handoverVDI":{"Name":"vm","For":600000000000}`},
	{"invalid", "vdi handover open --for 48h", `POST /v1/vdis/open/handover {"seconds":172800}`, `"handoverVDI":{"Name":"open","For":172800000000000}`},
	{"stale", "vdi handover open --cancel", `DELETE /v1/vdis/open/handover`, `"endHandover":{"Name":"open"}`},
	{"ok", "vdi lock unlock open -f", `DELETE /v1/vdis/open/lock?force=1`, `"unlock":{"Name":"open"}`},
	{"missing", "vdi lock unlock none -f", `DELETE /v1/vdis/none/lock?force=1`, `"unlock":{"Name":"none"}`},

	{"ok", "vdi alter-copy vm -c 2 -f --no-wait", `POST /v1/vdis/vm/copies?force=1 {"copies":2}`, `"alterCopy":{"Name":"vm","Copies":2}`},
	{"ok", "vdi alter-copy vm --compress --no-wait", `POST /v1/vdis/vm/copies {"compress":true}`, `"alterCopy":{"Name":"vm","Code":{"compress":true}}`},
	{"invalid", "vdi alter-copy vm -c 4:2 -f", `POST /v1/vdis/vm/copies?force=1 {"code":"4:2"}`, `"alterCopy":{"Name":"vm","Code":{"data":4,"parity":2}}`},
	{"invalid", "vdi alter-copy vm -c 9 -f", `POST /v1/vdis/vm/copies?force=1 {"copies":9}`, `"alterCopy":{"Name":"vm","Copies":9}`},
	{"invalid", "vdi alter-copy vm -c 0 -f", `POST /v1/vdis/vm/copies?force=1 {"copies":0}`, `"alterCopy":{"Name":"vm"}`},

	{"ok", "vdi delete vm -f", `DELETE /v1/vdis/vm`, `"deleteVDI":{"Name":"vm"}`},
	{"ok", "vdi delete vm -f --with-snapshots --purge", `DELETE /v1/vdis/vm?withSnapshots=1&purge=1`, `"deleteVDI":{"Name":"vm","Snapshots":999,"Purge":true}`},
	{"ok", "vdi delete vm -s one -f", `DELETE /v1/vdis/vm/snapshots/one`, `"deleteVDI":{"Name":"vm","Snap":"one"}`},
	{"busy", "vdi delete open -f", `DELETE /v1/vdis/open`, `"deleteVDI":{"Name":"open"}`},
	{"busy", "vdi delete kept -f", `DELETE /v1/vdis/kept`, `"deleteVDI":{"Name":"kept"}`},
	{"missing", "vdi delete none -f", `DELETE /v1/vdis/none`, `"deleteVDI":{"Name":"none"}`},

	{"ok", "vdi undelete gone --as back", `POST /v1/vdis/gone/undelete {"as":"back"}`, `"undelete":{"Name":"gone","As":"back"}`},
	{"exists", "vdi undelete gone --as vm", `POST /v1/vdis/gone/undelete {"as":"vm"}`, `"undelete":{"Name":"gone","As":"vm"}`},
	{"invalid", "vdi undelete gone --as a_b", `POST /v1/vdis/gone/undelete {"as":"a b"}`, `"undelete":{"Name":"gone","As":"a b"}`},
	{"ok", "vdi delete gone --purge -f", `DELETE /v1/vdis/gone?purge=1&force=1`, `"purgeTrash":{"Name":"gone","Items":[ITEM]}`},
	{"ok", "vdi delete gone --purge --id ITEM -f", `DELETE /v1/trash/ITEM`, `"purgeTrash":{"Name":"gone","Items":[ITEM]}`},
	{"missing", "vdi delete gone --purge --id 1 -f", `DELETE /v1/trash/1`, `"purgeTrash":{"Name":"gone","Items":[1]}`},

	{"ok", "cluster set scrub-speed 1.5M", `PUT /v1/settings/scrub-speed {"value":"1.5M"}`, `"set":{"Key":"scrub-speed","Value":"1.5M"}`},
	{"invalid", "cluster set scrub-speed fast", `PUT /v1/settings/scrub-speed {"value":"fast"}`, `"set":{"Key":"scrub-speed","Value":"fast"}`},
	{"invalid", "cluster set color red", `PUT /v1/settings/color {"value":"red"}`, `"set":{"Key":"color","Value":"red"}`},
	{"ok", "cluster set min-copies 1", `PUT /v1/settings/min-copies?force=1 {"value":"1"}`, `"set":{"Key":"min-copies","Value":"1"}`},
	{"invalid", "cluster set min-copies 4", `PUT /v1/settings/min-copies {"value":"4"}`, `"set":{"Key":"min-copies","Value":"4"}`},
	{"ok", "cluster set trash-time 0s -f", `PUT /v1/settings/trash-time?force=1 {"value":"0s"}`, `"set":{"Key":"trash-time","Value":"0s"}`},
	{"invalid", "cluster alter-copy -c 0 -f", `PUT /v1/default-copies?force=1 {"copies":0}`, `"defaultCopies":{}`},
	{"ok", "cluster alter-copy -c 2 -f", `PUT /v1/default-copies?force=1 {"copies":2}`, `"defaultCopies":{"Copies":2}`},
	{"ok", "cluster alter-copy -c 2:1 -f", `PUT /v1/default-copies?force=1 {"code":"2:1"}`, `"defaultCopies":{"Code":{"data":2,"parity":1,"compress":true}}`},
	{"invalid", "cluster alter-copy -c 9 -f", `PUT /v1/default-copies?force=1 {"copies":9}`, `"defaultCopies":{"Copies":9}`},

	{"ok", "node drain 1", `POST /v1/nodes/1/drain`, `"nodeOut":{"Node":1,"Drain":true,"Out":true}`},
	{"missing", "node drain 7", `POST /v1/nodes/7/drain`, `"nodeOut":{"Node":7,"Drain":true,"Out":true}`},
	{"missing", "node drain 7 --undo", `DELETE /v1/nodes/7/drain`, `"nodeOut":{"Node":7}`},
	{"invalid", "node maintenance 1 on --for 999h", `PUT /v1/nodes/1/maintenance {"seconds":3596400}`, `"startMaintenance":{"Node":1,"For":3596400000000000}`},
	{"missing", "node maintenance none off", `DELETE /v1/nodes/none/maintenance`, `"endMaintenance":{"Node":7}`},
	{"invalid", "cluster acknowledge node-down --for 999d --reason x", `PUT /v1/findings/node-down/acknowledgement {"seconds":86313600,"reason":"x"}`, `"acknowledge":{"Code":"node-down","Reason":"x","For":86313600000000000}`},
	{"invalid", "cluster acknowledge node-down --for 1s --reason _", `PUT /v1/findings/node-down/acknowledgement {"seconds":1,"reason":" "}`, `"acknowledge":{"Code":"node-down","Reason":" ","For":1000000000}`},
	{"busy", "node rm 1 -f", `DELETE /v1/nodes/1?force=1`, `"nodeOut":{"Node":1,"Remove":true}`},
	{"missing", "node rm 7 -f", `DELETE /v1/nodes/7?force=1`, `"nodeOut":{"Node":7,"Remove":true}`},

	{"invalid", "vdi set vm mirror=a/b", `POST /v1/vdis/vm/settings {"settings":{"mirror":"a/b"}}`, `"setVDI":{"Name":"vm","Settings":{"mirror":"a/b"}}`},
	{"invalid", "mirror demote shop", `POST /v1/mirrors/shop/demote`, `"mirrorDemote":{"Set":"shop"}`},
	{"missing", "mirror promote none", `POST /v1/mirrors/none/promote`, `"mirrorPromote":{"Set":"none"}`},
	{"missing", "mirror yield none -f", `POST /v1/mirrors/none/yield?force=1`, `"mirrorYield":{"Set":"none"}`},
	{"ok", "mirror keep shop 7_daily", `POST /v1/mirrors/shop/keep {"rule":"7 daily"}`, `"mirrorKeep":{"Set":"shop","Rule":"7 daily"}`},
	{"invalid", "mirror keep shop daily", `POST /v1/mirrors/shop/keep {"rule":"daily"}`, `"mirrorKeep":{"Set":"shop","Rule":"daily"}`},
	{"missing", "mirror keep none none", `POST /v1/mirrors/none/keep {"rule":"none"}`, `"mirrorKeep":{"Set":"none"}`},
	{"ok", "mirror end shop -f", `DELETE /v1/mirrors/shop?force=1`, `"mirrorEnd":{"Set":"shop"}`},

	// No node serves NVMe/TCP. TestExportsFailOver in tests/world has portals.
	{"invalid", "nvme grant vm nqn.2026-12.test:a", `POST /v1/vdis/vm/nvme/hosts {"host":"nqn.2026-12.test:a"}`, `"grantHost":{"Name":"vm","Host":"nqn.2026-12.test:a","UUID":"00000000-0000-4000-8000-000000000000"}`},
	{"busy", "nvme grant open nqn.2026-12.test:a", `POST /v1/vdis/open/nvme/hosts {"host":"nqn.2026-12.test:a"}`, `"grantHost":{"Name":"open","Host":"nqn.2026-12.test:a","UUID":"00000000-0000-4000-8000-000000000000"}`},
	{"invalid", "nvme revoke vm a", `DELETE /v1/vdis/vm/nvme/hosts/a`, `"revokeHost":{"Name":"vm","Host":"a"}`},
	{"missing", "nvme move vm 1", `POST /v1/vdis/vm/nvme/move {"node":"1"}`, `"moveExport":{"Name":"vm","Node":1}`},
	{"invalid", "nvme secret --new --all -f", `POST /v1/nvme/secrets?force=1`, `"renewHostSecret":{}`},
	{"invalid", "nvme secret --end-old a", `DELETE /v1/nvme/hosts/a/old-secrets`, `"endOldSecrets":{"Host":"a"}`},

	// This cluster is open. TestUsersByHTTP has a secure one.
	{"invalid", "access create eve --role administrator", `POST /v1/users {"user":"eve","role":"administrator"}`, `"setUser":{"Name":"eve","Create":true,"Role":"administrator"}`},
	{"invalid", "access grant eve write vm", `POST /v1/users/eve/grant {"right":"write","patterns":["vm"]}`, `"setGrants":{"User":"eve","Grant":[{"pattern":"vm","write":true}]}`},
	{"invalid", "access metrics everybody", `PUT /v1/public-metrics {"public":true}`, `"setPublic":{"Metrics":true}`},
	{"invalid", "tenant create acme --vdis 3", `POST /v1/tenants {"name":"acme","quota":{"vdis":3}}`, `"setTenant":{"Tenant":"acme","Create":true,"Quota":{"vdis":3}}`},
}

// waysCluster is a cluster of three nodes, of which one serves HTTP.
type waysCluster struct {
	t    *testing.T
	all  *admintest.Cluster
	node *admintest.Node
	addr string
	item string // of the trash

	meanwhile atomic.Pointer[func()] // runs once, just before the next command is applied
}

// waysNode is the node that serves HTTP.
type waysNode struct {
	*admintest.Node
	w *waysCluster
}

func (n waysNode) Propose(ctx context.Context, cmd *state.Command) (state.Result, error) {
	n.w.interrupt()
	r, err := n.Node.Propose(ctx, cmd)
	if to := cmd.MoveExport; to != nil && r.Err() == nil { // as that portal would
		n.w.apply(state.Command{OpenSess: &state.OpenSess{Name: to.Name, Client: "portal", Holder: n.Map().Current(to.Node), Portal: true}})
	}
	return r, err
}

func (w *waysCluster) interrupt() {
	if f := w.meanwhile.Swap(nil); f != nil {
		(*f)()
	}
}

// startWays has the VDIs vm (with a snapshot and an attribute), open (with a writer) and kept
// (protected, in the mirror set shop), and gone in the trash.
func startWays(t *testing.T) *waysCluster { return startWaysAt(t, state.NewestLevel) }

func startWaysAt(t *testing.T, level int) *waysCluster {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	// The operations that ask all nodes get the one node's answer three times.
	addr := l.Addr().String()
	_, port, _ := net.SplitHostPort(addr)
	c := admintest.New(addr, "node2:"+port, "node3:"+port)
	c.SetLevel(2, level)
	w := &waysCluster{t: t, all: c, node: c.Node(0), addr: addr}
	compact := func(_ context.Context, _ uint32, groups []uint32, event func(manage.CheckEvent)) error {
		event(manage.CheckEvent{Checked: groups})
		return nil
	}
	server := admin.New(waysNode{w.node, w}, admin.Config{Network: oneAddress(addr), Data: sizeMover{w: w}, Features: admin.Features{Compact: compact},
		Logger: slog.New(slog.DiscardHandler)})
	go server.Serve(l)
	t.Cleanup(func() {
		server.Shutdown(t.Context())
		l.Close()
	})
	if err := w.node.Format(t.Context(), manage.FormatRequest{Copies: 3, PGs: 4}); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"vm", "open", "kept", "gone"} {
		c.Apply(&state.Command{CreateVDI: &state.CreateVDI{Name: name, Size: 1 << 20}})
	}
	for _, cmd := range []state.Command{
		{CloseVDI: &state.CloseVDI{Name: "vm", Tag: "one"}},
		{SetVDI: &state.SetVDI{Name: "vm", Attributes: []state.Attribute{{Key: []byte("k")}}}},
		{OpenSess: &state.OpenSess{Name: "open", Client: "c", Holder: state.Member{Node: state.NoNode}, Owner: "host"}},
		{SetVDI: &state.SetVDI{Name: "kept", Settings: map[string]string{"protected": "true", "mirror": "shop"}}},
		{DeleteVDI: &state.DeleteVDI{Name: "gone"}},
	} {
		if r := c.Apply(&cmd); r.Err() != nil {
			t.Fatal(r.Err())
		}
	}
	w.item = fmt.Sprint(w.node.Map().Trash()[0].ID)
	return w
}

type oneAddress string

func (a oneAddress) Dial(_ string, timeout time.Duration) (net.Conn, error) {
	return net.DialTimeout("tcp", string(a), timeout)
}

func (w *waysCluster) sheep(line string) (code int, text string) {
	words := []string{"sheep"}
	for word := range strings.FieldsSeq(strings.ReplaceAll(line, "ITEM", w.item)) {
		words = append(words, strings.ReplaceAll(word, "_", " "))
	}
	var out strings.Builder
	return run(w.t.Context(), append(words, "-a", w.addr), nil, &out, &out), out.String()
}

// request sends "METHOD PATH [BODY]", and decodes the answer into ok or failed, by its status.
func (w *waysCluster) request(request string, ok any) (failed manage.Error) {
	return w.requestIf("", request, ok)
}

// requestIf is request with If-Match, unless tags is "".
func (w *waysCluster) requestIf(tags, request string, ok any) (failed manage.Error) {
	parts := append(strings.SplitN(strings.ReplaceAll(request, "ITEM", w.item), " ", 3), "")
	r, err := http.NewRequest(parts[0], "http://"+w.addr+parts[1], strings.NewReader(parts[2]))
	if err != nil {
		w.t.Fatal(err)
	}
	if tags != "" {
		r.Header.Set("If-Match", tags)
	}
	answer, err := http.DefaultClient.Do(r)
	if err != nil {
		w.t.Fatal(err)
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		ok = &failed
	}
	if err := json.NewDecoder(answer.Body).Decode(ok); err != nil {
		w.t.Fatal(err)
	}
	return failed
}

// contents is what the ways must agree on.
func (w *waysCluster) contents() string {
	m := w.node.Map()
	var rules []string
	for _, set := range m.Mirrors {
		rules = append(rules, set.Keep)
	}
	text, _ := json.Marshal([]any{m.VDIs, rules, m.Sessions, m.Settings, m.Pools, m.DefaultPool, m.Transfers, m.Access, manage.HealthOf(m), m.Removal(1)})
	// The first depends on the cluster's identity, the second on whether a command was conditional.
	return regexp.MustCompile(`("mirrorID"):"\w+"|("revision"):\d+`).ReplaceAllString(string(text), "$1$2")
}

func TestEveryWayInHasTheSameOutcome(t *testing.T) {
	tier.Slow(t)
	exitCodes := map[string][]int{"ok": {exitOK}, "exists": {exitExists}, "missing": {exitMissing}, "invalid": {exitUsage, exitFailed}, "busy": {exitFailed}, "stale": {exitFailed}}
	for _, x := range sameWays {
		t.Run(x.line, func(t *testing.T) {
			byLine, byRoute, byCommand := startWays(t), startWays(t), startWays(t)
			want := byLine.contents()
			if code, text := byLine.sheep(x.line); !slices.Contains(exitCodes[x.outcome], code) {
				t.Errorf("sheep exits with %d, want %s: %s", code, x.outcome, text)
			}
			if failed := byRoute.request(x.route, new(any)); cmp.Or(failed.Code, "ok") != x.outcome {
				t.Errorf("the route answers %+v, want %s", failed, x.outcome)
			}
			var result state.Result
			failed := byCommand.request("POST /v1/propose {"+x.command+"}", &result)
			if err := result.Err(); err != nil {
				e, _ := manage.Encode(err)
				failed = *e
			}
			if cmp.Or(failed.Code, "ok") != x.outcome {
				t.Errorf("/v1/propose answers %+v, want %s", failed, x.outcome)
			}
			if x.outcome == "ok" {
				if want == byCommand.contents() {
					t.Error("nothing has changed")
				}
				want = byCommand.contents()
			}
			for way, w := range map[string]*waysCluster{"sheep": byLine, "the route": byRoute, "/v1/propose": byCommand} {
				if got := w.contents(); got != want {
					t.Errorf("%s leaves\n%s\nwant\n%s", way, got, want)
				}
			}
		})
	}
}

func TestRoutesRefuseWhatTheyDoNotUnderstand(t *testing.T) {
	w := startWays(t)
	before := w.contents()
	for request, want := range map[string]string{
		`POST /v1/vdis/vm/rename {"to":"a","force":true}`:   "invalid",
		`POST /v1/vdis/vm/rename {"to":"a","name":"open"}`:  "invalid",
		`POST /v1/vdis/vm/rename?dryRun=1 {"to":"a"}`:       "invalid",
		`DELETE /v1/vdis/open/lock?force=maybe`:             "invalid",
		`DELETE /v1/vdis/open/lock?force=0&force=1`:         "invalid",
		`DELETE /v1/vdis/open/lock {"force":true}`:          "invalid",
		`DELETE /v1/vdis/vm?withSnapshots=yes`:              "invalid",
		`DELETE /v1/trash/first`:                            "invalid",
		`POST /v1/vdis/vm/resize {"size":512}`:              "invalid",
		`DELETE /v1/vdis/open/lock`:                         "unconfirmed",
		`POST /v1/vdis/vm/copies {"copies":1}`:              "unconfirmed",
		`PUT /v1/settings/trash-time {"value":"0s"}`:        "unconfirmed",
		`PUT /v1/settings/min-copies {"value":"1"}`:         "unconfirmed",
		`PUT /v1/default-copies {"copies":1}`:               "unconfirmed",
		`POST /v1/vdis/vm/copies {"code":"2:1"}`:            "unconfirmed",
		`POST /v1/vdis/vm/copies {"code":"2:1","copies":3}`: "invalid",
		`POST /v1/vdis/vm/compact`:                          "invalid",
		`GET /v1/space?compress=maybe`:                      "invalid",
		`POST /v1/verify {"root":1}`:                        "invalid",
		`GET /v1/rescue?dryRun=1`:                           "invalid",
		`DELETE /v1/vdis/gone?purge=1`:                      "unconfirmed",
		`DELETE /v1/vdis/gone?force=maybe`:                  "missing",
		`GET /v1/vdis/vm?releasedRoutes=ignoreThis`:         "",
	} {
		if got := w.request(request, new(any)); got.Code != want || strings.Contains(got.Text+got.Advice, " -") {
			t.Errorf("%s: %+v, want %q and no flag of sheep", request, got, want)
		}
	}
	if w.contents() != before {
		t.Error("a refused request has changed the cluster")
	}
}

func TestRoutesAskAboutTheTrash(t *testing.T) {
	w := startWays(t)
	for _, step := range [][2]string{
		{`DELETE /v1/vdis/vm/snapshots/one`, ""},
		{`DELETE /v1/vdis/vm/snapshots/one?purge=1`, "unconfirmed"},
		{`DELETE /v1/vdis/vm/snapshots/one?purge=1&force=1`, ""},
		{`POST /v1/vdis/gone/undelete`, "unconfirmed"},
		{`POST /v1/vdis/gone/undelete?force=1`, ""},
	} {
		if step[0] == `POST /v1/vdis/gone/undelete` {
			w.grant("ann", "gone")
		}
		if got := w.request(step[0], new(any)); got.Code != step[1] {
			t.Errorf("%s: %+v, want %q", step[0], got, step[1])
		}
	}
}

func (w *waysCluster) grant(user, name string) {
	for _, cmd := range []state.Command{
		{SetUser: &state.SetUser{Name: user, Create: true, Role: state.Client}},
		{SetGrants: &state.SetGrants{User: user, Grant: []state.Grant{{Pattern: name}}}},
	} {
		if r, err := w.node.Propose(w.t.Context(), &cmd); err != nil || r.Err() != nil {
			w.t.Fatal(err, r.Err())
		}
	}
}

func TestOnlyAStoredNameMayHaveSpaces(t *testing.T) {
	if restoredName("my vm", "my vm") != nil || restoredName("my vm", "vm") == nil || restoredName("a:b", "a:b") == nil {
		t.Error("a restore must accept the stored name, and check any other like a new one")
	}
}

// routeOf has the operation ids that do what a command does. Commands that move the contents of
// VDIs between a file and the cluster have "NBD": HTTP carries no data.
var routeOf = map[string]string{
	"cluster info": "getStatus", "cluster events": "getEventLog", "cluster format": "format", "cluster shutdown": "shutdown", "cluster upgrade": "upgrade",
	"cluster space": "getSpace", "cluster check": "verify", "cluster set": "configure", "cluster alter-copy": "setDefaultCopies",
	"cluster join": "join", "cluster secure": "getSecurity setSecurity", "cluster recover force": "previewForce forceRecovery",
	"cluster token create": "createJoinToken", "cluster token list": "listJoinTokens", "cluster token delete": "deleteJoinToken",
	"cluster doctor": "doctor bundle", "cluster watch": "getStatus", "status": "getStatus",
	"cluster rescue": "previewRescue rescue joinRescue cancelRescue previewUndoRescue undoRescue", "cluster import": "NBD",

	"cluster rotate-ca": "rotateAuthority", "access token refresh": "getAccess",

	"access list": "getAccess", "access create": "createUser", "access delete": "deleteUser", "access role": "setRole",
	"access grant": "grant", "access revoke": "revoke", "access token create": "createToken", "access token import": "importCertificate",
	"access token list": "getAccess", "access token delete": "deleteToken", "access certificate": "login signServer",
	"access metrics": "setPublicMetrics", "access log": "getAudit",

	"tenant list": "listTenants", "tenant create": "createTenant", "tenant set": "setQuota", "tenant delete": "deleteTenant",
	"tenant host list": "listTenants", "tenant host add": "addTenantHost", "tenant host remove": "removeTenantHost",

	"node list": "listNodes", "node info": "listNodes", "node recovery": "getRecovery", "node drain": "drainNode awaitDrain cancelDrain",
	"node ok-to-stop": "okToStop", "node maintenance": "startMaintenance endMaintenance", "cluster wait": "awaitStatus",
	"cluster acknowledge": "acknowledge endAcknowledgement", "vdi top": "getTop",
	"node profile": "getProfile",
	"node rm":      "removeNode", "node disk list": "getNode", "node disk class": "setDriveClass", "node disk add": "addDisk", "node disk remove": "removeDisk awaitDriveRemoval",

	"nvme grant": "grantHost", "nvme revoke": "revokeHost", "nvme list": "listExports", "nvme move": "moveExport",
	"nvme secret": "getHostSecret renewHostSecret renewHostSecrets endOldSecretsOf endOldSecrets",

	"mirror status": "listMirrors getMirror", "mirror demote": "demoteMirror", "mirror promote": "promoteMirror", "mirror yield": "yieldMirror",
	"mirror keep": "keepMirror", "mirror history": "getMirrorHistory", "mirror verify": "digestRound readRound",
	"mirror unpair": "unpairMirror", "mirror end": "endMirror", "mirror run": "offerRound streamRound confirmRound reportMirror",

	"vdi create": "createVDI", "vdi clone": "createVDI", "vdi list": "listVDIs listTrash", "vdi tree": "getMap", "vdi graph": "getMap",
	"vdi object": "getMap", "vdi check": "verify", "vdi delete": "deleteVDI deleteSnapshot purgeTrash", "vdi undelete": "undelete",
	"vdi snapshot": "takeSnapshot takeGroupSnapshot", "vdi rollback": "rollBack undoRollback rollBackGroup", "vdi rename": "renameVDI",
	"vdi info": "getVDI getMap listLocks listMirrors", "vdi xml": "getMap",
	"vdi history": "getHistory getSnapshotAt",
	"vdi resize":  "resizeVDI shrinkVDI", "vdi alter-copy": "changeCopies awaitCopies", "vdi handover": "handOver cancelHandover",
	"vdi compact":    "compactVDI",
	"vdi fill":       "listFills giveUpFill",
	"vdi change-key": "changeKey", "vdi lock list": "listLocks", "vdi lock unlock": "unlockVDI", "vdi set": "getVDI configureVDI configureSnapshot",
	"vdi setattr": "setAttribute deleteAttribute", "vdi getattr": "getAttribute", "vdi share": "shareVDI", "vdi unshare": "unshareVDI",
	"vdi read": "NBD", "vdi write": "NBD", "vdi import": "NBD", "vdi export": "NBD", "vdi backup": "NBD", "vdi restore": "NBD",
	"vdi recover": "NBD",
}

// A command that takes --address acts on a cluster.
func TestEveryClusterCommandHasARoute(t *testing.T) {
	var description struct {
		Paths map[string]map[string]struct{ OperationID string }
	}
	startWays(t).request("GET /v1/openapi.json", &description)
	known := map[string]bool{"NBD": true}
	for _, methods := range description.Paths {
		for _, op := range methods {
			known[op.OperationID] = true
		}
	}
	unused := maps.Clone(routeOf)
	for path, c := range cmdline.Commands(new(shell).app("sheep")) {
		remote := slices.ContainsFunc(c.Flags, func(f cli.Flag) bool { return slices.Contains(f.Names(), "address") })
		if !remote || strings.HasPrefix(path, "backup ") { // backups move contents
			continue
		}
		delete(unused, path)
		for id := range strings.SplitSeq(routeOf[path], " ") {
			if !known[id] {
				t.Errorf("sheep %s has no route %q: add one in cluster/admin, and name it in routeOf", path, id)
			}
		}
	}
	if len(unused) > 0 {
		t.Errorf("routeOf has commands that do not exist: %v", unused)
	}
}
