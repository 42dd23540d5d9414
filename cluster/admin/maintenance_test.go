package admin_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// routes sends requests such as "GET /v1/status" to a node of a world.
type routes struct {
	t   *testing.T
	ctx context.Context
	c   *manage.Client
}

// send checks a request's error code ("": none), and decodes its result into v, which may be nil.
func (r routes) send(request, body, code string, v any) *manage.Error {
	r.t.Helper()
	method, path, _ := strings.Cut(request, " ")
	var in any
	if body != "" {
		in = json.RawMessage(body)
	}
	err := r.c.Call(r.ctx, method, path, in, v)
	got, _ := errors.AsType[*manage.Error](err)
	if (err == nil) != (code == "") || err != nil && (got == nil || got.Code != code) {
		r.t.Fatalf("%s %s: got %#v, want the code %q", request, body, err, code)
	}
	return got
}

// watch streams a long request to its end, and returns its lines of progress.
func (r routes) watch(request string, v any) (steps []manage.Step) {
	r.t.Helper()
	method, path, _ := strings.Cut(request, " ")
	o := manage.Observer{Progress: func(s manage.Step) { steps = append(steps, s) }}
	if err := r.c.Stream(r.ctx, o, method, path, nil, v); err != nil {
		r.t.Fatalf("%s: %v", request, err)
	}
	return steps
}

