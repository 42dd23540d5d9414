package main

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/certs"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// The changes in this file take no precondition. They name something by an id that is never used
// again, or say what shall be true. Each is sent twice in a row and twice at once, on the cheapest
// kind of cluster that can serve it.

// effect says what a request does to the outcome of its cluster.
type effect int

const (
	sets  effect = iota // the first one changes it, and the second one does not
	adds                // each one that succeeds adds something, such as a token
	keeps               // it works only on the data, or the cluster is in that state already
)

// change is a route and its command. Each table has its own kind of preparation.
type change[P any] struct {
	id      string
	route   string // may be ""
	line    string // after "sheep"; may be ""
	effect  effect
	prepare P
}

// mapChanges start from the cluster of startWays.
var mapChanges = []change[func(*waysCluster)]{
	{"createVDI", `POST /v1/vdis {"name":"new","size":512}`, "vdi create new 512", sets, nil},
	{"undelete", `POST /v1/vdis/gone/undelete {"id":ITEM,"as":"back"}`, "vdi undelete gone --id ITEM --as back", sets, nil},
	{"purgeTrash", `DELETE /v1/trash/ITEM`, "vdi delete gone --purge --id ITEM -f", sets, nil},
	{"compactVDI", `POST /v1/vdis/db/compact`, "vdi compact db", keeps, compressDB},
	{"compactGroups", `POST /v1/compact {"root":1,"groups":[0]}`, "", keeps, nil},
	{"configure", `PUT /v1/settings/scrub-speed {"value":"2M"}`, "cluster set scrub-speed 2M", sets, nil},
	{"setDefaultCopies", `PUT /v1/default-copies?force=1 {"copies":2}`, "cluster alter-copy -c 2 -f", sets, nil},
	{"upgrade", `POST /v1/upgrade`, "cluster upgrade", keeps, nil},

	{"drainNode", `POST /v1/nodes/1/drain`, "node drain 1", sets, nil},
	{"cancelDrain", `DELETE /v1/nodes/1/drain`, "node drain 1 --undo", sets, sends("node drain 1")},
	{"startMaintenance", `PUT /v1/nodes/2/maintenance?force=1 {}`, "node maintenance 2 on -f", sets, killNode},
	{"endMaintenance", `DELETE /v1/nodes/2/maintenance`, "node maintenance 2 off", sets,
		func(w *waysCluster) { killNode(w); sends("node maintenance 2 on -f")(w) }},
	{"removeNode", `DELETE /v1/nodes/2?force=1`, "node rm 2 -f", sets, killNode},
	{"forceRecovery", `POST /v1/recovery/force?force=1 {}`, "cluster recover force -f", sets, loseGroups},

	{"keepMirror", `POST /v1/mirrors/shop/keep {"rule":"7 daily"}`, "mirror keep shop 7_daily", sets, nil},
	{"demoteMirror", `POST /v1/mirrors/shop/demote`, "mirror demote shop", sets, pairShop},
	{"promoteMirror", `POST /v1/mirrors/shop/promote {"force":true}`, "mirror promote shop --force", sets,
		func(w *waysCluster) { pairShop(w); sends("mirror demote shop")(w) }},
	{"yieldMirror", `POST /v1/mirrors/shop/yield?force=1`, "mirror yield shop -f", sets, pairShop},
	{"unpairMirror", `POST /v1/mirrors/shop/unpair?force=1`, "mirror unpair shop -f", sets, pairShop},
	{"endMirror", `DELETE /v1/mirrors/shop?force=1`, "mirror end shop -f", sets, pairShop},
}

func sends(request string) func(*waysCluster) {
	return func(w *waysCluster) {
		if got := w.send(request, ""); got != "" {
			w.t.Fatalf("%s: %s", request, got)
		}
	}
}

func pairShop(w *waysCluster) {
	w.apply(state.Command{MirrorSnapshot: &state.MirrorSnapshot{Set: "shop", Peer: "other"}})
	w.apply(state.Command{MirrorConfirm: &state.MirrorConfirm{Set: "shop", Peer: "other", Round: w.node.Map().MirrorSet("shop").Round}})
}

