package world

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

// A node that starts without its quorum has an empty or old cluster map. Only the routes that are
// made for that state may answer from it.
func TestRoutesRefuseAMapThatHasNotCaughtUp(t *testing.T) {
	Run(t, Options{Groups: 1}, func(t *testing.T, w *World) {
		w.Create("vm", 1<<20)
		w.Kill(Power)
		m := w.Machine(0)
		m.Start()
		w.Pass(time.Second)
		call := func(request string, body any) error {
			method, path, _ := strings.Cut(request, " ")
			return m.Admin().Call(w.Ctx, method, path, body, nil)
		}
		reads := []string{"GET /v1/vdis", "GET /v1/vdis/vm", "GET /v1/trash", "GET /v1/mirrors", "GET /v1/space", "GET /v1/usage",
			"GET /v1/footprints", "GET /v1/recovery", "GET /v1/vdi-health", "GET /v1/nodes/0/ok-to-stop"}
		refuses := func(request string, body any) {
			if err := call(request, body); !errors.Is(err, manage.ErrStarting) {
				t.Errorf("%s: %v", request, err)
			}
		}
		for _, request := range append(reads, "POST /v1/check", "POST /v1/upgrade", "POST /v1/shutdown", "DELETE /v1/vdis/vm") {
			refuses(request, nil)
		}
		refuses("POST /v1/disk/remove", manage.DiskRequest{Disk: m.Dirs()[0]})
		for _, request := range []string{"GET /v1/status", "GET /v1/nodes", "GET /v1/node"} {
			if err := call(request, nil); err != nil {
				t.Errorf("%s without a quorum: %v", request, err)
			}
		}
		for _, other := range w.Others(m) {
			other.Start()
		}
		w.Whole()
		for _, request := range reads {
			if err := call(request, nil); err != nil {
				t.Errorf("%s with a quorum: %v", request, err)
			}
		}
	})
}

// While a node replays its journal, its own status and that of the others say how far it is.
func TestStatusShowsTheProgressOfAStart(t *testing.T) {
	Run(t, Options{Groups: 1}, func(t *testing.T, w *World) {
		const objects = 16
		w.Create("vm", objects<<22)
		d, m := w.Program("guest").Disk("vm"), w.Machine(0)
		for range 2 {
			if err := m.Node().Stores()[0].Checkpoint(); err != nil {
				t.Fatal(err)
			}
			for i := range int64(objects) {
				if _, err := d.WriteAt([]byte("data"), i<<22); err != nil {
					t.Fatal(err)
				}
			}
		}
		m.Kill()
		m.Disturb(func(op, name string) error {
			if op == "read" && strings.Contains(name, "/obj/") {
				time.Sleep(time.Second)
			}
			return nil
		})
		m.Start()
		wantProgress := func(want bool) {
			for _, asked := range w.Machines() {
				var st manage.Status
				if err := asked.Admin().Call(w.Ctx, "GET", "/v1/status", nil, &st); err != nil || strings.Contains(st.Text, "% done") != want {
					t.Errorf("%s says %q: %v", asked.Host, st.Text, err)
				}
			}
		}
		w.Pass(15 * time.Second)
		wantProgress(true)
		m.Disturb(nil)
		w.Whole()
		wantProgress(false)
	})
}