func fillVDI(t *testing.T, w *world.World, name string) {
	w.Create(name, 32<<20)
	disk := w.Program("writer").Disk(name)
	for off := int64(0); off < disk.Size(); off += 4 << 20 {
		if _, err := disk.WriteAt(bytes.Repeat([]byte{7}, 4096), off); err != nil {
			t.Fatal(err)
		}
	}
	if err := disk.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestDrainAndRemovalByHTTP(t *testing.T) {
	world.Run(t, world.Options{Nodes: 4, Groups: 8}, func(t *testing.T, w *world.World) {
		fillVDI(t, w, "a")
		i := slices.IndexFunc(w.Machines(), func(m *world.Machine) bool { return m.Node().Self().Node == 3 })
		r := routes{t, w.Ctx, w.Others(w.Machine(i))[0].Admin()}
		r.send("GET /v1/nodes/3/drain", "", "missing", nil)
		r.send("POST /v1/nodes/9/drain", "", "missing", nil)
		r.send("POST /v1/nodes/three/drain", "", "missing", nil)
		r.send("POST /v1/nodes/3/drain?undo=1", "", "invalid", nil)
		r.send("POST /v1/nodes/3/drain", `{"undo":true}`, "invalid", nil)
		r.send("DELETE /v1/nodes/3?force=1", "", "busy", nil)

		var d manage.Drain
		if r.send("POST /v1/nodes/3/drain", "", "", &d); d.Busy == 0 {
			t.Fatalf("nothing to move: %+v", d)
		}
		steps := r.watch("GET /v1/nodes/3/drain", &d)
		if d.Busy != 0 || len(steps) < 2 || steps[0].Done != 0 || steps[len(steps)-1].Done != steps[0].Total {
			t.Errorf("the drain ended with %+v after %+v", d, steps)
		}
		if e := r.send("DELETE /v1/nodes/3", "", "unconfirmed", nil); !strings.Contains(e.Text, "permanently") || w.Map().Node(3).Removed {
			t.Errorf("a removal without force: %+v", e)
		}
		r.send("DELETE /v1/nodes/3?force=1", "", "", nil)

		var h manage.Health
		var v manage.Verdict
		r.watch("GET /v1/recovery/wait", &h)
		if steps := r.watch("POST /v1/verify", &v); h.Full != 8 || len(steps) == 0 || !v.OK || v.Groups != 8 || v.Objects != 8 {
			t.Errorf("after the removal: %+v, %+v, %+v", h, v, steps)
		}
		w.Machine(i).Kill()
	})
}

// A watcher that is interrupted can start again, on any node.
func TestAwaitRecovery(t *testing.T) {
	world.Run(t, world.Options{Groups: 4}, func(t *testing.T, w *world.World) {
		w.Machine(2).Kill()
		w.Until(time.Minute, "the groups are degraded", func() bool { return manage.HealthOf(w.Map()).Degraded == 4 })
		fillVDI(t, w, "a")
		ctx, cancel := context.WithTimeout(w.Ctx, 30*time.Second)
		defer cancel()
		if h, err := w.Machine(0).Admin().AwaitRecovery(ctx, struct{}{}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("while a node is down: %+v, %v", h, err)
		}
		w.Machine(2).Start()
		if h, err := w.Machine(1).Admin().AwaitRecovery(w.Ctx, struct{}{}); err != nil || h.Full != 4 {
			t.Errorf("after its start: %+v, %v", h, err)
		}
		w.Whole()
	})
}

func TestDriveRemovalByHTTP(t *testing.T) {
	world.Run(t, world.Options{Groups: 8, Disks: 2}, func(t *testing.T, w *world.World) {
		fillVDI(t, w, "a")
		r := routes{t, w.Ctx, w.Machine(0).Admin()}
		r.send("GET /v1/disk/remove", "", "invalid", nil)
		r.send("GET /v1/disk/remove?disk=/disk1", "", "failed", nil)
		r.send("POST /v1/disk/remove", `{"disk":"/disk1"}`, "", nil)
		r.watch("GET /v1/disk/remove?disk=/disk1", new(manage.Done))
		if drives := w.Machine(0).Node().Disks(); len(drives) != 1 {
			t.Errorf("the node has %d drives", len(drives))
		}
		w.Whole()
	})
}

func TestForcedRecoveryByHTTP(t *testing.T) {
	world.Run(t, world.Options{Groups: 8, Copies: 1}, func(t *testing.T, w *world.World) {
		fillVDI(t, w, "a")
		r := routes{t, w.Ctx, w.Machine(0).Admin()}
		var p manage.ForcePlan
		if r.send("POST /v1/recovery/force", "", "", &p); len(p.Groups) != 0 {
			t.Errorf("a healthy cluster: %+v", p)
		}
		w.Propose(&state.Command{Set: &state.Set{Key: "rebuild-after", Value: "1s"}})
		w.Machine(2).Kill()
		w.Pass(20 * time.Second)
		if r.send("GET /v1/recovery/force", "", "", &p); p.Empty == 0 || len(p.Losses) != 1 || p.Losses[0].Gone == 0 || len(p.Missing) != 1 {
			t.Fatalf("the preview: %+v", p)
		}
		if e := r.send("POST /v1/recovery/force", "", "unconfirmed", nil); !strings.Contains(e.Text, "a (32 MB)") {
			t.Errorf("the question: %+v", e)
		}
		confirmed, _ := json.Marshal(manage.ForceRequest{Groups: p.Groups})
		r.send("POST /v1/recovery/force?force=1", `{"groups":[]}`, "stale", nil)
		r.send("POST /v1/recovery/force?force=1", string(confirmed), "", nil)
		if r.send("GET /v1/recovery/force", "", "", &p); len(p.Groups) != 0 {
			t.Errorf("afterwards: %+v", p)
		}
	})
}

func TestUsersByHTTP(t *testing.T) {
	world.Run(t, world.Options{Groups: 4, Secure: true}, func(t *testing.T, w *world.World) {
		r := routes{t, w.Ctx, w.Machine(0).Admin()}
		var first, second manage.UserToken
		r.send("POST /v1/users", `{"user":"ann","seconds":60}`, "", &first)
		r.send("POST /v1/users/ann/tokens", "", "", &second)
		for _, step := range [][3]string{
			{"POST /v1/users", `{"user":"ann"}`, "exists"},
			{"POST /v1/users", `{"user":"root"}`, "invalid"},
			{"POST /v1/users", `{"user":"bob","role":"king"}`, "invalid"},
			{"POST /v1/users", `{"user":"bob","admin":true}`, "invalid"},
			{"POST /v1/users", `{"user":"bob","seconds":9223372036854775807}`, "invalid"},
			{"PUT /v1/users/ann/role", `{"role":"reader"}`, ""},
			{"PUT /v1/users/ann/role", `{}`, "invalid"},
			{"PUT /v1/users/bob/role", `{"role":"reader"}`, "missing"},
			{"POST /v1/users/ann/grant", `{"right":"write","patterns":["web-*","db"]}`, ""},
			{"POST /v1/users/ann/grant", `{"right":"write","patterns":["db:monday"]}`, "invalid"},
			{"POST /v1/users/ann/grant", `{"right":"read"}`, "invalid"},
			{"POST /v1/users/ann/revoke", `{"patterns":["db"]}`, ""},
			{"POST /v1/users/ann/revoke", `{"patterns":["db"]}`, "missing"},
			{"DELETE /v1/users/ann/tokens/" + second.Token, "", "invalid"},
			{"DELETE /v1/users/ann/tokens/" + second.ID, "", ""},
			{"POST /v1/client-certificates", `{"certificate":"AAAA","authority":"AAAA"}`, "invalid"},
			{"PUT /v1/public-metrics", `{"public":true}`, ""},
			{"DELETE /v1/users/ann", "", "unconfirmed"},
		} {
			r.send(step[0], step[1], step[2], nil)
		}
		table, err := r.c.Users(w.Ctx)
		if u := table.User("ann"); err != nil || !table.PublicMetrics || u.Role != state.Reader || len(u.Tokens) != 1 ||
			!u.Tokens[0].Until.Equal(first.Until) || !slices.Equal(u.Grants, []state.Grant{{Pattern: "web-*", Write: true}}) {
			t.Errorf("%+v, %v", u, err)
		}
		login := func(text string) error {
			token, err := access.ParseToken(text)
			if err == nil {
				_, err = r.c.Login(w.Ctx, token)
			}
			return err
		}
		if valid, revoked := login(first.Token), login(second.Token); valid != nil || !errors.Is(revoked, fs.ErrPermission) {
			t.Errorf("a valid token: %v; a revoked one: %v", valid, revoked)
		}
		r.send("DELETE /v1/users/ann?force=1", "", "", nil)
		if err := login(first.Token); !errors.Is(err, fs.ErrPermission) {
			t.Errorf("the token of a deleted user: %v", err)
		}
	})
}