func killNode(w *waysCluster) { w.all.Kill(2) }

// loseGroups leaves only a node that is in no in-sync set.
func loseGroups(w *waysCluster) {
	w.all.Kill(0)
	w.all.Kill(1)
	w.all.Kill(2)
	w.all.Return(0)
}

// nodeChanges start from a real, secure node, with the user ann, the tenant acme, and an export of
// vm. They then run the commands of prepare. The words in capitals are in nodeStage.fill.
var nodeChanges = []change[[]string]{
	{"createUser", `POST /v1/users {"user":"bob"}`, "access create bob", sets, nil},
	{"deleteUser", `DELETE /v1/users/ann?force=1`, "access delete ann -f", sets, nil},
	{"setRole", `PUT /v1/users/ann/role {"role":"reader"}`, "access role ann reader", sets, nil},
	{"grant", `POST /v1/users/ann/grant {"right":"read","patterns":["vm"]}`, "access grant ann read vm", sets, nil},
	{"revoke", `POST /v1/users/ann/revoke {"patterns":["vm"]}`, "access revoke ann vm", sets, []string{"access grant ann read vm web"}},
	{"createToken", `POST /v1/users/ann/tokens {}`, "access token create ann", adds, nil},
	{"deleteToken", `DELETE /v1/users/ann/tokens/TOKEN`, "access token delete ann TOKEN", sets, []string{"access token create ann"}},
	{"importCertificate", `POST /v1/client-certificates {"certificate":"CERT","authority":"AUTHORITY"}`, "access token import tls", sets, nil},
	{"signServer", `POST /v1/server-certificate {"hosts":["HOST"],"publicKey":"KEY"}`, "access certificate DIR --server HOST", sets, nil},
	{"setPublicMetrics", `PUT /v1/public-metrics {"public":true}`, "access metrics everybody", sets, []string{"access metrics readers"}},
	{"createJoinToken", `POST /v1/join-tokens {}`, "cluster token create", adds, nil},
	{"deleteJoinToken", `DELETE /v1/join-tokens/JOIN`, "cluster token delete JOIN", sets, []string{"cluster token create", "cluster token create"}},
	{"setSecurity", `POST /v1/security {"loopback":"open"}`, "cluster secure --loopback open", sets, []string{"cluster secure --loopback closed"}},

	{"createTenant", `POST /v1/tenants {"name":"beta"}`, "tenant create beta", sets, nil},
	{"setQuota", `POST /v1/tenants/acme/quota {"quota":{"vdis":3}}`, "tenant set acme --vdis 3", sets, nil},
	{"deleteTenant", `DELETE /v1/tenants/acme`, "tenant delete acme", sets, nil},
	{"addTenantHost", `PUT /v1/tenants/acme/hosts/` + jsonHost + ` {}`, "tenant host add acme " + jsonHost, sets, nil},
	{"removeTenantHost", `DELETE /v1/tenants/acme/hosts/` + jsonHost, "tenant host remove acme " + jsonHost, sets, []string{"tenant host add acme " + jsonHost}},

	{"renewHostSecret", `POST /v1/nvme/hosts/` + testHost + `/secret`, renewLine, adds, nil},
	{"renewHostSecrets", `POST /v1/nvme/secrets?force=1`, "nvme secret --new --all -f", adds, nil},
	{"endOldSecretsOf", `DELETE /v1/nvme/hosts/` + testHost + `/old-secrets`, "nvme secret --end-old " + testHost, sets, []string{renewLine}},
	{"endOldSecrets", `DELETE /v1/nvme/old-secrets`, "nvme secret --end-old --all", sets, []string{renewLine}},

	{"acknowledge", `PUT /v1/findings/loss-not-survived/acknowledgement {"seconds":3600,"reason":"x"}`, acknowledgeLine, sets,
		[]string{acknowledgeLine, "cluster acknowledge loss-not-survived --undo"}},
	{"endAcknowledgement", `DELETE /v1/findings/loss-not-survived/acknowledgement`, "cluster acknowledge loss-not-survived --undo", sets, []string{acknowledgeLine}},
	{"verify", `POST /v1/verify {}`, "cluster check", keeps, nil},
	{"check", `POST /v1/check {}`, "vdi check vm", keeps, nil},
	{"addDisk", `POST /v1/disk/add {"disk":"DIR"}`, "node disk add DIR", sets, nil},
	{"removeDisk", `POST /v1/disk/remove {"disk":"DIR"}`, "node disk remove DIR", sets, []string{"node disk add DIR"}},
	{"setDriveClass", `PUT /v1/drives/DRIVE/class {"class":"fast"}`, "node disk class DRIVE fast", sets, []string{"node disk class DRIVE default"}},

	{"rotateAuthority", `POST /v1/security/rotate {"prepare":true}`, "cluster rotate-ca --prepare", sets, []string{"cluster rotate-ca -f"}},
}

