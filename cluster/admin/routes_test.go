package admin_test

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers/legacy"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

// call sends a request such as "GET /v1/status", and returns the answer with its body.
func call(t *testing.T, c *manage.Client, request, body string) (*http.Response, []byte) {
	t.Helper()
	method, path, _ := strings.Cut(request, " ")
	req, err := http.NewRequest(method, "http://"+c.Addr()+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp, answer
}

// conversation is the life of a cluster, told in requests.
var conversation = []struct {
	request, body string
	status        int
	says          string
}{
	{"GET /v1/status", "", 200, `"unformatted"`},
	{"GET /v1/events", "", 200, `[`},
	{"POST /v1/vdis", `{"name":"a","size":512}`, 409, `"unformatted"`},
	{"POST /v1/format", `{"copies":3,"pgs":4}`, 200, `"ok":true`},
	{"GET /v1/vdis", "", 200, `[]`},
	{"POST /v1/vdis", `{"name":"a","size":1000}`, 200, `"size":1024`},
	{"POST /v1/vdis", `{"name":"a","size":512}`, 409, `"exists"`},
	{"POST /v1/vdis", ``, 400, `must be a JSON object`},
	{"POST /v1/vdis", `{"name":"b"}`, 400, `needs a size`},
	{"POST /v1/vdis", `{"name":"b","size":"1G"}`, 400, `size takes a whole number`},
	{"POST /v1/vdis", `{"name":"b c","size":512}`, 400, `spaces`},
	{"POST /v1/vdis", `{"name":"..","size":512}`, 400, `part of a URL`},
	{"POST /v1/vdis/a/rename", `{"to":"."}`, 400, `part of a URL`},
	{"POST /v1/vdis/a/undelete", `{"as":".."}`, 400, `part of a URL`},
	{"POST /v1/propose", `{"createVDI":{"Name":"..","Size":512}}`, 200, `part of a URL`},
	{"POST /v1/vdis", `{"name":"b","size":512,"copies":4}`, 400, `number of nodes`},
	{"POST /v1/vdis", `{"name":"b","from":"a"}`, 400, `NAME:SNAPSHOT`},
	{"POST /v1/vdis", `{"name":"b","size":512} x`, 400, `text after the JSON object`},
	{"POST /v1/vdis/a/settings", `{"settings":{"bandwidth":"1G","iops":500}}`, 400, `settings.iops takes a string`},
	{"PUT /v1/vdis/a/attributes/k", `{}`, 400, `either value or base64`},
	{"PUT /v1/vdis/a/attributes/k", `{"value":""}` + "\n", 200, `"name":"a"`},
	{"POST /v1/vdis/a/snapshots", `{"tag":"one"}`, 200, `"export":"a:one"`},
	{"POST /v1/vdis/a/snapshots", ``, 200, `"export":"a:2"`},
	{"POST /v1/vdis", `{"name":"b","from":"a:one","size":512}`, 400, `leave out`},
	{"POST /v1/vdis", `{"name":"羊","from":"a:one"}`, 200, `"from":"a:one"`},
	{"GET /v1/vdis/%E7%BE%8A?pretty", "", 200, `  "used": 0`},
	{"POST /v1/vdis/a/resize", `{"size":512}`, 400, `"invalid"`},
	{"POST /v1/vdis/a/resize", `{"size":4096}`, 200, `"size":4096,"copies":3`},
	{"POST /v1/vdis", `{"name":".","from":"a:one"}`, 400, `part of a URL`},
	{"POST /v1/preview", `{"method":"DELETE","path":"/v1/vdis/a"}`, 200, `"text":"This deletes VDI a.`},
	{"POST /v1/vdis/a/snapshots/one/rollback", "", 200, `"size":1024,"copies":3`},
	{"GET /v1/events", "", 200, `VDI a was rolled back to a:one`},
	{"POST /v1/traffic", `{"vdi":"a","counts":[{"buckets":[1,2],"bytes":99}]}`, 200, `"ok":true`},
	{"POST /v1/traffic", `{"vdi":"none"}`, 404, `"missing"`},
	{"GET /metrics", "", 200, `sheepdog_vdi_request_duration_seconds_bucket{op="read",vdi="a",le="0.001"} 3`},
	{"GET /v1/traffic", "", 200, `{`},
	// A script with an empty variable must not delete the VDI in place of a snapshot.
	{"DELETE /v1/vdis/a/snapshots/", "", 404, `"no-route"`},
	{"DELETE /v1/vdis/a/snapshots/0", "", 404, `"missing"`},
	{"DELETE /v1/vdis/a/snapshots/2", "", 200, `"ok":true`},
	{"DELETE /v1/vdis/a", "", 200, `"ok":true`},
	{"GET /v1/vdis", "", 200, `"deleted":true`},
	{"GET /v1/vdis/none", "", 404, `"missing"`},
	{"PUT /v1/vdis", "", 405, `takes GET or POST`},
	{"POST /v1/propose", `{"set":{"Key":"scrub-speed","Value":"1M"}}`, 200, `"code":0`},
	{"GET /v1/status", "", 200, `"scrubSpeed":1048576`},
	{"GET /v1/nodes", "", 200, `"incarnation":"102"`},
	{"GET /v1/recovery", "", 200, `[]`},
	{"GET /v1/usage?all=1", "", 200, `{}`},
	{"GET /v1/health", "", 200, `"ok":true`},
	{"POST /v1/upgrade", "", 200, `"now":`},
	{"GET /v1", "", 200, `/v1/vdis/{name}`},
}

// TestAnswersFitOpenAPI: the description is valid, and true answers have the shapes that it gives.
func TestAnswersFitOpenAPI(t *testing.T) {
	_, clients := start(t, 3)
	_, text := call(t, clients[0], "GET /v1/openapi.json", "")
	doc, err := openapi3.NewLoader().LoadFromData(text)
	if err != nil {
		t.Fatal(err)
	}
	router, err := legacy.NewRouter(doc) // validates it
	if err != nil {
		t.Fatalf("%v: %.300s", err, text)
	}
	if c := doc.Components.Schemas["StateCommand"].Value.Properties; c["createVDI"] == nil || c["register"] != nil {
		t.Error("the description must have the commands that /v1/propose takes, and no others")
	}
	for _, step := range conversation {
		resp, answer := call(t, clients[0], step.request, step.body)
		if resp.StatusCode != step.status || !bytes.Contains(answer, []byte(step.says)) {
			t.Errorf("%s %s: %s %.300s", step.request, step.body, resp.Status, answer)
		}
		if bytes.Contains(answer, []byte("no-route")) {
			continue
		}
		route, _, err := router.FindRoute(resp.Request)
		if err == nil {
			in := openapi3filter.ResponseValidationInput{Status: resp.StatusCode, Header: resp.Header,
				RequestValidationInput: &openapi3filter.RequestValidationInput{Request: resp.Request, Route: route}}
			err = openapi3filter.ValidateResponse(t.Context(), in.SetBodyBytes(answer))
		}
		if err != nil {
			t.Errorf("%s: %.400v", step.request, err)
		}
	}
}

// TestDamagedBodies: a node takes or refuses any body, and its metrics stay readable.
func TestDamagedBodies(t *testing.T) {
	_, clients := start(t, 3)
	format(t, clients[0], 3)
	random := rand.New(rand.NewPCG(1, 2))
	const bytes = "\x00\xff\"\\{}[]:,-09ae/ "
	for range 20 {
		for _, step := range conversation {
			body := []byte(step.body)
			if len(body) > 0 {
				body[random.IntN(len(body))] = bytes[random.IntN(len(bytes))]
			}
			if resp, answer := call(t, clients[0], step.request, string(body)); resp.StatusCode >= 500 {
				t.Errorf("%s %q: %s", step.request, body, answer)
			}
		}
	}
}
