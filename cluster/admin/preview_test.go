package admin_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestPreviewIsDescribedAsConditional(t *testing.T) {
	_, clients := start(t, 1)
	_, text := call(t, clients[0], "GET /v1/openapi.json", "")
	var description struct {
		Paths map[string]map[string]struct{ Parameters []struct{ Name string } }
	}
	if err := json.Unmarshal(text, &description); err != nil {
		t.Fatal(err)
	}
	if got := description.Paths["/v1/preview"]["post"].Parameters; len(got) != 1 || got[0].Name != "If-Match" {
		t.Errorf("its parameters are %v", got)
	}
}

func TestPreviewsSayWhatCommandsAskAndChangeNothing(t *testing.T) {
	cluster, clients := start(t, 3)
	format(t, clients[0], 3)
	for _, name := range []string{"a", "b", "gone"} {
		cluster.Apply(&state.Command{CreateVDI: &state.CreateVDI{Name: name, Size: 1 << 20}})
	}
	cluster.Apply(&state.Command{CloseVDI: &state.CloseVDI{Name: "a", Tag: "s"}})
	cluster.Apply(&state.Command{CloseVDI: &state.CloseVDI{Name: "b", Tag: "s"}})
	cluster.Apply(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "gone"}})
	ctx, item := t.Context(), cluster.Node(0).Map().Trash()[0].ID

	var asked string
	m := clients[0].Observed(manage.Observer{Confirm: func(n manage.Notice) error {
		asked = n.Text
		return manage.ErrUnconfirmed
	}})
	question := func(_ any, err error) string {
		if err != manage.ErrUnconfirmed {
			t.Fatalf("no question: %v", err)
		}
		text, _ := json.Marshal(asked)
		return `"text":` + string(text)
	}
	const ok = http.StatusOK
	cases := []struct {
		request, body string
		status        int
		says          string
	}{
		{"DELETE /v1/vdis/a", "", ok, question(m.DeleteVDI(ctx, manage.DeleteRequest{Name: "a"}))},
		{"DELETE /v1/vdis/a?withSnapshots=1", "", ok, question(m.DeleteVDI(ctx, manage.DeleteRequest{Name: "a", WithSnapshots: true}))},
		{"DELETE /v1/vdis/a?purge=1&force=1", "", ok, question(m.DeleteVDI(ctx, manage.DeleteRequest{Name: "a", Purge: true}))},
		{"DELETE /v1/vdis/a/snapshots/s", "", ok, question(m.DeleteVDI(ctx, manage.DeleteRequest{Name: "a", Snapshot: "s"}))},
		{"POST /v1/vdis/a/snapshots/s/rollback", "", ok, question(m.RollBack(ctx, manage.RollbackRequest{Name: "a", Snapshot: "s"}))},
		{"POST /v1/rollback", `{"vdis":["a","b"],"snapshot":"s"}`, ok, question(m.RollBackGroup(ctx, manage.GroupRollbackRequest{VDIs: []string{"a", "b"}, Snapshot: "s"}))},
		{fmt.Sprint("DELETE /v1/trash/", item), "", ok, question(m.PurgeTrash(ctx, manage.PurgeRequest{ID: item}))},
		{"POST /v1/nodes/1/drain", "", ok, "No other node can take all its copies"},
		{"PUT /v1/nodes/1/maintenance", "", ok, "so that it can be stopped"},
		{"DELETE /v1/vdis/none", "", http.StatusNotFound, `"missing"`},
		{"POST /v1/shutdown", "", http.StatusBadRequest, "has no preview"},
		{"GET /v1/vdis/a", "", http.StatusBadRequest, "has no preview"},
		{"DELETE /v1/vdis/b/../a", "", http.StatusBadRequest, "has no preview"},
		{"DELETE %", "", http.StatusBadRequest, "invalid request"},
	}
	before := cluster.Node(0).Map().Index
	for _, c := range cases {
		method, path, _ := strings.Cut(c.request, " ")
		request := map[string]any{"method": method, "path": path}
		if c.body != "" {
			request["body"] = json.RawMessage(c.body)
		}
		body, _ := json.Marshal(request)
		resp, answer := call(t, clients[0], "POST /v1/preview", string(body))
		if resp.StatusCode != c.status || !strings.Contains(string(answer), c.says) {
			t.Errorf("%s: %s %s, not %s", c.request, resp.Status, answer, c.says)
		}
		if cluster.Node(0).Map().Index != before {
			t.Fatalf("the preview of %s has changed the cluster", c.request)
		}
	}
}

// Earlier releases accepted these names.
func TestVDIsNamedWithDotsCanBeRenamedAndDeleted(t *testing.T) {
	cluster, clients := start(t, 1)
	format(t, clients[0], 1)
	create := func() {
		for _, name := range []string{".", ".."} {
			if r := cluster.Apply(&state.Command{CreateVDI: &state.CreateVDI{Name: name, Size: 512}}); r.Err() != nil {
				t.Fatal(r.Err())
			}
		}
	}
	create()
	if _, err := clients[0].RenameVDI(t.Context(), manage.RenameRequest{Name: ".", To: "one"}); err != nil {
		t.Error(err)
	}
	if _, err := clients[0].DeleteVDI(t.Context(), manage.DeleteRequest{Name: ".."}); err != nil {
		t.Error(err)
	}
	create()
	for request, body := range map[string]string{"POST /v1/vdis/%2E/rename": `{"to":"two"}`, "DELETE /v1/vdis/%2E%2E": ""} {
		if resp, answer := call(t, clients[0], request, body); resp.StatusCode != http.StatusOK {
			t.Errorf("%s: %s", request, answer)
		}
	}
}