const (
	renewLine       = "nvme secret --new " + testHost
	acknowledgeLine = "cluster acknowledge loss-not-survived --for 1h --reason x"
)

// foundingChanges start from a real node that is not formatted. Their commands do nothing but call
// their routes. TOKEN is a join token.
var foundingChanges = []change[func(*foundingStage)]{
	{"format", "", formatLine, sets, func(*foundingStage) {}},
	{"join", "", "cluster join TOKEN", sets, (*foundingStage).addBlankNode},
	{"shutdown", "", "cluster shutdown", sets, (*foundingStage).format},
}

const formatLine = "cluster format -c 1 --pgs 2"

// machineChanges need simulated machines, which no command can reach. prepare returns the machine
// to ask. NODE is the id of a survivor.
var machineChanges = []change[func(*worldStage) *world.Machine]{
	{"setVNodes", `PUT /v1/node/vnodes {"vnodes":32}`, "", sets, (*worldStage).found},
	{"stopNode", `POST /v1/stop`, "", sets, (*worldStage).found},
	{"rescue", `POST /v1/rescue {"survivors":[NODE]}`, "", sets, (*worldStage).survivor},
	{"cancelRescue", `POST /v1/rescue/cancel {}`, "", sets, (*worldStage).interrupted},
	{"joinRescue", `POST /v1/rescue/join {}`, "", sets, (*worldStage).superseded},
	{"undoRescue", `POST /v1/rescue/undo {}`, "", sets, (*worldStage).mistaken},
}

// rowsOfOtherChanges returns the ids of this file's routes, and its commands, each after a newline.
func rowsOfOtherChanges() (ids map[string]bool, lines string) {
	ids = map[string]bool{}
	return ids, listRows(mapChanges, ids) + listRows(nodeChanges, ids) + listRows(foundingChanges, ids) + listRows(machineChanges, ids)
}

func listRows[P any](rows []change[P], ids map[string]bool) (lines string) {
	for _, x := range rows {
		ids[x.id], lines = true, lines+"\n"+x.line+" "
	}
	return lines
}

// stage is a cluster that is prepared for a request.
type stage interface {
	// once returns why the request has failed, or "".
	once(request string) string
	// twice sends it twice at the same time.
	twice(request string) [2]string
	outcome() string
}

// repeat tests the routes and commands of a table. on calls its function with a new stage. Two
// requests at once must leave what those of them that succeed leave in a row.
func repeat[P any](t *testing.T, rows []change[P], on func(*testing.T, P, func(stage))) {
	tier.Slow(t)
	for _, x := range rows {
		for _, request := range slices.DeleteFunc([]string{x.route, x.line}, func(s string) bool { return s == "" }) {
			t.Run(request, func(t *testing.T) {
				var after [3]string // so many requests in a row
				on(t, x.prepare, func(s stage) {
					after[0] = s.outcome()
					if got := s.once(request); got != "" {
						t.Errorf("the first request fails: %s", got)
					}
					after[1] = s.outcome()
					s.once(request)
					after[2] = s.outcome()
				})
				if (after[1] == after[0]) != (x.effect == keeps) || (after[2] != after[1]) != (x.effect == adds) {
					t.Fatalf("before and after each of two requests, the cluster has\n%s", strings.Join(after[:], "\n\n"))
				}
				on(t, x.prepare, func(s stage) {
					answers := s.twice(request)
					succeeded := len(slices.DeleteFunc(slices.Clone(answers[:]), func(got string) bool { return got != "" }))
					if got := s.outcome(); succeeded == 0 || got != after[succeeded] {
						t.Errorf("twice at once, the answers are %q, and the cluster has\n%s\nwant\n%s", answers, got, after[succeeded])
					}
				})
			})
		}
	}
}

func inParallel(s stage, request string) (answers [2]string) {
	var both sync.WaitGroup
	for i := range answers {
		both.Go(func() { answers[i] = s.once(request) })
	}
	both.Wait()
	return answers
}

// callRoute sends "METHOD PATH [BODY]", and returns its error or "".
func callRoute(ctx context.Context, c *manage.Client, request string) string {
	var body any
	parts := strings.SplitN(request, " ", 3)
	if len(parts) == 3 {
		body = json.RawMessage(parts[2])
	}
	if err := c.Call(ctx, parts[0], parts[1], body, nil); err != nil {
		return err.Error()
	}
	return ""
}

func (w *waysCluster) once(request string) string { return w.send(request, "") }

// twice has one request overtake the other, between that one's reading and its first command.
func (w *waysCluster) twice(request string) (answers [2]string) {
	faster := make(chan string, 1)
	w.meanwhile.Store(new(func() { faster <- w.once(request) }))
	slower := w.once(request)
	if w.meanwhile.Swap(nil) != nil { // it needs no command
		return inParallel(w, request)
	}
	return [2]string{<-faster, slower}
}

func TestChangesOfTheMapMayBeRepeated(t *testing.T) {
	repeat(t, mapChanges, func(t *testing.T, prepare func(*waysCluster), f func(stage)) {
		w := startWays(t)
		if prepare != nil {
			prepare(w)
		}
		f(w)
	})
}

func TestLateRequestsSpareALaterItemOfTheTrash(t *testing.T) {
	for _, x := range mapChanges {
		if !strings.Contains(x.route, "ITEM") {
			continue
		}
		w := startWays(t)
		w.once(x.route)
		w.apply(state.Command{CreateVDI: &state.CreateVDI{Name: "gone", Size: 512}}, state.Command{DeleteVDI: &state.DeleteVDI{Name: "gone"}})
		again := w.outcome()
		w.once(x.route)
		w.once(x.line)
		w.wantOutcome(x.id, again)
	}
}

// nodeStage is the node of startNode. Only users, tenants and grants are made again for each
// request. Other things are counted from the stage's beginning.
type nodeStage struct {
	t      *testing.T
	client *manage.Client
	dir    string
	words  *strings.Replacer
	begun  *state.Map
}

func (s *nodeStage) m() *state.Map {
	m, err := s.client.Map(s.t.Context())
	if err != nil {
		s.t.Fatal(err)
	}
	return m
}

func (s *nodeStage) drives() []manage.Disk {
	n, err := s.client.Node(s.t.Context())
	if err != nil {
		s.t.Fatal(err)
	}
	return n.Self.Disks
}

// fill gives the words in capitals their present values.
func (s *nodeStage) fill() {
	cert, authority, err := certs.ReadClient("tls")
	if err != nil {
		s.t.Fatal(err)
	}
	key, _ := x509.MarshalPKIXPublicKey(cert.PublicKey)
	text := base64.StdEncoding.EncodeToString
	s.begun = s.m()
	words := []string{"CERT", text(cert.Raw), "AUTHORITY", text(authority.Raw), "KEY", text(key), "HOST", fmt.Sprint("host", s.begun.Index),
		"DIR", s.dir, "DRIVE", s.drives()[0].ID, "TOKEN", s.begun.Access.User("ann").Tokens[0].ID()}
	if tokens := s.begun.Trust.Tokens; len(tokens) > 0 {
		words = append(words, "JOIN", tokens[0].ID)
	}
	s.words = strings.NewReplacer(words...)
}

func (s *nodeStage) once(request string) string {
	if request = s.words.Replace(request); strings.Contains(request, " /v1/") {
		return callRoute(s.t.Context(), s.client, request)
	}
	return sendLine(s.t, request)
}

// sendLine runs a command, and returns its error or "".
func sendLine(t *testing.T, line string) string {
	if _, stderr, exit := runLine(t, line); exit != exitOK {
		return "failed: " + stderr
	}
	return ""
}

func (s *nodeStage) twice(request string) [2]string { return inParallel(s, request) }

func (s *nodeStage) outcome() string {
	m, drives := s.m(), s.drives()
	usable := slices.ContainsFunc(drives, func(d manage.Disk) bool { return d.Path == s.dir && d.State == "ok" })
	hosts := func(m *state.Map) int { return len(m.Trust.Issued) }
	oldSecrets := slices.Index(m.Exports[0].Hosts[0].Former[:], state.HostSecret{})
	lines := []string{fmt.Sprintln(len(m.Trust.Tokens)-len(s.begun.Trust.Tokens), hosts(m)-hosts(s.begun), oldSecrets, usable,
		m.Node(0).Classes[drives[0].ID], m.Trust.Prepared(), m.Trust.Loopback, m.Access.PublicMetrics, len(m.Acknowledgements))}
	for _, u := range m.Access.Users {
		lines = append(lines, fmt.Sprintln(u.Name, u.Role, u.Grants, len(u.Tokens)))
	}
	for _, x := range m.Tenants {
		lines = append(lines, fmt.Sprintln(x.Name, *cmp.Or(x.Quota.VDIs, new(uint64(0))), x.Hosts))
	}
	return strings.Join(lines, "")
}

func TestChangesOfASecureNodeMayBeRepeated(t *testing.T) {
	startNode(t)
	client := nodes.Admin(os.Getenv("SHEEP_ADDRESS"))
	defer client.Close()
	must := func(s *nodeStage, requests ...string) {
		for _, request := range requests {
			if got := s.once(request); got != "" {
				s.t.Fatalf("%s: %s", request, got)
			}
		}
	}
	must(&nodeStage{t: t, words: strings.NewReplacer()}, "tls init tls --client ann", formatLine+" --authority tls",
		"cluster wait --healthy", "vdi create vm 1M", "nvme grant vm "+testHost)
	parent := t.TempDir()
	repeat(t, nodeChanges, func(t *testing.T, prepare []string, f func(stage)) {
		dir, err := os.MkdirTemp(parent, "")
		if err != nil {
			t.Fatal(err)
		}
		s := &nodeStage{t: t, client: client, dir: dir, words: strings.NewReplacer()}
		for _, path := range []string{"users/ann?force=1", "users/bob?force=1", "tenants/acme", "tenants/beta"} {
			s.once("DELETE /v1/" + path)
		}
		must(s, `POST /v1/users {"user":"ann"}`, `POST /v1/tenants {"name":"acme"}`, "DELETE /v1/nvme/old-secrets")
		s.fill()
		must(s, prepare...)
		s.fill()
		f(s)
	})
}

// foundingStage is the node of SHEEP_ADDRESS.
type foundingStage struct {
	t     *testing.T
	token string
}

func (s *foundingStage) format() {
	if got := s.once(formatLine); got != "" {
		s.t.Fatal(got)
	}
}

func (s *foundingStage) addBlankNode() {
	s.format()
	stdout, _, _ := runLine(s.t, "cluster token create --uses 2 --json")
	var made manage.JoinToken
	if err := json.Unmarshal([]byte(stdout), &made); err != nil {
		s.t.Fatal(err)
	}
	s.token = made.Token
	addr, _ := runNode(s.t, "blank")
	s.t.Setenv("SHEEP_ADDRESS", addr)
}

func (s *foundingStage) once(request string) string {
	return sendLine(s.t, strings.ReplaceAll(request, "TOKEN", s.token))
}

func (s *foundingStage) twice(request string) [2]string { return inParallel(s, request) }

func (s *foundingStage) outcome() string {
	client := nodes.Admin(os.Getenv("SHEEP_ADDRESS"))
	defer client.Close()
	m, err := client.Map(s.t.Context())
	if err != nil || m.ShutDown {
		return "stopped"
	}
	return fmt.Sprintln(m.Formatted(), len(m.Nodes))
}

func TestFoundingMayBeRepeated(t *testing.T) {
	repeat(t, foundingChanges, func(t *testing.T, prepare func(*foundingStage), f func(stage)) {
		startNode(t)
		s := &foundingStage{t: t}
		prepare(s)
		f(s)
	})
}

// worldStage is a cluster of simulated machines.
type worldStage struct {
	*world.World
	t     *testing.T
	asked *world.Machine
	id    state.NodeID // of the survivor
}

func (s *worldStage) must(err error) {
	s.T.Helper()
	if err != nil {
		s.T.Fatal(err)
	}
}

func (s *worldStage) begin(o world.Options) {
	o.Groups, o.Setup = 2, func(_ *world.Machine, o *daemon.Options) { o.Node.FixedVNodes = true }
	s.World = world.New(s.t, o)
}

func (s *worldStage) found() *world.Machine {
	s.begin(world.Options{})
	s.Found()
	s.Create("vm", 4096)
	return s.Machine(0)
}

// survivor is the only node that runs.
func (s *worldStage) survivor() *world.Machine {
	m := s.found()
	member, _ := m.Serves()
	s.id = member.Node
	s.Kill(world.Kill, s.Others(m)...)
	time.Sleep(settleTime)
	return m
}

// interrupted has saved the plan of a rescue, which its other survivor could not.
func (s *worldStage) interrupted() *world.Machine {
	s.begin(world.Options{Nodes: 5})
	s.Found()
	first, second := s.Machine(0), s.Machine(1)
	s.Kill(world.Kill, s.Others(first, second)...)
	time.Sleep(settleTime)
	p, err := first.Admin().RescuePreview(s.Ctx)
	s.must(err)
	if p.Survivors[0].Addr != first.Host+world.Port {
		first, second = second, first
	}
	second.Disturb(func(op, name string) error {
		if op == "write" && strings.Contains(name, "rescue.json") {
			return syscall.ENOSPC
		}
		return nil
	})
	if first.Admin().Rescue(s.Ctx, p) == nil {
		s.T.Fatal("the rescue was not interrupted")
	}
	second.Disturb(nil)
	return first
}

// superseded has returned after the rescue of another node.
func (s *worldStage) superseded() *world.Machine {
	_, err := s.survivor().Rescue()
	s.must(err)
	s.Machine(1).Start()
	time.Sleep(settleTime)
	return s.Machine(1)
}

// mistaken was cut off and rescued, while the others continued.
func (s *worldStage) mistaken() *world.Machine {
	m := s.found()
	m.Isolate()
	time.Sleep(settleTime)
	_, err := m.Rescue()
	s.must(err)
	s.Net.HealAll()
	time.Sleep(settleTime)
	return m
}

const settleTime = 20 * time.Second

func (s *worldStage) once(request string) string {
	request = strings.ReplaceAll(request, "NODE", fmt.Sprint(s.id))
	return callRoute(s.Ctx, s.asked.Admin(), request)
}

func (s *worldStage) twice(request string) [2]string { return inParallel(s, request) }

func (s *worldStage) outcome() string {
	time.Sleep(settleTime)
	var lines []string
	for _, machine := range s.Machines() {
		n := machine.Node()
		if n == nil || n.Err() != nil {
			lines = append(lines, "stopped\n")
			continue
		}
		_, serves := machine.Serves()
		m, weight := n.Map(), 0
		for _, node := range m.Nodes {
			weight += node.VNodes
		}
		told, _ := machine.Admin().Condition(s.Ctx)
		lines = append(lines, fmt.Sprintln(serves, told.Is, m.Formatted(), len(m.Nodes), weight, len(m.Rescues), len(m.VDIs)))
	}
	slices.Sort(lines) // the machines' roles differ from one run to the next
	return strings.Join(lines, "")
}

func TestChangesOfMachinesMayBeRepeated(t *testing.T) {
	repeat(t, machineChanges, func(t *testing.T, prepare func(*worldStage) *world.Machine, f func(stage)) {
		synctest.Test(t, func(t *testing.T) {
			s := &worldStage{t: t}
			defer func() { s.End() }()
			s.asked = prepare(s)
			f(s)
		})
	})
}
